//! A transfer between two accounts, whose money returns if the recipient refuses it.

use std::time::Duration;

use greenroom::durable::TaskError;
use greenroom::prelude::*;
use greenroom::testkit::Simulation;

struct Account;

/// The state is the balance in cents, or `None` if the account is not open.
#[entity(name = "accounts", state = Option<u64>)]
impl Account {
    #[message]
    fn open(&self, cents: u64, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().get_or_insert(cents);
    }

    #[message]
    fn pay(&self, to: String, cents: u64, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        let balance = ctx.state_mut().as_mut().ok_or("no such account")?;
        *balance = balance.checked_sub(cents).ok_or("insufficient funds")?;
        ctx.ask::<Self>(&to).deposit(cents).then().paid(cents);
        Ok(())
    }

    #[message]
    fn deposit(&self, cents: u64, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        *ctx.state_mut().as_mut().ok_or("no such account")? += cents;
        Ok(())
    }

    #[message]
    fn paid(&self, cents: u64, outcome: Result<(), TaskError>, ctx: &mut EntityContext<Self>) {
        if outcome.is_err() {
            *ctx.state_mut().get_or_insert(0) += cents;
        }
    }

    #[message]
    fn balance(&self, ctx: &mut EntityContext<Self>) -> Option<u64> {
        *ctx.state()
    }
}

// The rest is the test.

#[test]
fn refused_transfer_is_refunded_once_under_random_faults() {
    let setup = async |cluster: Cluster| cluster.durable(|_| Account).await;
    Simulation::new(3, setup).run(0..2, async |sim| {
        for name in ["ann", "bob"] {
            sim.retry(async |it| it.get(name).open(100).await).await;
        }

        let payments = async {
            for (id, to) in ["bob", "cy"].repeat(5).into_iter().enumerate() {
                let pay = sim.retry(async |it| {
                    it.get("ann")
                        .pay(to.into(), 5)
                        .request_id(id.to_string())
                        .await
                });
                assert_eq!(pay.await, Ok(()));

                tokio::time::sleep(Duration::from_millis(400)).await;
            }
        };

        tokio::join!(biased; sim.inject_random_faults(Duration::from_secs(5)), payments);
        sim.settle().await;

        for (name, expected) in [("ann", Some(75)), ("bob", Some(125)), ("cy", None)] {
            assert_eq!(
                sim.retry(async |it| it.get(name).balance().await).await,
                expected
            );
        }
    });
}
