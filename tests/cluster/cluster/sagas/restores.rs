//! After a restore, sagas repeat nothing under a new key, and undo nothing without an operator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join3;
use greenroom::durable::{EntityRef, Inbox, InboxMessage, Task, TaskOutcome};
use greenroom::prelude::*;
use greenroom::saga::{
    Aborted, ActiveSaga, Choreography, SagaConfig, SagaDefinition, SagaError, SagaName,
    SagaOutcome, SagaSignal, SagaState, Sagas, StepConfig, StepContext, StepError,
};
use greenroom::testkit::{ClusterFault, MemoryInbox, SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_hours(24);

const PAYMENTS: SagaName<u64> = SagaName::new("payments");
const LOANS: SagaName<u64, Result<(), String>> = SagaName::new("loans");
const PAID: SagaSignal<()> = SagaSignal::new("paid");

/// The service that all steps call. It is never restored.
#[derive(Default)]
struct Provider {
    /// Each action that has taken effect, with its idempotency key.
    effects: BTreeSet<(&'static str, String)>,
    /// The answer to each attempt to book, if that fails.
    booking_error: Option<StepError>,
}

#[derive(Clone, Default)]
struct World {
    provider: Arc<Mutex<Provider>>,
    inbox: MemoryInbox,
}

impl World {
    fn call(&self, action: &'static str, key: String) -> Result<(), StepError> {
        let mut provider = self.provider.lock();
        if let ("book", Some(error)) = (action, &provider.booking_error) {
            return Err(error.clone());
        }

        provider.effects.insert((action, key));
        Ok(())
    }

    fn step(
        &self,
        action: &'static str,
    ) -> impl Fn(StepContext<u64>) -> std::future::Ready<Result<(), StepError>> + Clone + use<>
    {
        let world = self.clone();
        move |step| std::future::ready(world.call(action, step.idempotency_key().to_string()))
    }

    fn count(&self, action: &str) -> usize {
        let provider = self.provider.lock();
        let effects = provider.effects.iter();
        effects.filter(|(other, _)| *other == action).count()
    }

    fn fail_bookings(&self, error: StepError) {
        self.provider.lock().booking_error = Some(error);
    }
}

struct Account(World);

#[entity(name = "accounts", state = u64)]
impl Account {
    #[message]
    fn deposit(&self, cents: u64, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() += cents;
    }

    #[message]
    fn withdraw(&self, cents: u64, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        *ctx.state_mut() = ctx.state().checked_sub(cents).ok_or("insufficient funds")?;
        Ok(())
    }

    #[message]
    fn balance(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }

    #[message]
    fn apply_for(&self, id: String, ctx: &mut EntityContext<Self>) {
        ctx.start_saga(LOANS, &id, &30).then().decided();
    }

    #[message]
    fn decided(&self, outcome: TaskOutcome<Result<(), String>>) {
        _ = self.0.call("decided", format!("{outcome:?}"));
    }

    #[message]
    fn notify(&self, ctx: &mut EntityContext<Self>) {
        ctx.run().mail();
    }

    #[task]
    async fn mail(&self, task: Task) -> Result<(), StepError> {
        self.0.call("mail", task.idempotency_key)
    }
}

struct Shop {
    accounts: DurableEntities<Account>,
    /// They charge, and then have an entity send a mail.
    payments: Sagas<u64>,
    /// They reserve, wait for as many minutes as their input says, and ship.
    orders: Sagas<u64>,
    /// Like `orders`, but the signal is optional.
    gifts: Sagas<u64>,
    /// They reserve, sleep for a minute, book, withdraw their input and ship.
    trips: Sagas<u64>,
    /// They deposit their input, wait for a signal, and withdraw it again.
    loans: Sagas<u64, Result<(), String>>,
    /// They reserve and book.
    tours: Choreography<u64>,
}

async fn setup(cluster: Cluster, world: World) -> Result<Shop, Failure> {
    let account = world.clone();
    let accounts = cluster.durable(move |_| Account(account.clone())).await?;
    let ann = |_: &StepContext<u64>| "ann".to_owned();
    let notify = |account: &EntityRef<Account>, _: &StepContext<u64>| account.notify();
    let withdraw =
        |account: &EntityRef<Account>, step: &StepContext<u64>| account.withdraw(*step.input());

    let payment = SagaDefinition::builder("payment")
        .retriable("charge", [], world.step("charge"))
        .retriable_on("notify", ["charge"], &accounts, ann, notify);

    let config = SagaConfig::default()
        .deadline(DAY)
        .steps(StepConfig::default().max_attempts(2));
    let reserve = |name| {
        SagaDefinition::builder(name)
            .config(config.clone())
            .compensatable("reserve", [], world.step("reserve"), world.step("release"))
    };
    let minutes = |minutes: &u64| Duration::from_mins(*minutes);

    let order = reserve("order")
        .wait_for(PAID, ["reserve"], minutes)
        .retriable("ship", ["paid"], world.step("ship"));
    let gift = reserve("gift")
        .wait_for_optional(PAID, ["reserve"], minutes)
        .retriable("ship", ["paid"], world.step("ship"));
    let trip = reserve("trip")
        .sleep("think", ["reserve"], MINUTE)
        .compensatable("book", ["think"], world.step("book"), world.step("unbook"))
        .pivot_on("pay", ["book"], &accounts, ann, withdraw)
        .retriable("ship", ["pay"], world.step("ship"));
    let deposit =
        |account: &EntityRef<Account>, step: &StepContext<u64>| account.deposit(*step.input());
    let loan = SagaDefinition::builder("loan")
        .compensatable_on("lend", [], &accounts, ann, deposit, withdraw)
        .wait_for(PAID, ["lend"], DAY)
        .retriable_on("collect", ["paid"], &accounts, ann, withdraw);
    let tour = reserve("tour")
        .compensatable(
            "book",
            ["reserve"],
            world.step("book"),
            world.step("unbook"),
        )
        .build()?;

    let shop = Shop {
        accounts,
        payments: cluster.sagas(PAYMENTS, payment.build()?).await?,
        orders: cluster.sagas("orders", order.build()?).await?,
        gifts: cluster.sagas("gifts", gift.build()?).await?,
        trips: cluster.sagas("trips", trip.build()?).await?,
        loans: cluster.sagas(LOANS, loan.build()?).await?,
        tours: cluster
            .choreography("tours", tour, &["reserve", "book"])
            .await?,
    };
    cluster.inbox(Inbox::memory(&world.inbox)).await?;
    Ok(shop)
}

fn simulate(test: impl AsyncFn(&SimulatedCluster<Shop>, &World)) {
    let world = World::default();
    let shared = world.clone();
    let simulation = Simulation::new(1, move |cluster| setup(cluster, shared.clone()));
    let simulation = simulation.repeat_every(0);
    simulation.run(0..1, async |sim| {
        *world.provider.lock() = Provider::default();
        test(sim, &world).await;
    });
}

async fn resume(sim: &SimulatedCluster<Shop>) {
    let cluster = sim.cluster(0).await;
    cluster.resume_tasks().await.expect("there are no faults");
}

async fn pass(sim: &SimulatedCluster<Shop>, duration: Duration) {
    sim.fast_forward(duration).await;
    sleep(10 * SECOND).await;
}

async fn active(sagas: &Sagas<u64>, id: &str) -> ActiveSaga {
    match sagas.status(id).await {
        Ok(Some(SagaState::Active(saga))) => saga,
        status => panic!("{id} should not have finished: {status:?}"),
    }
}

async fn stuck(sim: &SimulatedCluster<Shop>, name: &str) -> Vec<String> {
    let info = sim.cluster(0).await.inspect().await;
    info.sagas[name].stuck.clone()
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn keys_follow_from_the_id_and_the_input_until_the_id_is_used_again() {
    simulate(async |sim, world| {
        let charges = || ["charge", "mail", "book"].map(|action| world.count(action));
        let start = async |id: &str, cents| {
            let shop = sim.node(0).await;

            // The start joins the load of another request, which does not read its trace.
            let payments = &shop.payments;
            let tour = shop.tours.run(id, cents);
            let (_, payment, tour) =
                join3(payments.status(id), payments.run(id, cents), tour).await;
            assert_eq!(payment.unwrap(), Ok(()));
            assert_eq!(tour.unwrap(), SagaOutcome::Completed);
            sim.settle().await;
        };
        let restore = async |backup: &[u8]| {
            sim.restore(backup).await;
            resume(sim).await;
        };

        sim.node(0).await;
        let empty = sim.backup().await;
        start("a", 1).await;
        start("b", 1).await;
        restore(&empty).await;
        start("b", 1).await;
        assert_eq!(charges(), [2; 3], "a repeat has the same keys");

        restore(&empty).await;
        let row = InboxMessage::saga(PAYMENTS, "b").start(&1).unwrap();
        let mut transaction = world.inbox.begin();
        transaction.send(&row);
        transaction.commit();
        sleep(10 * SECOND).await;
        assert!(
            sim.node(0)
                .await
                .payments
                .status("b")
                .await
                .unwrap()
                .is_some()
        );
        start("a", 2).await;
        assert_eq!(charges(), [3; 3], "only another input has other keys");

        // The third use follows the time at which the trace of the first would have expired.
        for (uses, days) in [(1, 399), (2, 3), (3, 399)] {
            pass(sim, 2 * DAY).await;
            pass(sim, (days - 2) * DAY).await;
            let backup = sim.backup().await;
            start("a", 2).await;
            restore(&backup).await;
            start("a", 2).await;
            assert_eq!(charges(), [3 + uses; 3], "each use has keys of its own");
        }

        pass(sim, 2 * DAY).await;
        pass(sim, 401 * DAY).await;
        start("a", 2).await;
        assert_eq!(charges(), [6; 3], "the traces have expired");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn waits_in_doubt_end_only_by_a_signal_or_an_operator() {
    simulate(async |sim, world| {
        // A wait that has expired by the restore, one that expires later, and a deadline.
        let waits = [("early", 15), ("late", 600), ("long", 60_000)];
        let shop = sim.node(0).await;
        for (id, minutes) in waits {
            shop.orders.start(id, minutes).await.unwrap();
        }
        shop.orders.start("unpaid", 15).await.unwrap();
        shop.gifts.start("gift", 15).await.unwrap();
        sim.settle().await;
        let backup = sim.backup().await;

        shop.orders.start("repeated", 15).await.unwrap();
        for id in ["early", "late", "long", "repeated"] {
            shop.orders.signal(id, PAID, ()).await.unwrap();
        }
        pass(sim, 10 * MINUTE).await;
        assert_eq!(world.count("ship"), 4);

        sim.restore(&backup).await;
        pass(sim, 60 * MINUTE).await;
        let shop = sim.node(0).await;
        shop.orders.start("repeated", 15).await.unwrap();
        assert!(active(&shop.orders, "early").await.is_in_doubt);
        resume(sim).await;

        sleep(SECOND).await;
        shop.orders.start("new", 15).await.unwrap();
        pass(sim, 2 * DAY).await;
        pass(sim, 2 * DAY).await;
        assert_eq!(world.count("release"), 1, "only the new order times out");
        assert!(active(&shop.gifts, "gift").await.is_in_doubt);

        let listed = shop.orders.waiting("", 10).await.unwrap();
        let ids: Vec<_> = listed.iter().map(|saga| saga.id.clone()).collect();
        assert_eq!(ids, ["early", "late", "long", "repeated", "unpaid"]);
        assert_eq!(stuck(sim, "orders").await, ids);
        for saga in listed {
            let shipment = ("ship", saga.idempotency_keys[1].clone());
            let is_shipped = world.provider.lock().effects.contains(&shipment);
            assert!(saga.is_in_doubt && is_shipped == (saga.id != "unpaid"));
        }

        for id in ["early", "long", "repeated"] {
            shop.orders.signal(id, PAID, ()).await.unwrap();
            assert_eq!(shop.orders.result(id).await.unwrap(), Ok(()));
        }
        assert_eq!(world.count("ship"), 4);

        let finished = shop.orders.force_finish("late", SagaOutcome::Completed);
        assert!(finished.await.unwrap());
        assert!(shop.orders.clear_doubt("unpaid").await.unwrap());
        let timed_out = Aborted::TimedOut("paid".to_owned());
        assert_eq!(shop.orders.result("unpaid").await.unwrap(), Err(timed_out));

        assert!(shop.gifts.cancel("gift").await.unwrap());
        sim.settle().await;
        assert_eq!(world.count("release"), 3);
        assert!(stuck(sim, "orders").await.is_empty());
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn saga_that_was_compensated_and_is_cancelled_in_the_pause_ignores_a_late_signal() {
    simulate(async |sim, world| {
        sim.node(0).await.orders.start("ann", 15).await.unwrap();
        sim.settle().await;
        let backup = sim.backup().await;
        pass(sim, 20 * MINUTE).await;
        assert_eq!(world.count("release"), 1);

        sim.restore(&backup).await;
        let shop = sim.node(0).await;
        assert!(shop.orders.cancel("ann").await.unwrap());
        _ = shop.orders.signal("ann", PAID, ()).await;
        resume(sim).await;

        assert_eq!(
            shop.orders.result("ann").await.unwrap(),
            Err(Aborted::Cancelled)
        );
        assert_eq!([world.count("ship"), world.count("release")], [0, 1]);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn forced_finish_neither_skips_a_restored_entity_nor_invents_a_result() {
    simulate(async |sim, world| {
        let ann = sim.node(0).await.accounts.get("ann");
        for id in ["repaid", "cancelled"] {
            ann.apply_for(id.into()).await.unwrap();
        }
        sleep(5 * SECOND).await;
        sim.restore(&sim.backup().await).await;
        resume(sim).await;

        let shop = sim.node(0).await;
        for (outcome, expected) in [
            (SagaOutcome::Completed, "collect"),
            (SagaOutcome::Compensated, "lend"),
        ] {
            let refused = shop.loans.force_finish("repaid", outcome).await;
            let is_refused =
                matches!(&refused, Err(SagaError::RestoredStep(step)) if step == expected);
            assert!(is_refused, "{refused:?}");
        }

        shop.loans.signal("repaid", PAID, ()).await.unwrap();
        assert!(shop.loans.cancel("cancelled").await.unwrap());
        sim.settle().await;
        let ann = shop.accounts.get("ann");
        assert_eq!(ann.balance().await.unwrap(), 0);

        // This one is not in doubt, so the operator answers for its effects.
        ann.apply_for("new".into()).await.unwrap();
        sleep(5 * SECOND).await;
        let finished = shop.loans.force_finish("new", SagaOutcome::Completed);
        assert!(finished.await.unwrap());
        sim.settle().await;

        let provider = world.provider.lock();
        let outcomes = Vec::from_iter(provider.effects.iter().map(|(_, outcome)| outcome));
        assert_eq!(outcomes.len(), 3, "{outcomes:?}");
        assert!(
            outcomes
                .iter()
                .any(|outcome| outcome.starts_with("Unknown(ResultLost"))
        );
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn start_during_the_pause_is_in_doubt_although_a_slow_clock_ends_the_pause() {
    simulate(async |sim, _| {
        sim.restore(&sim.backup().await).await;
        let shop = sim.node(0).await;
        shop.orders.start("ann", 15).await.unwrap();

        let behind = ClusterFault::ClockBehind(0, 10 * SECOND);
        sim.inject(behind.clone());
        resume(sim).await;
        sim.heal(&behind);

        pass(sim, 60 * MINUTE).await;
        assert!(active(&shop.orders, "ann").await.is_in_doubt);
        assert!(shop.orders.cancel("ann").await.unwrap());
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn cleared_doubt_is_stored_and_returns_with_the_next_restore() {
    simulate(async |sim, world| {
        let is_in_doubt = async || {
            let orders = &sim.node(0).await.orders;
            let listed = orders.waiting("", 1).await.unwrap();
            assert_eq!(listed, [active(orders, "a").await]);
            listed[0].is_in_doubt
        };

        sim.node(0).await.orders.start("a", 60).await.unwrap();
        sim.settle().await;
        assert!(!is_in_doubt().await);

        for _ in 0..2 {
            sim.restore(&sim.backup().await).await;
            assert!(is_in_doubt().await);
            assert!(sim.node(0).await.orders.clear_doubt("a").await.unwrap());
            resume(sim).await;
            assert!(!is_in_doubt().await);
        }

        pass(sim, 30 * MINUTE).await;
        assert_eq!(world.count("release"), 0);
        pass(sim, 30 * MINUTE).await;
        assert_eq!(world.count("release"), 1);
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn only_a_confirmed_refusal_of_another_service_undoes_a_saga_in_doubt() {
    // Without an error, the account refuses, because the restore has lost the deposit.
    for (booking_error, is_held) in [
        (Some(StepError::unknown("down")), true),
        (Some(StepError::refused("unauthorized")), true),
        (Some(StepError::confirmed_refusal("sold out")), false),
        (None, true),
    ] {
        simulate(async |sim, world| {
            let shop = sim.node(0).await;
            shop.trips.start("a", 30).await.unwrap();
            sleep(SECOND).await;
            let backup = sim.backup().await;
            shop.accounts.get("ann").deposit(30).await.unwrap();
            pass(sim, 2 * DAY / 3).await;

            sim.restore(&backup).await;
            world.provider.lock().booking_error = booking_error.clone();
            pass(sim, DAY).await;
            resume(sim).await;
            sleep(20 * SECOND).await;
            assert_eq!(world.count("release"), usize::from(!is_held));

            let trips = &sim.node(0).await.trips;
            if is_held {
                assert!(trips.resume("a").await.unwrap());
                sleep(SECOND).await;
                assert_eq!(active(trips, "a").await.failing.len(), 1);
                assert_eq!(stuck(sim, "trips").await, ["a"]);
                assert!(trips.cancel("a").await.unwrap());
            }
            assert!(trips.result("a").await.unwrap().is_err());
        });
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn choreography_in_doubt_compensates_only_after_its_task_is_cancelled() {
    simulate(async |sim, world| {
        sim.node(0).await;
        sim.restore(&sim.backup().await).await;
        world.fail_bookings(StepError::refused("unauthorized"));

        let runtime = sim.cluster(0).await.entity_runtime().await.unwrap();
        let fail_for_long = async || {
            for _ in 0..12 {
                pass(sim, 5 * MINUTE).await;
            }
        };
        let tours = &sim.node(0).await.tours;
        let paused = timeout(10 * SECOND, tours.run("a", 1)).await;
        assert!(paused.is_err());

        resume(sim).await;
        fail_for_long().await;
        assert_eq!(world.count("release"), 0);

        let tasks = runtime.failing_tasks(1).await.unwrap();
        assert!(runtime.cancel_task(&tasks[0].id).await.unwrap());
        fail_for_long().await;
        assert_eq!(world.count("release"), 1);
        assert_eq!(tours.run("a", 1).await.unwrap(), SagaOutcome::Compensated);
    });
}
