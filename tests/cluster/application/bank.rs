//! A bank whose transfers are sagas and messages, with deadlines, cancellations and an upgrade.

use std::time::Duration;

use futures::future::{join_all, join3};
use greenroom::durable::{Call, CommandError};
use greenroom::prelude::*;
use greenroom::saga::{SagaConfig, SagaDefinition, SagaOutcome, Sagas, StepContext};
use greenroom::testkit::{ClusterFault, SimulatedCluster, Simulation};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::SECOND;

const ACCOUNTS: u32 = 4;

/// Refuses the credits of sagas.
const CLOSED: u32 = 3;

const OPENING_BALANCE: i64 = 100;

/// What each account gets after the transfers, so that a late attempt of a refused one would
/// succeed.
const SALARY: i64 = 1_000;

const TRANSFERS: u32 = 24;
const INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Transfer {
    from: u32,
    to: u32,
    cents: i64,
}

type Reply = Result<(), String>;

/// The handles of a node, which are the same in both releases.
struct Bank {
    transfers: Sagas<Transfer, Reply>,
    pay: Box<dyn Fn(Transfer) -> Call<Reply>>,
    deposit: Box<dyn Fn(u32, i64) -> Call<i64>>,
}

/// Defines a release whose handlers have the further arguments `$note`.
macro_rules! release {
    ($module:ident, $($note:ident)?) => {
        mod $module {
            use super::*;

            struct Account;

            #[entity(name = "accounts", key = u32, state = i64)]
            impl Account {
                #[message]
                fn withdraw(&self, cents: i64, ctx: &mut EntityContext<Self>) -> Reply {
                    *ctx.state_mut() -= cents;
                    (*ctx.state() >= 0).then_some(()).ok_or_else(|| "insufficient funds".into())
                }

                #[message]
                fn deposit(&self, cents: i64, ctx: &mut EntityContext<Self>) -> i64 {
                    *ctx.state_mut() += cents;
                    *ctx.state()
                }

                #[message]
                fn credit(&self, cents: i64, ctx: &mut EntityContext<Self>) -> Reply {
                    self.deposit(cents, ctx);
                    (*ctx.key() != CLOSED).then_some(()).ok_or_else(|| "closed".into())
                }

                #[message]
                fn pay(
                    &self,
                    to: u32,
                    cents: i64,
                    $($note: Option<String>,)?
                    ctx: &mut EntityContext<Self>,
                ) -> Reply {
                    $(drop($note);)?
                    ctx.send::<Self>(&to).deposit(cents);
                    self.withdraw(cents, ctx)
                }
            }

            pub(super) async fn setup(cluster: Cluster) -> Result<Bank, Failure> {
                let accounts = cluster.durable(|_| Account).await?;
                let config = SagaConfig::default().deadline(SECOND);
                let transfer = SagaDefinition::builder("transfer")
                    .config(config)
                    .compensatable_on(
                        "debit",
                        [],
                        &accounts,
                        |step: &StepContext<Transfer>| step.input().from,
                        |account, step| account.withdraw(step.input().cents),
                        |account, step| account.deposit(step.input().cents),
                    )
                    .sleep("review", ["debit"], INTERVAL)
                    .pivot_on(
                        "credit",
                        ["review"],
                        &accounts,
                        |step| step.input().to,
                        |account, step| account.credit(step.input().cents),
                    );
                let payers = accounts.clone();
                Ok(Bank {
                    transfers: cluster.sagas("transfers", transfer.build()?).await?,
                    pay: Box::new(move |payment| {
                        $(let $note = None;)?
                        payers.get(&payment.from).pay(payment.to, payment.cents, $($note)?)
                    }),
                    deposit: Box::new(move |key, cents| accounts.get(&key).deposit(cents)),
                })
            }
        }
    };
}

release!(first,);
release!(second, note);

type Sim = SimulatedCluster<Bank>;

/// Returns a transfer that about half of the accounts cannot afford.
fn transfer(seed: u64, number: u32) -> Transfer {
    let random = (seed << 8 | u64::from(number)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let from = random as u32 % ACCOUNTS;
    Transfer {
        from,
        to: (from + 1 + (random >> 8) as u32 % (ACCOUNTS - 1)) % ACCOUNTS,
        cents: 1 + (random >> 16) as i64 % 150,
    }
}

/// Makes or repeats the transfer `number`, and returns whether the bank says that it took effect.
async fn submit(sim: &Sim, number: u32) -> bool {
    let transfer = transfer(sim.seed(), number);
    let id = number.to_string();
    if number.is_multiple_of(3) {
        let pay = async |bank: &Bank| {
            let paid = (bank.pay)(transfer).request_id(&id).await;
            assert_ne!(paid, Err(CommandError::Conflict));
            paid
        };
        return sim.retry(pay).await.is_ok();
    }

    sim.retry(async |bank| bank.transfers.start(&id, transfer).await)
        .await;

    if number % 3 == 1 {
        // During the debit, the review or the credit.
        sleep([Duration::ZERO, Duration::ZERO, INTERVAL / 2, INTERVAL][number as usize % 4]).await;
        sim.retry(async |bank| bank.transfers.cancel(&id).await)
            .await;
    }

    let outcome = sim.retry(async |bank| bank.transfers.outcome(&id).await);
    outcome.await == Some(SagaOutcome::Completed)
}

async fn deposit_into_all(sim: &Sim, cents: i64, id: &str) {
    for key in 0..ACCOUNTS {
        let deposit = async |bank: &Bank| (bank.deposit)(key, cents).request_id(id).await;
        sim.retry(deposit).await;
    }
}

async fn balances(sim: &Sim) -> Vec<i64> {
    join_all((0..ACCOUNTS).map(|key| sim.retry(async move |bank| (bank.deposit)(key, 0).await)))
        .await
}

#[test]
fn bank_conserves_its_money() {
    let simulation = Simulation::new(3, first::setup).next_release(second::setup);
    let simulation = simulation.configure(|_, builder| builder.toml("sharding.shard_count = 6"));
    simulation.repeat_every(25).run(0..3, async |sim| {
        deposit_into_all(sim, OPENING_BALANCE, "open").await;

        // Random faults alone seldom delay an attempt that is then refused.
        let late = ClusterFault::LateAttempts(sim.seed() as usize % 3, 12 * SECOND);
        let late = sim.inject_for(late, INTERVAL * TRANSFERS / 2);

        let transfers = async {
            let transfers = (0..TRANSFERS).map(async |number| {
                sleep(INTERVAL * number).await;
                submit(sim, number).await
            });
            let results = join_all(transfers).await;
            deposit_into_all(sim, SALARY, "salary").await;

            results
        };

        let faults = async {
            sim.inject_random_faults(INTERVAL * TRANSFERS * 3 / 4).await;
            sim.rolling_restart(second::setup).await;
        };
        let ((), (), results) = join3(late, faults, transfers).await;
        sim.settle().await;

        let repeats = join_all((0..TRANSFERS).map(|number| submit(sim, number))).await;
        assert_eq!(repeats, results, "a repeat has another result");

        sim.settle().await;
        let mut expected = vec![OPENING_BALANCE + SALARY; ACCOUNTS as usize];
        for (number, _) in (0..).zip(results).filter(|(_, is_done)| *is_done) {
            let Transfer { from, to, cents } = transfer(sim.seed(), number);
            expected[from as usize] -= cents;
            expected[to as usize] += cents;
        }

        assert_eq!(balances(sim).await, expected);
    });
}
