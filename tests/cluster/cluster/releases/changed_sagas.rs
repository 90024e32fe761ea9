//! Changed steps are reported at the start, and their suspended sagas lose nothing.

use std::sync::Arc;

use futures::future::join;
use greenroom::prelude::*;
use greenroom::saga::{
    Aborted, SagaConfig, SagaDefinition, SagaError, SagaOutcome, SagaSignal, Sagas, StepContext,
    StepError,
};
use greenroom::unstable::cluster::ClusterExt;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::rollout::{HOUR, SECOND, Sim, assert_stranded, begin, simulation};

const PAID: SagaSignal<u32> = SagaSignal::new("paid");
const PAYMENT: SagaSignal<u32> = SagaSignal::new("payment").stored_as("paid");

const FIRST: &str = "reserve paid pack ship";
const ADDED: &str = "reserve paid pack ship email";
const MARKED: &str = "hold=reserve payment pack send=ship";

/// The ID of the saga and the step in the idempotency key, for each compensation.
type Undone = Arc<Mutex<Vec<String>>>;

/// Returns a chain of `steps`, of which the first can be compensated. `new=old` is a rename.
fn order(steps: &'static str, undone: &Undone) -> SagaDefinition<(), u32> {
    let config = SagaConfig::default().max_running(1);
    let mut steps = steps
        .split(' ')
        .map(|step| step.split_once('=').unwrap_or((step, step)));
    let (first, stored) = steps.next().expect("it has steps");
    let undone = Arc::clone(undone);
    let undo = move |ctx: StepContext<()>| {
        assert_eq!(ctx.output_of(first), Ok(Some(100)));
        undone
            .lock()
            .push(format!("{} {}", ctx.id(), ctx.idempotency_key().step));
        async { Ok(()) }
    };

    let order = SagaDefinition::builder("order").config(config);
    let mut order = order
        .compensatable(first, [], async |_| Ok(100), undo)
        .stored_as(stored);
    let mut previous = first;

    for (name, stored) in steps {
        let pass_on =
            move |ctx: StepContext<()>| async move { Ok(ctx.output_of(previous)?.unwrap_or(0)) };
        order = match name {
            "paid" => order.wait_for(PAID, [previous], HOUR),
            "payment" => order.wait_for(PAYMENT, [previous], HOUR),
            _ => order.retriable(name, [previous], pass_on).stored_as(stored),
        };
        previous = name;
    }

    order.build().expect("the steps are valid")
}

/// Returns a setup with these versions of the order, the current one first.
fn release(
    versions: &[&'static str],
    undone: &Undone,
) -> impl AsyncFn(Cluster) -> ActorResult + use<> {
    let versions = versions.to_vec();
    let undone = Arc::clone(undone);
    async move |cluster| {
        let versions = versions.iter().map(|version| order(version, &undone));
        let order = versions.reduce(SagaDefinition::with_previous_version);
        cluster
            .sagas("orders", order.expect("there is a version"))
            .await?;

        Ok(())
    }
}

async fn orders(sim: &Sim) -> Sagas<(), u32> {
    let orders = sim.cluster(0).await.saga_client("orders").await;
    orders.expect("the store is open")
}

async fn start(sim: &Sim, ids: impl IntoIterator<Item = impl ToString>) {
    for id in ids {
        let started = orders(sim).await.start(id.to_string(), ()).await;
        started.expect("it is admitted");
        sleep(SECOND / 10).await;
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn each_change_of_the_steps_is_reported_and_works_with_the_previous_version() {
    let undone = &Undone::default();
    simulation(1, release(&[FIRST], undone)).run(0..1, async |sim| {
        for changed in [
            ADDED,
            "reserve paid ship",
            "reserve paid ship pack",
            "hold paid pack ship",
        ] {
            start(sim, [changed]).await;
            begin(sim, release(&[changed], undone));

            let expected = [
                "1 unfinished saga of \"orders\"",
                "order(reserve, paid, pack, ship)",
                "with_previous_version",
            ];
            assert_stranded(&sim.cluster(0).await, &expected).await;

            let is_suspended = async || {
                orders(sim).await.waiting("", 9).await.unwrap()[0]
                    .suspended
                    .is_some()
            };
            assert!(is_suspended().await);

            sim.rolling_restart(release(&[changed, FIRST], undone))
                .await;
            assert!(!is_suspended().await);

            orders(sim).await.signal(changed, PAID, 7).await.unwrap();
            assert_eq!(orders(sim).await.result(changed).await.unwrap(), Ok(7));

            sim.rolling_restart(release(&[FIRST], undone)).await;
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn signal_for_a_suspended_saga_beats_its_timeout_after_a_late_rollback() {
    let undone = &Undone::default();
    simulation(1, release(&[FIRST], undone)).run(0..1, async |sim| {
        // More than the 32 that can be suspended in memory.
        start(sim, 0..=40).await;
        begin(sim, release(&[ADDED], undone));

        let pay =
            async |id: u32, value| orders(sim).await.signal(id.to_string(), PAID, value).await;
        for id in (0..40).chain([0]) {
            pay(id, id).await.unwrap();
        }

        assert!(matches!(pay(0, 1).await, Err(SagaError::SignalConflict)));
        let mistyped = orders(sim)
            .await
            .signal("40", SagaSignal::new("paid"), ())
            .await;
        assert!(matches!(mistyped, Err(SagaError::Input(_))));

        sim.inject_random_faults(5 * SECOND).await;
        sim.fast_forward(2 * HOUR).await;
        sleep(10 * SECOND).await;
        assert!(matches!(pay(40, 1).await, Err(SagaError::SignalTimedOut)));

        sim.rolling_restart(release(&[FIRST], undone)).await;
        for id in 0..=40 {
            let expected = if id < 40 {
                Ok(id)
            } else {
                Err(Aborted::TimedOut("paid".to_owned()))
            };
            assert_eq!(
                orders(sim).await.result(id.to_string()).await.unwrap(),
                expected
            );
        }
    });
}

#[test]
fn node_becomes_ready_once_its_suspended_sagas_are_cancelled_or_finished() {
    let undone = &Undone::default();
    simulation(1, release(&[FIRST], undone)).run(0..1, async |sim| {
        undone.lock().clear();
        start(sim, ["ann", "bob", "eve", "kim"]).await;

        // Without the compensation, the request is only kept.
        begin(sim, release(&["hold paid ship"], undone));
        assert!(orders(sim).await.cancel("ann").await.unwrap());

        let result = orders(sim).await.result("ann").await;
        assert!(matches!(result, Err(SagaError::Suspended { .. })));

        begin(sim, release(&[ADDED], undone));
        let orders = orders(sim).await;
        assert_eq!(orders.result("ann").await.unwrap(), Err(Aborted::Cancelled));
        assert!(orders.cancel("bob").await.unwrap());
        assert_eq!(orders.result("bob").await.unwrap(), Err(Aborted::Cancelled));

        orders.signal("eve", PAID, 1).await.unwrap();
        assert!(!orders.cancel("eve").await.unwrap());
        assert_stranded(&sim.cluster(0).await, &["2 unfinished sagas"]).await;

        for (id, outcome) in [
            ("eve", SagaOutcome::Completed),
            ("kim", SagaOutcome::Compensated),
        ] {
            assert!(orders.history(id).await.unwrap().is_some());
            assert!(orders.force_finish(id, outcome).await.unwrap());
            assert_eq!(orders.outcome(id).await.unwrap(), Some(outcome));
        }

        sim.settle().await;
        assert_eq!(*undone.lock(), ["ann reserve", "bob reserve"]);
        assert!(
            sim.cluster(0).await.inspect().await.sagas["orders"]
                .stuck
                .is_empty()
        );
    });
}

#[test]
fn marked_steps_keep_their_definition_and_keys_in_both_directions() {
    for (from, to, signal) in [(FIRST, MARKED, PAID), (MARKED, FIRST, PAYMENT)] {
        let undone = &Undone::default();
        simulation(1, release(&[from], undone)).run(0..1, async |sim| {
            start(sim, ["ann", "bob"]).await;
            join(
                sim.inject_random_faults(5 * SECOND),
                sim.rolling_restart(release(&[to], undone)),
            )
            .await;
            sim.settle().await;

            let orders = orders(sim).await;
            orders.signal("ann", signal, 7).await.unwrap();
            assert_eq!(orders.result("ann").await.unwrap(), Ok(7));
            assert!(orders.cancel("bob").await.unwrap());

            sim.settle().await;
            assert_eq!(undone.lock().pop().unwrap(), "bob reserve");
        });
    }
}

#[test]
fn changed_choreography_is_reported_unless_its_subsaga_is_only_renamed() {
    async fn setup(cluster: Cluster, name: &str, stored: &str, works: bool) -> ActorResult {
        let book = move |_| async move {
            works
                .then_some(())
                .ok_or_else(|| StepError::unknown("down"))
        };
        let hotel = SagaDefinition::<()>::builder("hotel").retriable("book", [], book);
        let trip = SagaDefinition::<()>::builder("trip").retriable("plan", [], book);
        let trip = trip
            .subsaga(name, ["plan"], hotel.build()?, |()| ())
            .stored_as(stored);

        let steps = ["plan", &format!("{name}/book")];
        let trips = cluster.choreography("trips", trip.build()?, &steps).await?;
        match works {
            true => assert_eq!(trips.run("ann", ()).await?, SagaOutcome::Completed),
            false => drop(timeout(5 * SECOND, trips.run("ann", ())).await),
        }

        Ok(())
    }

    simulation(1, async |_| Ok(())).run(0..1, async |sim| {
        sim.rolling_restart(async |cluster| setup(cluster, "stay", "stay", false).await)
            .await;
        begin(sim, async |cluster| {
            setup(cluster, "room", "room", false).await
        });

        let expected = [
            "1 unfinished saga",
            "definition trip(plan, stay/book)",
            "trips.stay-book",
        ];
        assert_stranded(&sim.cluster(0).await, &expected).await;

        sim.rolling_restart(async |cluster| setup(cluster, "room", "stay", true).await)
            .await;
    });
}
