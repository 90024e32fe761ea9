//! Work that other callers depend on continues after the caller's deadline.

use std::time::Duration;

use futures::future::try_join_all;
use greenroom::testkit::ClusterFault::SlowDisk;
use greenroom_cluster::Cluster;
use greenroom_durable::saga::{SagaDefinition, SagaError, StepError};
use greenroom_protocols::journal::{JournalExt, JournalStore, MemoryStorage, WriteBatch};
use greenroom_protocols::lock::LockError;
use greenroom_protocols::replicated_log::{KeyValue, ProposeError};
use greenroom_resilience::Deadline;
use tokio::time::{Instant, sleep, timeout};

use crate::shop::{
    CounterCalls as _, Deployment, VOTERS, add, counters, simulation, wait_until_ready,
};

const SECOND: Duration = Duration::from_secs(1);

async fn nodes() -> Vec<Cluster> {
    let nodes = Deployment::default().start_all(&VOTERS).await;
    wait_until_ready(&nodes).await;
    nodes
}

#[tokio::test(start_paused = true)]
async fn storage_and_components_work_after_the_deadline() {
    let nodes = nodes().await;
    let node = &nodes[0];
    let work = async {
        let journals = JournalStore::open(node.system(), "disk", MemoryStorage::default());
        let journals = journals.await.unwrap();
        let journal = journals.journal("notes").claim("a test").await.unwrap();
        let mut batch = WriteBatch::default();
        batch.put(0, 1, vec![7]);
        journal.write(batch).await.unwrap();
        assert_eq!(journal.read_all(0).await, Ok(vec![(1, vec![7])]));

        let logs = try_join_all(nodes.iter().map(|node| node.log::<KeyValue>("kv")));
        let log = timeout(60 * SECOND, logs).await.unwrap().unwrap().remove(0);
        let counters = counters(node).await;

        // The caller's own requests do expire, and say so.
        assert_eq!(log.read(|_| ()).await, Err(ProposeError::DeadlineExceeded));
        let error = counters.get("ann").add(1).await.unwrap_err();
        assert!(error.to_string().contains("deadline"), "{error}");

        let order = SagaDefinition::<u32>::builder("order");
        let order = order.retriable("pay", [], async |_| Ok::<_, StepError>(()));
        let orders = node.sagas("orders", order.build().unwrap());
        let outcome = orders.await.unwrap().run("order-1", 1).await;
        assert!(
            matches!(
                outcome,
                Err(SagaError::Unavailable(_) | SagaError::Overloaded { .. })
            ),
            "{outcome:?}"
        );

        counters
    };

    let counters = Deadline::after(Duration::ZERO).scope(work).await;
    assert_eq!(add(&counters, "ann", 3).await, 3);
}

#[test]
fn commit_is_written_after_the_deadline_of_its_command() {
    simulation(1, async |node: Cluster| counters(&node).await).run(0..1, async |sim| {
        let counters = sim.node(0).await;
        add(&counters, "ann", 1).await;
        sim.inject(SlowDisk(0, SECOND / 5));

        let call = counters.get("ann").add(2);
        Deadline::after(SECOND / 20).scope(call).await.unwrap_err();
        assert_eq!(add(&counters, "ann", 4).await, 7);
    });
}

#[tokio::test(start_paused = true)]
async fn lock_is_renewed_and_released_after_the_deadline() {
    let nodes = nodes().await;
    let other = nodes[1].lock("report").await.unwrap();
    for (ttl, job) in [(60, 6), (10, 20)] {
        let lock = nodes[0].lock("report").await.unwrap();
        let deadline = Deadline::after(5 * SECOND);
        let run = lock.run(ttl * SECOND, async |_| {
            sleep(job * SECOND).await;
            Deadline::current()
        });
        assert_eq!(deadline.scope(run).await, Ok(Some(deadline)));

        let next = other.run(ttl * SECOND, async |_| ());
        assert_eq!(timeout(SECOND, next).await, Ok(Ok(())));
    }
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_lock_ends_at_the_deadline() {
    let nodes = nodes().await;
    let lock = nodes[0].lock("report").await.unwrap();
    let other = nodes[1].lock("report").await.unwrap();
    let wait = lock.run(600 * SECOND, async |_| {
        let deadline = Deadline::after(SECOND);
        let result = deadline.scope(other.run(600 * SECOND, async |_| ())).await;
        (result, Instant::now() - deadline.instant())
    });
    let (result, lateness) = wait.await.unwrap();
    assert_eq!(result, Err(LockError::DeadlineExceeded));
    assert!(lateness < SECOND / 100, "{lateness:?}");
}
