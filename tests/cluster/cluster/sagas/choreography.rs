//! A choreography whose services are nodes of a cluster.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use futures::FutureExt;
use futures::future::join_all;
use greenroom::System;
use greenroom::cluster::Cluster;
use greenroom::saga::{
    IdempotencyTable, SagaDefinition, SagaError, SagaOutcome, StepContext, StepError,
};
use greenroom::testkit::{ExternalService, Simulation};
use greenroom::unstable::backup::transfer::{Export, verify};
use greenroom::unstable::cluster::ClusterBuilderExt;
use greenroom::unstable::journal::{MemoryDisk, MemoryStorage};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::shop::{Deployment, VOTERS, assert_contains, start_in, stop};

/// The last name is not valid for an entity type.
const STEPS: [&str; 3] = [
    "hotel",
    "flight",
    "car / with a seat for a child, and snow chains",
];

#[derive(Debug, Default)]
struct Agency {
    table: IdempotencyTable<()>,
    /// Bookings minus cancellations, by trip and step.
    booked: BTreeMap<(usize, usize), i32>,
}

/// The first two steps run in parallel. The step with the index `trip % 5` is refused.
/// If that is the first one, the second one takes effect but never gets its answer.
fn trip(agency: &ExternalService<Agency>) -> SagaDefinition<usize> {
    let handler = |step: usize, change: i32| {
        let agency = agency.clone();
        move |ctx: StepContext<usize>| {
            let agency = agency.clone();
            let trip = *ctx.input();
            let key = ctx.idempotency_key().clone();
            let request = move |Agency { table, booked }: &mut Agency| {
                let apply = async {
                    if trip % 5 == step {
                        return Err("sold out".to_owned());
                    }
                    *booked.entry((trip, step)).or_default() += change;
                    Ok(())
                };

                let result = match change {
                    1 => table.execute_once(&key, apply).now_or_never(),
                    _ => table.compensate(&key, |_| apply).now_or_never(),
                };
                result.expect("the agency does not wait")
            };

            async move {
                agency.call(request).await.map_err(StepError::unknown)??;
                match (trip % 5, step, change) {
                    (0, 1, 1) => Err(StepError::unknown("no answer")),
                    _ => Ok(()),
                }
            }
        }
    };

    SagaDefinition::builder("trip")
        .compensatable(STEPS[0], [], handler(0, 1), handler(0, -1))
        .compensatable(STEPS[1], [], handler(1, 1), handler(1, -1))
        .compensatable(
            STEPS[2],
            [STEPS[0], STEPS[1]],
            handler(2, 1),
            handler(2, -1),
        )
        .build()
        .expect("a valid saga")
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn trips_are_booked_atomically_under_random_faults() {
    let agency = ExternalService::new("agency");
    let client = agency.clone();
    let setup = move |cluster: Cluster| {
        let definition = trip(&client);
        // Each step has two nodes.
        let number = cluster.node().name().bytes().last().unwrap_or_default();
        let steps = [0, 1].map(|offset| STEPS[(usize::from(number) + offset) % 3]);
        async move { cluster.choreography("trips", definition, &steps).await }
    };

    let simulation = Simulation::new(3, setup).service(&agency);
    simulation.run(0..1, async |sim| {
        let trips = join_all((0..20).map(async |trip| {
            sleep(Duration::from_millis(200) * trip as u32).await;
            sim.retry(async |sagas| sagas.run(trip.to_string(), trip).await)
                .await
        }));
        let faults = sim.inject_random_faults(Duration::from_secs(5));
        let ((), outcomes) = tokio::join!(biased; faults, trips);
        sim.settle().await;

        for (trip, outcome) in outcomes.into_iter().enumerate() {
            let completes = trip % 5 >= STEPS.len();
            assert_eq!(outcome == SagaOutcome::Completed, completes, "trip {trip}");
            let booked = |step| agency.inspect(|state| state.booked.get(&(trip, step)).copied());
            let booked = [0, 1, 2].map(|step| booked(step).unwrap_or_default());
            assert_eq!(booked, [i32::from(completes); 3], "trip {trip}");
        }
    });
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn each_node_runs_its_steps_and_an_id_is_kept_for_its_retention() {
    let mut deployment = Deployment::default();
    let mut start = |name| start_in(deployment.system(), deployment.builder(name));
    let nodes = join_all(VOTERS.map(&mut start)).await;
    let (sender, mut paths) = mpsc::channel(8);

    // Each step appends the name of its node to the result of the one before.
    let serve = async |cluster: &Cluster, own| {
        let step = |previous| {
            let node = cluster.node().name().to_owned();
            let sender = sender.clone();
            move |ctx: StepContext<String>| {
                let path = ctx.output_of(previous).unwrap();
                let path = format!("{} {node}", path.as_ref().unwrap_or_else(|| ctx.input()));
                if previous == "pay" {
                    sender.try_send(path.clone()).unwrap();
                }
                async { Ok(path) }
            }
        };

        let config = greenroom::saga::SagaConfig::default().retention(Duration::from_secs(60));
        let order = SagaDefinition::builder("order")
            .config(config)
            .retriable("reserve", [], step(""))
            .retriable("pay", ["reserve"], step("reserve"))
            .retriable("ship", ["pay"], step("pay"));
        let steps = [own];
        cluster
            .choreography("orders", order.build().unwrap(), &steps)
            .await
    };

    let unknown = serve(&nodes[0], "wrap").await.unwrap_err();
    assert_contains(&format!("{unknown:?}"), &["wrap"]);

    let orders = serve(&nodes[0], "reserve").await.unwrap();
    serve(&nodes[1], "pay").await.unwrap();
    serve(&nodes[2], "ship").await.unwrap();

    let run = |input: &str| orders.run("1", input.to_owned());

    stop(&nodes[2]).await;
    let waiting = timeout(Duration::from_secs(5), run("book")).await;
    waiting.expect_err("the last service is down");
    serve(&start("n3").await, "ship").await.unwrap();

    for _repeat in 0..2 {
        assert_eq!(run("book").await.unwrap(), SagaOutcome::Completed);
    }

    assert!(matches!(
        run(&"x".repeat(400_000)).await,
        Err(SagaError::Input(_))
    ));

    sleep(Duration::from_secs(55)).await;
    assert!(matches!(run("pen").await, Err(SagaError::DuplicateId)));

    sleep(Duration::from_secs(10)).await;
    assert_eq!(run("pen").await.unwrap(), SagaOutcome::Completed);

    let paths: Vec<_> = std::iter::from_fn(|| paths.try_recv().ok()).collect();
    assert_eq!(paths, ["book n1 n2 n3", "pen n1 n2 n3"]);

    let nap = SagaDefinition::builder("nap")
        .retriable("lie down", [], async |_: StepContext<()>| Ok(()))
        .sleep("sleep", ["lie down"], Duration::from_secs(1));
    let refused = nodes[0].choreography("naps", nap.build().unwrap(), &["sleep"]);
    assert_contains(&format!("{:?}", refused.await.unwrap_err()), &["sleep"]);
}

/// Returns the number of stored records, over 400 days after `count` sagas have finished.
async fn records_after(count: usize) -> u64 {
    // Five days pass in a second, once the sagas have had ten seconds.
    let origin = Instant::now();
    let late = move || origin.elapsed().saturating_sub(Duration::from_secs(10));
    let clock =
        move || UNIX_EPOCH + Duration::from_secs(1 << 30) + origin.elapsed() + late() * 432_000;
    let system = System::builder("agency").wall_clock(clock).build();

    let disk = MemoryDisk::default();
    let builder = Cluster::builder().toml("sharding.shard_count = 1");
    let builder = builder.storage(MemoryStorage::with_disk(&disk), MemoryStorage::default());
    let cluster = start_in(system, builder).await;

    let trip = SagaDefinition::<()>::builder("trip")
        .retriable("there", [], async |_| Ok(()))
        .retriable("back", ["there"], async |_| Ok(()));
    let trips = cluster.choreography(
        "trips",
        trip.build().expect("the steps are valid"),
        &["there", "back"],
    );
    let trips = trips.await.expect("it starts");
    for outcome in join_all((0..count).map(|id| trips.run(id.to_string(), ()))).await {
        assert_eq!(
            outcome.expect("there are no faults"),
            SagaOutcome::Completed
        );
    }

    sleep(Duration::from_secs(120)).await;
    stop(&cluster).await;

    let export = Export {
        entity_log: "greenroom.events",
        omitted: vec!["greenroom.shards", "greenroom.location"],
        scratch: std::env::temp_dir(),
        ..Export::default()
    };
    let mut file = Vec::new();
    let source = MemoryStorage::with_disk(&disk);
    export
        .run(&mut [source], &mut file, &|_| {})
        .expect("export");

    let types = verify(&mut &file[..], &|_| {})
        .expect("verify the export")
        .types;
    types.values().map(|exported| exported.records).sum()
}

#[tokio::test(start_paused = true)]
async fn finished_sagas_leave_no_records() {
    // A fixed number of entities count the runs, and the first sagas use all of them.
    assert_eq!(records_after(150).await, records_after(100).await);
}
