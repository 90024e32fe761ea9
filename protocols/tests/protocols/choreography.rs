//! Choreographed sagas, including under service crashes and network faults.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{self, TestCluster, for_seeds, run_cluster};
use greenroom_protocols::journal::{Journal, JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::membership::Membership;
use greenroom_protocols::saga::{
    Choreography, SagaDefinition, SagaError, SagaOutcome, StepContext, StepError,
};
use tokio::time::{Instant, sleep, timeout};

const NODES: [&str; 3] = ["hotel", "flight", "bank"];

/// Keyspace in which each service records its status per trip: 1 if booked, 0 if cancelled.
const TRIPS_KEYSPACE: u8 = 16;

async fn book(ctx: StepContext<u64>) -> Result<(), StepError> {
    sleep(Duration::from_millis(5)).await;
    if ctx.idempotency_key().step == "flight" && ctx.input().is_multiple_of(5) {
        return Err(StepError::Refused("no seat available".to_owned()));
    }
    ctx.persist_with_step(TRIPS_KEYSPACE, *ctx.input(), vec![1]);
    Ok(())
}

async fn cancel(ctx: StepContext<u64>) -> Result<(), StepError> {
    ctx.persist_with_step(TRIPS_KEYSPACE, *ctx.input(), vec![0]);
    Ok(())
}

fn trip_definition() -> SagaDefinition<u64> {
    let builder = SagaDefinition::builder("trip")
        .compensatable("hotel", [], book, cancel)
        .compensatable("flight", [], book, cancel)
        .retriable("bank", ["hotel", "flight"], book);
    builder.build().expect("the definition is valid")
}

type Services = Rc<RefCell<BTreeMap<&'static str, (Choreography<u64>, Journal)>>>;

async fn start_services(cluster: &TestCluster) -> Services {
    let services = Services::default();
    for name in NODES {
        let (services, disk) = (Rc::clone(&services), MemoryDisk::default());
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("the node starts");
            let membership = Membership::builder(&node)
                .advertise_address(name)
                .seeds(NODES);
            membership.start(&system).await.expect("membership starts");
            let store =
                JournalStore::open(&system, "journals", MemoryStorage::with_disk(&disk)).await;
            let journal = store.expect("the store opens").journal(1);
            let trips =
                Choreography::open(&system, trip_definition(), [name], journal.clone()).await;
            let trips = trips.expect("the definition is unchanged");
            trips.share(&node).await.expect("discovery is enabled");
            services.borrow_mut().insert(name, (trips, journal));
        };
        cluster.start(name, start).await;
    }
    services
}

#[test]
fn trips_are_booked_atomically_under_random_faults() {
    let (booked_count, cancelled_count) = (Cell::new(0), Cell::new(0));
    for_seeds(0..8, |seed| {
        run_cluster(seed, async |cluster| {
            let services = start_services(cluster).await;
            let (start_time, last_trip) = (Instant::now(), Cell::new(0));
            let client = async |name| {
                while start_time.elapsed() < Duration::from_secs(60) {
                    sleep(Duration::from_millis(500)).await;
                    last_trip.set(last_trip.get() + 1);
                    let (trips, _) = services.borrow()[name].clone();
                    // The result is ignored: the node may crash before it notifies the other
                    // services.
                    let _ = trips
                        .run(format!("trip {}", last_trip.get()), last_trip.get())
                        .await;
                }
            };
            let clients = join_all(NODES.map(client));
            join(
                cluster.inject_random_faults(Duration::from_secs(60), &NODES),
                clients,
            )
            .await;
            for name in NODES {
                let (trips, _) = services.borrow()[name].clone();
                while !trips
                    .in_flight()
                    .await
                    .expect("the service is running")
                    .is_empty()
                {
                    sleep(Duration::from_secs(1)).await;
                }
            }
            let mut booked: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
            for name in NODES {
                let (_, journal) = services.borrow()[name].clone();
                for (trip, record) in journal
                    .read_all(TRIPS_KEYSPACE)
                    .await
                    .expect("the read succeeds")
                {
                    booked.entry(trip).or_default().extend(record);
                }
            }
            for (trip, statuses) in booked {
                let is_booked = statuses.iter().sum::<u8>() == 3;
                assert!(
                    is_booked || statuses.iter().sum::<u8>() == 0,
                    "{trip}: {statuses:?}"
                );
                assert_eq!(is_booked, !trip.is_multiple_of(5), "{trip}");
                let count = if is_booked {
                    &booked_count
                } else {
                    &cancelled_count
                };
                count.set(count.get() + 1);
            }
        });
    });
    let (booked_count, cancelled_count) = (booked_count.get(), cancelled_count.get());
    assert!(
        booked_count > 150 && cancelled_count > 30,
        "too few outcomes: {booked_count} booked, {cancelled_count} cancelled"
    );
}

#[test]
fn all_services_see_the_same_outcome_and_in_flight_status() {
    run_cluster(1, async |cluster| {
        let services = start_services(cluster).await;
        let trips = |name| services.borrow()[name].0.clone();
        let runs = NODES.map(async |name| trips(name).run("one", 1).await.ok());
        assert_eq!(join_all(runs).await, [Some(SagaOutcome::Completed); 3]);
        cluster.kill("flight");
        let run = trips("hotel");
        let run = tokio::spawn(async move { run.run("two", 2).await.ok() });
        sleep(Duration::from_secs(5)).await;
        let in_flight = trips("bank")
            .in_flight()
            .await
            .expect("the service is running");
        let [status] = &in_flight[..] else {
            panic!("{in_flight:?}")
        };
        assert_eq!(
            (&*status.id, &status.completed[..]),
            ("two", &["hotel".to_owned()][..])
        );
        assert_eq!(status.pending, ["flight", "bank"]);
        cluster.restart("flight").await;
        assert_eq!(run.await.ok().flatten(), Some(SagaOutcome::Completed));
        let system = System::new("other");
        let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
        let journal = store.expect("the store opens").journal(1);
        let unknown = Choreography::open(&system, trip_definition(), ["car"], journal).await;
        assert!(
            matches!(unknown, Err(SagaError::UnknownStep { .. })),
            "{unknown:?}"
        );
    });
}

#[test]
fn service_rejects_changed_definition_while_sagas_are_in_flight() {
    testkit::run(1, async |system| {
        let disk = MemoryDisk::default();
        let store = JournalStore::open(&system, "journals", MemoryStorage::with_disk(&disk)).await;
        let journal = store.expect("the store opens").journal(1);
        // No service executes the other steps, so the saga stays in flight.
        let trips =
            Choreography::open(&system, trip_definition(), ["hotel"], journal.clone()).await;
        let trips = trips.expect("the service opens");
        let run = timeout(Duration::from_secs(1), trips.run("one", 1)).await;
        assert!(run.is_err(), "{run:?}");
        let changed_definition =
            SagaDefinition::builder("trip").compensatable("hotel", [], book, cancel);
        let changed_definition = changed_definition.build().expect("the definition is valid");
        let system = System::new("next");
        let store = JournalStore::open(&system, "journals", MemoryStorage::with_disk(&disk)).await;
        let journal = store.expect("the store opens").journal(1);
        let changed = Choreography::open(&system, changed_definition, ["hotel"], journal).await;
        assert!(
            matches!(changed, Err(SagaError::DefinitionChanged { .. })),
            "{changed:?}"
        );
    });
}
