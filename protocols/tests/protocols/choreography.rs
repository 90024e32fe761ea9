//! Sagas that nobody leads, whose services die.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::System;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::{self, Cluster, for_seeds, run_cluster};
use greenroom_protocols::journal::{Disk, Journal, Journals, MemoryStorage};
use greenroom_protocols::membership::Membership;
use greenroom_protocols::saga::{Call, Choreography, End, Plan, SagaError, StepError};
use tokio::time::{Instant, sleep, timeout};

const NODES: [&str; 3] = ["hotel", "flight", "bank"];

/// On this shelf each service has what it does for which trip.
const TRIPS: u8 = 16;

async fn book(trip: Call<u64>) -> Result<(), StepError> {
    sleep(Duration::from_millis(5)).await;
    if trip.key().step == "flight" && trip.input().is_multiple_of(5) {
        return Err(StepError::Refused("there is no seat".to_owned()));
    }
    trip.keep(TRIPS, *trip.input(), vec![1]);
    Ok(())
}

async fn cancel(trip: Call<u64>) -> Result<(), StepError> {
    trip.keep(TRIPS, *trip.input(), vec![0]);
    Ok(())
}

fn trip() -> Plan<u64> {
    let trip = Plan::named("trip")
        .compensatable("hotel", [], book, cancel)
        .compensatable("flight", [], book, cancel)
        .retriable("bank", ["hotel", "flight"], book);
    trip.build().expect("it can be")
}

type Lives = Rc<RefCell<BTreeMap<&'static str, (Choreography<u64>, Journal)>>>;

async fn start(cluster: &Cluster) -> Lives {
    let lives = Lives::default();
    for name in NODES {
        let (lives, disk) = (Rc::clone(&lives), Disk::default());
        let start = async move |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("a node starts");
            let membership = Membership::of(&node).address(name).seeds(NODES);
            membership.start(&system).await.expect("it begins");
            let journals = Journals::open(&system, "journals", MemoryStorage::on(&disk)).await;
            let journal = journals.expect("it opens").journal(1);
            let trips = Choreography::join(&system, trip(), [name], journal.clone()).await;
            let trips = trips.expect("it is the same plan");
            trips.share(&node).await.expect("there is room");
            lives.borrow_mut().insert(name, (trips, journal));
        };
        cluster.start(name, start).await;
    }
    lives
}

#[test]
fn trips_are_booked_everywhere_or_nowhere_in_any_storm() {
    let (done, undone) = (Cell::new(0), Cell::new(0));
    for_seeds(0..8, |seed| {
        run_cluster(seed, async |cluster| {
            let lives = start(cluster).await;
            let (begun, last) = (Instant::now(), Cell::new(0));
            let client = async |name| {
                while begun.elapsed() < Duration::from_secs(60) {
                    sleep(Duration::from_millis(500)).await;
                    last.set(last.get() + 1);
                    let (trips, _) = lives.borrow()[name].clone();
                    // Its node may die before it has told anybody.
                    let _ = trips.run(format!("trip {}", last.get()), last.get()).await;
                }
            };
            let clients = join_all(NODES.map(client));
            join(cluster.storm(Duration::from_secs(60), &NODES), clients).await;
            for name in NODES {
                let (trips, _) = lives.borrow()[name].clone();
                while !trips.open().await.expect("it is there").is_empty() {
                    sleep(Duration::from_secs(1)).await;
                }
            }
            let mut booked: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
            for name in NODES {
                let (_, journal) = lives.borrow()[name].clone();
                for (trip, record) in journal.read_all(TRIPS).await.expect("it can be read") {
                    booked.entry(trip).or_default().extend(record);
                }
            }
            for (trip, services) in booked {
                let is_booked = services.iter().sum::<u8>() == 3;
                assert!(
                    is_booked || services.iter().sum::<u8>() == 0,
                    "{trip}: {services:?}"
                );
                assert_eq!(is_booked, !trip.is_multiple_of(5), "{trip}");
                let count = if is_booked { &done } else { &undone };
                count.set(count.get() + 1);
            }
        });
    });
    let (done, undone) = (done.get(), undone.get());
    assert!(
        done > 150 && undone > 30,
        "{done} were booked, {undone} not"
    );
}

#[test]
fn a_saga_has_the_same_end_wherever_it_was_begun_and_can_be_seen() {
    run_cluster(1, async |cluster| {
        let lives = start(cluster).await;
        let trips = |name| lives.borrow()[name].0.clone();
        let runs = NODES.map(async |name| trips(name).run("one", 1).await.ok());
        assert_eq!(join_all(runs).await, [Some(End::Completed); 3]);
        cluster.kill("flight");
        let run = trips("hotel");
        let run = tokio::spawn(async move { run.run("two", 2).await.ok() });
        sleep(Duration::from_secs(5)).await;
        let open = trips("bank").open().await.expect("it is there");
        let [standing] = &open[..] else {
            panic!("{open:?}")
        };
        assert_eq!(
            (&*standing.id, &standing.done[..]),
            ("two", &["hotel".to_owned()][..])
        );
        assert_eq!(standing.open, ["flight", "bank"]);
        cluster.restart("flight").await;
        assert_eq!(run.await.ok().flatten(), Some(End::Completed));
        let system = System::new("other");
        let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
        let journal = journals.expect("it opens").journal(1);
        let unknown = Choreography::join(&system, trip(), ["car"], journal).await;
        assert!(
            matches!(unknown, Err(SagaError::Unknown { .. })),
            "{unknown:?}"
        );
    });
}

#[test]
fn a_service_goes_on_with_no_other_plan_than_its_sagas_have() {
    testkit::run(1, async |system| {
        let disk = Disk::default();
        let journals = Journals::open(&system, "journals", MemoryStorage::on(&disk)).await;
        let journal = journals.expect("it opens").journal(1);
        // Nobody does the other steps, so it stays open.
        let trips = Choreography::join(&system, trip(), ["hotel"], journal.clone()).await;
        let trips = trips.expect("it is new");
        let run = timeout(Duration::from_secs(1), trips.run("one", 1)).await;
        assert!(run.is_err(), "{run:?}");
        let other = Plan::named("trip").compensatable("hotel", [], book, cancel);
        let other = other.build().expect("it can be");
        let system = System::new("next");
        let journals = Journals::open(&system, "journals", MemoryStorage::on(&disk)).await;
        let journal = journals.expect("it opens").journal(1);
        let changed = Choreography::join(&system, other, ["hotel"], journal).await;
        assert!(
            matches!(changed, Err(SagaError::Changed { .. })),
            "{changed:?}"
        );
    });
}
