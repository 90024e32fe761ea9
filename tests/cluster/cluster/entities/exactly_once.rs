//! Saga steps on entities, final replies, and projections into entities, with late attempts.

use std::future::pending;
use std::time::Duration;

use futures::future::join;
use greenroom::durable::{
    Change, CommandError, DurableConfig, EntityRef, FeedItem, Projection, ProjectionAction,
    Schedule, TaskOutcome,
};
use greenroom::prelude::*;
use greenroom::resilience::Backoff;
use greenroom::saga::{
    Aborted, SagaDefinition, SagaDefinitionBuilder, SagaName, SagaSignal, Sagas, StepContext,
    StepError,
};
use greenroom::testkit::{ClusterFault, SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::ledger::{HOUR, assert_error, ms, restart, shards};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);

const APPROVED: SagaSignal<()> = SagaSignal::new("approved");

#[derive(Default, Serialize, Deserialize)]
struct Funds {
    cents: i64,
    is_frozen: bool,
}

struct Account;

#[entity(name = "accounts", state = Funds, event = Option<i64>)]
impl Account {
    fn apply(funds: &mut Funds, event: &Option<i64>) {
        match event {
            Some(cents) => funds.cents += cents,
            None => funds.is_frozen = !funds.is_frozen,
        }
    }

    #[message]
    fn add(&self, cents: i64, ctx: &mut EntityContext<Self>) -> Result<i64, String> {
        match ctx.persist(Some(cents)) {
            Funds {
                is_frozen: true, ..
            } => Err("frozen".to_owned()),
            Funds { cents: ..0, .. } => Err("insufficient funds".to_owned()),
            funds => Ok(funds.cents),
        }
    }

    /// Refuses without an `Err`, which looks like a read.
    #[message]
    fn try_take(&self, cents: i64, ctx: &mut EntityContext<Self>) -> bool {
        ctx.state().cents >= cents && ctx.persist(Some(-cents)).cents >= 0
    }

    #[message]
    fn pay(&self, to: String, cents: i64, ctx: &mut EntityContext<Self>) {
        ctx.persist(Some(-cents));
        ctx.send::<Self>(&to).add(cents);
    }

    #[message]
    fn toggle_freeze(&self, ctx: &mut EntityContext<Self>) {
        ctx.persist(None);
    }

    #[message]
    fn add_later(&self, cents: i64, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("add", Schedule::after(10 * SECOND))
            .add(cents);
    }

    #[message]
    async fn hang(&self, ctx: &mut EntityContext<Self>) {
        ctx.persist(Some(1_000));
        pending::<()>().await;
    }

    #[message]
    fn order(&self, sagas: String, ctx: &mut EntityContext<Self>) {
        ctx.start_saga(SagaName::<_>::from(&sagas), "order", &1_i64);
    }

    /// Asks a type that no node here hosts.
    #[message]
    fn audit(&self, ctx: &mut EntityContext<Self>) {
        ctx.ask::<Total>("all").total().then().audited();
    }

    #[message]
    fn audited(&self, _total: TaskOutcome<i64>) {}

    #[message]
    fn balance(&self, ctx: &mut EntityContext<Self>) -> i64 {
        ctx.state().cents
    }
}

/// A read model with the sum of all events of the accounts.
struct Total;

#[entity(name = "totals", state = (i64, bool))]
impl Total {
    #[message]
    fn count(&self, cents: i64, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        let (total, is_broken) = ctx.state_mut();
        *total += cents;
        (!*is_broken)
            .then_some(())
            .ok_or_else(|| "broken".to_owned())
    }

    #[message]
    fn set(&self, state: (i64, bool), ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() = state;
    }

    #[message]
    fn total(&self, ctx: &mut EntityContext<Self>) -> i64 {
        ctx.state().0
    }
}

type Step = StepContext<i64>;
type Reply = Result<i64, String>;
type Builder = SagaDefinitionBuilder<i64, Reply>;
type Accounts = DurableEntities<Account>;

struct App {
    cluster: Cluster,
    accounts: Accounts,
    sagas: Sagas<i64, Reply>,
}

type Sim = SimulatedCluster<App>;

impl App {
    async fn add(&self, key: &str, cents: i64) {
        let added = self.accounts.get(key).add(cents).await;
        added.expect("it is available").expect("it is accepted");
    }

    async fn balances(&self) -> [i64; 2] {
        let balance = async |key| {
            self.accounts
                .get(key)
                .balance()
                .await
                .expect("it is available")
        };
        [balance("ann").await, balance("bob").await]
    }

    async fn statistic(&self, name: &str) -> Vec<(Option<String>, u64)> {
        let mut info = self.cluster.inspect().await;
        let samples = info
            .statistics
            .remove("entities")
            .and_then(|mut statistics| statistics.remove("accounts"));
        let samples = samples
            .into_iter()
            .flatten()
            .filter(|sample| sample.name == name);
        samples
            .map(|sample| (sample.label.map(|label| label.1.into()), sample.value))
            .collect()
    }
}

fn debit(accounts: &Accounts) -> Builder {
    SagaDefinition::builder("transfer").compensatable_on(
        "debit",
        [],
        accounts,
        |_| "ann".to_owned(),
        |account, step: &Step| account.add(-step.input()),
        |account, step| account.add(*step.input()),
    )
}

fn credit(account: &EntityRef<Account>, step: &Step) -> greenroom::durable::Call<Reply> {
    account.add(*step.input())
}

fn transfer(accounts: &Accounts) -> Builder {
    debit(accounts).pivot_on("credit", ["debit"], accounts, |_| "bob".to_owned(), credit)
}

fn approved_transfer(accounts: &Accounts) -> Builder {
    let approved = debit(accounts).wait_for(APPROVED, ["debit"], 90 * DAY);
    approved.retriable_on(
        "credit",
        ["approved"],
        accounts,
        |_| "bob".to_owned(),
        credit,
    )
}

async fn setup(cluster: Cluster, steps: fn(&Accounts) -> Builder) -> Result<App, Failure> {
    let accounts = cluster.durable(|_| Account).await?;
    let sagas = cluster
        .sagas("transfers", steps(&accounts).build()?)
        .await?;
    Ok(App {
        cluster,
        accounts,
        sagas,
    })
}

fn simulation(nodes: usize, steps: fn(&Accounts) -> Builder) -> Simulation<App> {
    let simulation = Simulation::new(nodes, move |cluster| setup(cluster, steps));
    simulation.configure(shards(1)).repeat_every(0)
}

/// Runs `work`, whose first attempt on `node` arrives after `delay`.
async fn with_late_attempt<T>(
    sim: &Sim,
    (node, delay): (usize, Duration),
    work: impl Future<Output = T>,
) -> T {
    let fault = ClusterFault::LateAttempts(node, delay);
    sim.inject(fault.clone());
    let output = work.await;
    sim.heal(&fault);
    output
}

async fn skip(sim: &Sim, duration: Duration) {
    sim.fast_forward(duration).await;
    sleep(10 * SECOND).await;
}

#[test]
fn transfer_completes_or_is_refused_by_either_account() {
    simulation(1, transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        app.add("ann", 15).await;

        let refused = |step: &str, reason: &str| {
            let step = step.to_owned();
            let reason = reason.to_owned();
            Err(Aborted::Refused { step, reason })
        };
        assert_eq!(app.sagas.run("1", 10).await.unwrap(), Ok(Ok(10)));

        let result = app.sagas.run("2", 10).await.unwrap();
        assert_eq!(result, refused("debit", "insufficient funds"));

        app.accounts.get("bob").toggle_freeze().await.unwrap();
        assert_eq!(
            app.sagas.run("3", 5).await.unwrap(),
            refused("credit", "frozen")
        );
        assert_eq!(app.balances().await, [5, 10]);
    });
}

#[test]
fn step_without_a_command_is_decided_by_its_entity() {
    fn picky_transfer(accounts: &Accounts) -> Builder {
        let command = |sign: i64, limit| {
            move |account: &EntityRef<Account>, step: &Step| match *step.input() {
                cents if cents > limit => Err(StepError::refused("over the limit")),
                7 if sign < 0 => Err(StepError::unknown("no rate")),
                cents => Ok(account.add(sign * cents)),
            }
        };

        let ann = |_: &Step| "ann".to_owned();
        let bob = |_: &Step| "bob".to_owned();
        let undo = |account: &EntityRef<Account>, step: &Step| match step.output_of("debit")? {
            Some(Reply::Ok(_)) => Ok(account.add(*step.input())),
            _ => Err(StepError::unknown("the debit has no result")),
        };
        SagaDefinition::builder("transfer")
            .compensatable_on("debit", [], accounts, ann, command(-1, 20), undo)
            .pivot_on("credit", ["debit"], accounts, bob, command(1, 10))
    }

    simulation(1, picky_transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        app.add("ann", 100).await;

        for (cents, step) in [(30, "debit"), (20, "credit")] {
            let step = step.to_owned();
            let reason = "over the limit".to_owned();
            let result = app.sagas.run(cents.to_string(), cents).await.unwrap();
            assert_eq!(result, Err(Aborted::Refused { step, reason }));
        }

        app.sagas.start("7", 7).await.unwrap();
        let result = app.sagas.result("7").await.unwrap();
        assert!(matches!(result, Err(Aborted::Exhausted { .. })));
        assert_eq!(app.balances().await, [100, 0]);
    });
}

#[test]
fn compensation_that_calls_another_entity_fails() {
    fn refund_elsewhere(accounts: &Accounts) -> Builder {
        let ann = |_: &Step| "ann".to_owned();
        let bob = accounts.get("bob");
        let refund = move |_: &EntityRef<Account>, step: &Step| bob.add(*step.input());
        SagaDefinition::builder("transfer")
            .compensatable_on("debit", [], accounts, ann, credit, refund)
            .pivot_on("credit", ["debit"], accounts, ann, |account, _| {
                account.add(-100)
            })
    }

    simulation(1, refund_elsewhere).run(0..1, async |sim| {
        let app = sim.node(0).await;
        app.sagas.start("1", 10).await.unwrap();
        sleep(5 * SECOND).await;

        let status = format!("{:?}", app.sagas.status("1").await);
        assert!(status.contains("has called another entity"), "{status}");

        let repaired = |cluster| {
            setup(cluster, |accounts| {
                let ann = |_: &Step| "ann".to_owned();
                debit(accounts).pivot_on("credit", ["debit"], accounts, ann, credit)
            })
        };
        sim.rolling_restart(repaired).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn step_that_is_cancelled_while_its_entity_is_busy_is_compensated_only_if_it_took_effect() {
    for balance in [0, 100] {
        simulation(1, approved_transfer).run(0..1, async |sim| {
            let app = sim.node(0).await;
            app.add("ann", balance).await;

            let cancel = async {
                app.sagas.start("1", 10).await.unwrap();
                sleep(SECOND).await;
                assert!(app.sagas.cancel("1").await.unwrap());
                app.sagas.result("1").await.unwrap()
            };

            let (_, result) = join(app.accounts.get("ann").hang(), cancel).await;
            assert_eq!(result, Err(Aborted::Cancelled));
            assert_eq!(app.balances().await, [balance, 0]);
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn late_attempt_of_a_step_has_no_effect_even_after_its_record_is_removed() {
    // The step is refused, compensated or done by the time that its first attempt arrives.
    for (balance, is_frozen, after) in [
        (0, false, [100, 0]),
        (10, true, [110, 0]),
        (10, false, [100, 10]),
    ] {
        for delay in [10 * SECOND, 3 * DAY] {
            simulation(1, transfer).run(0..1, async |sim| {
                let app = sim.node(0).await;
                app.add("ann", balance).await;

                if is_frozen {
                    app.accounts.get("bob").toggle_freeze().await.unwrap();
                }

                drop(with_late_attempt(sim, (0, delay), app.sagas.run("1", 10)).await);
                app.add("ann", 100).await;

                if is_frozen {
                    app.accounts.get("bob").toggle_freeze().await.unwrap();
                }

                skip(sim, delay * 2 / 3).await;
                sim.inject_for(ClusterFault::Crash(0), 5 * SECOND).await;
                skip(sim, delay / 2).await;
                sim.settle().await;
                assert_eq!(sim.node(0).await.balances().await, after, "{delay:?}");
            });
        }
    }
}

#[test]
fn step_that_is_given_up_before_it_arrives_has_no_effect() {
    simulation(1, transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        app.add("ann", 10).await;

        // The retry of the call follows after about 2 ms.
        let cancel = join(app.sagas.run("1", 10), async {
            while !app.sagas.cancel("1").await.unwrap() {}
        });
        let (result, ()) = with_late_attempt(sim, (0, 5 * SECOND), cancel).await;
        assert_eq!(result.unwrap(), Err(Aborted::Cancelled));

        sim.settle().await;
        assert_eq!(app.balances().await, [10, 0]);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn steps_run_once_after_a_wait_of_months() {
    simulation(1, approved_transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        app.add("ann", 111).await;

        for (id, cents) in [("early", 1), ("late", 10), ("never", 100)] {
            app.sagas.start(id, cents).await.unwrap();
        }

        // Its records are removed, after which the entities doubt the attempts of the others.
        sleep(SECOND).await;
        app.sagas.start("other", 0).await.unwrap();

        for id in ["early", "other"] {
            app.sagas.signal(id, APPROVED, ()).await.unwrap();
        }

        for _ in 0..3 {
            sim.settle().await;
            skip(sim, 29 * DAY).await;
        }

        app.accounts.get("bob").toggle_freeze().await.unwrap();
        app.sagas.signal("late", APPROVED, ()).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(app.balances().await, [0, 1]);

        app.accounts.get("bob").toggle_freeze().await.unwrap();
        sim.settle().await;
        skip(sim, 5 * DAY).await;
        assert_eq!(app.balances().await, [100, 11]);
    });
}

#[test]
fn saga_is_suspended_if_its_step_on_an_entity_becomes_a_plain_call() {
    fn plain_debit(accounts: &Accounts) -> Builder {
        let debit = SagaDefinition::builder("transfer");
        let debit = debit.compensatable("debit", [], async |_| Ok(()), async |_| Ok(()));
        let approved = debit.wait_for(APPROVED, ["debit"], DAY);
        approved.retriable_on(
            "credit",
            ["approved"],
            accounts,
            |_| "bob".to_owned(),
            credit,
        )
    }

    simulation(1, approved_transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        app.add("ann", 10).await;
        app.sagas.start("1", 10).await.unwrap();
        sim.settle().await;

        let rollout = sim.rolling_restart(|cluster| setup(cluster, plain_debit));
        tokio::time::timeout(5 * SECOND, rollout).await.unwrap_err();
        assert!(sim.node(0).await.sagas.cancel("1").await.unwrap());
        assert_error(sim.node(0).await.sagas.outcome("1").await, "is suspended");

        sim.rolling_restart(|cluster| setup(cluster, approved_transfer))
            .await;
        sim.settle().await;
        assert_eq!(sim.node(0).await.balances().await, [10, 0]);
    });
}

#[test]
fn choreography_refuses_a_step_on_an_entity() {
    simulation(1, transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        let definition = transfer(&app.accounts).build().unwrap();
        let started = app
            .cluster
            .choreography("dance", definition, &["debit"])
            .await;
        assert_error(
            started.map_err(|error| format!("{:#}", Failure::from(error))),
            "is on an entity",
        );
    });
}

#[test]
fn reply_to_a_request_id_is_final_even_if_nothing_has_changed() {
    simulation(1, transfer).run(0..1, async |sim| {
        let replies = async |app: &App| {
            let ann = app.accounts.get("ann");
            let add = ann.add(-10).request_id("add").await.unwrap();
            let take = ann.try_take(10).request_id("take").await.unwrap();
            (add, take, ann.balance().request_id("read").await.unwrap())
        };

        let app = sim.node(0).await;
        let first = with_late_attempt(sim, (0, 20 * SECOND), replies(&app)).await;
        assert_eq!(first, (Err("insufficient funds".to_owned()), false, 0));

        app.add("ann", 100).await;
        let app = restart(sim).await;
        assert_eq!(replies(&app).await, first);
        assert_eq!(app.balances().await, [100, 0]);

        let other = app.accounts.get("ann").add(-1).request_id("add").await;
        assert_eq!(other, Err(CommandError::Conflict));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn late_attempt_of_a_call_has_no_effect_under_a_later_owner() {
    for timeout in [30 * SECOND, HOUR] {
        simulation(3, transfer).run(0..1, async |sim| {
            let app = sim.node(0).await;
            app.balances().await;
            let take = app.accounts.get("ann").try_take(10).timeout(timeout);
            assert_eq!(
                with_late_attempt(sim, (0, 20 * SECOND), take).await,
                Ok(false)
            );

            sim.inject_for(ClusterFault::Stop(0), SECOND).await;
            sim.inject_for(ClusterFault::Stop(1), 3 * SECOND).await;
            sleep(3 * SECOND).await;
            sim.inject_for(ClusterFault::Stop(2), 3 * SECOND).await;
            sim.node(0).await.add("ann", 100).await;
            sim.settle().await;
            assert_eq!(sim.node(0).await.balances().await, [100, 0]);
        });
    }
}

#[test]
fn late_message_has_no_effect_after_its_record_is_removed() {
    simulation(1, transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        let pay = async {
            app.accounts
                .get("ann")
                .pay("bob".to_owned(), 10)
                .await
                .unwrap();
            sleep(SECOND).await;
        };

        with_late_attempt(sim, (0, 3 * DAY), pay).await;
        skip(sim, 2 * DAY).await;
        sim.inject_for(ClusterFault::Crash(0), 5 * SECOND).await;
        skip(sim, 2 * DAY).await;
        sim.settle().await;
        assert_eq!(sim.node(0).await.balances().await, [-10, 10]);
    });
}

#[test]
fn late_attempt_of_a_discarded_message_has_no_effect() {
    projection(1).run(0..1, async |sim| {
        let (accounts, _, cluster) = &*sim.node(0).await;
        let ann = accounts.get("ann");
        let bob = accounts.get("bob");
        bob.toggle_freeze().await.unwrap();

        let fault = ClusterFault::LateAttempts(0, 30 * SECOND);
        sim.inject(fault.clone());
        ann.pay("bob".to_owned(), 10).await.unwrap();
        sleep(10 * SECOND).await;
        sim.heal(&fault);

        let runtime = cluster.entity_runtime().await.unwrap();
        let parked = runtime.parked(10).await.unwrap();
        assert_eq!(runtime.discard_parked(&parked[0].id).await, Ok(true));

        bob.toggle_freeze().await.unwrap();
        sim.settle().await;
        assert_eq!(bob.balance().await, Ok(0));
    });
}

#[test]
fn handler_of_a_call_is_cancelled_at_its_timeout() {
    simulation(1, transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        let limit = Duration::from_secs(30);
        let ann = app.accounts.get("ann");
        let start = Instant::now();
        ann.add_later(5).await.unwrap();

        let reason = "the handler of `Hang` has exceeded `call_timeout` (30s)";
        assert_error(ann.hang().timeout(HOUR).await, reason);
        assert!((limit..limit + SECOND).contains(&start.elapsed()));

        sim.settle().await;
        assert_eq!(app.balances().await, [5, 0]);

        let timeouts = app
            .statistic("greenroom_entity_handler_timeouts_total")
            .await;
        assert_eq!(timeouts, [(Some("Hang".to_owned()), 1)]);
    });
}

#[test]
fn call_waits_for_the_sagas_that_it_starts_and_names_missing_ones() {
    simulation(1, transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        let order = || app.accounts.get("ann").order("orders".to_owned());
        assert_error(
            order().await,
            "this node has not started the sagas \"orders\"",
        );

        let start = sim.call(0, async |app| {
            sleep(SECOND).await;
            let definition = transfer(&app.accounts).build().unwrap();
            app.cluster.sagas("orders", definition).await.unwrap()
        });
        let (ordered, orders) = join(order(), start).await;
        assert_eq!(ordered, Ok(()));

        sim.settle().await;
        assert!(orders.unwrap().status("order").await.unwrap().is_some());
    });
}

#[test]
fn ask_needs_neither_the_type_of_its_recipient_nor_a_client() {
    simulation(1, transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        assert_eq!(app.accounts.get("ann").audit().await, Ok(()));

        let start = sim.call(0, async |app| app.cluster.durable(|_| Total).await);
        start.await.unwrap().unwrap();
    });
}

#[test]
fn id_of_a_parked_message_that_names_sagas_is_unknown() {
    simulation(1, transfer).run(0..1, async |sim| {
        let app = sim.node(0).await;
        app.add("ann", 10).await;
        assert_eq!(app.sagas.run("1", 10).await.unwrap(), Ok(Ok(10)));

        let runtime = app.cluster.entity_runtime().await.unwrap();
        let id = "1-1-1@greenroom.sagas.transfers/0";
        assert_eq!(runtime.retry_parked(id).await, Ok(false));
        assert_eq!(runtime.discard_parked(id).await, Ok(false));
    });
}

type Projected = (Accounts, DurableEntities<Total>, Cluster);

fn projection(nodes: usize) -> Simulation<Projected> {
    let setup = async |cluster: Cluster| {
        let config = DurableConfig::default()
            .max_attempts(3)
            .backoff(Backoff::exponential(ms(10)..=ms(20)));
        let totals = cluster.durable(|_| Total).await?;
        let accounts = cluster.durable_with(config, |_| Account).await?;

        let projection = Projection::to_entities("total", |item: FeedItem<Account>, outbox| {
            if let Change::Event(Some(cents)) = item.change {
                outbox.send::<Total>("all").count(cents);
            }
            Ok(())
        });
        cluster.project(projection).await?;

        Ok::<_, Failure>((accounts, totals, cluster))
    };

    let simulation = Simulation::new(nodes, setup);
    simulation.configure(shards(4)).repeat_every(0)
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn projection_into_entities_counts_once_across_a_rebuild_under_random_faults() {
    projection(3).run(0..3, async |sim| {
        let control = async |action| {
            let control = async |node: &Projected| node.0.projection("total").control(action).await;
            sim.retry(control).await;
        };

        let add = async |numbers: std::ops::Range<i64>| {
            for number in numbers {
                let key = (number % 5).to_string();
                let id = number.to_string();
                sim.retry(async |node| node.0.get(&key).add(number).request_id(&id).await)
                    .await
                    .unwrap();
                sleep(ms(100)).await;
            }
        };

        let work = async {
            add(0..20).await;
            control(ProjectionAction::Pause).await;
            sim.retry(async |node| node.1.get("all").set((0, false)).request_id("clear").await)
                .await;
        };
        join(sim.inject_random_faults(4 * SECOND), work).await;
        sleep(5 * SECOND).await;

        // A rebuild that is repeated counts again, so it gets no faults.
        let (accounts, ..) = &*sim.node(0).await;
        accounts
            .projection("total")
            .control(ProjectionAction::Rebuild)
            .await
            .unwrap();
        join(sim.inject_random_faults(3 * SECOND), add(20..40)).await;
        sim.settle().await;

        let total = sim
            .retry(async |node| node.1.get("all").total().await)
            .await;
        assert_eq!(total, (0..40).sum::<i64>());
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn wait_and_pause_of_a_projection_include_its_messages() {
    projection(1).run(0..1, async |sim| {
        let (accounts, totals, cluster) = &*sim.node(0).await;
        let projection = accounts.projection("total");
        let all = totals.get("all");
        accounts.get("ann").add(1).await.unwrap().unwrap();
        projection.wait_for("ann", SECOND).await.unwrap();
        assert_eq!(all.total().await, Ok(1));

        all.set((1, true)).await.unwrap();
        accounts.get("ann").add(2).await.unwrap().unwrap();
        let reason = "a message to totals/all is parked: the handler returned an error: broken";
        assert_error(projection.wait_for("ann", SECOND).await, reason);

        let error = async || projection.status().await.unwrap().unwrap().error;
        assert!(error().await.is_some_and(|text| text.contains(reason)));

        // After a rebuild, the message would count twice.
        for action in [ProjectionAction::Pause, ProjectionAction::Rebuild] {
            assert_error(projection.control(action).await, "undelivered messages");
        }

        all.set((1, false)).await.unwrap();
        let runtime = cluster.entity_runtime().await.unwrap();
        let [parked] = &runtime.parked(10).await.unwrap()[..] else {
            panic!("one message is parked");
        };

        assert_eq!(runtime.retry_parked(&parked.id).await, Ok(true));
        projection.control(ProjectionAction::Pause).await.unwrap();
        assert_eq!(all.total().await, Ok(3));
        assert_eq!(error().await, None);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn pause_of_a_projection_includes_the_messages_of_an_earlier_release() {
    projection(1).run(0..1, async |sim| {
        let (accounts, totals, _) = &*sim.node(0).await;
        totals.get("all").set((0, true)).await.unwrap();
        accounts.get("ann").add(1).await.unwrap().unwrap();
        sleep(SECOND).await;

        sim.rolling_restart(async |cluster: Cluster| {
            let accounts = cluster.durable(|_| Account).await?;
            Ok::<_, Failure>((accounts, cluster.durable(|_| Total).await?, cluster))
        })
        .await;

        let (accounts, _, cluster) = &*sim.node(0).await;
        let projection = accounts.projection("total");
        let pause = async || projection.control(ProjectionAction::Pause).await;
        assert_error(pause().await, "undelivered messages");

        let runtime = cluster.entity_runtime().await.unwrap();
        let parked = runtime.parked(10).await.unwrap();
        assert_eq!(runtime.discard_parked(&parked[0].id).await, Ok(true));
        assert_eq!(pause().await, Ok(()));
    });
}
