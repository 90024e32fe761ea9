//! Backups and cluster IDs. The CLI's tests run the procedures with several processes.

use std::fs;
use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, ready};
use greenroom_cluster::Cluster;
use greenroom_cluster::backup::{self, Recovery, Store};
use greenroom_durable::saga::{
    IdempotencyKey, IdempotencyTable, ReceiverError, SagaDefinition, SagaOutcome, StepError,
};
use greenroom_protocols::journal::{JournalExt, WriteBatch};
use tempfile::TempDir;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::shop::{
    Deployment, VOTERS, add, assert_contains, counters, refusal, start, stop, wait_until_ready,
};

async fn take(node: &Cluster, store: Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    node.backup(store, &mut bytes).await.expect("a backup");
    bytes
}

async fn restore(bytes: &[u8], dir: &Path, id: u8) -> Result<Recovery, String> {
    let node = "new".parse().expect("a valid name");
    let result = backup::restore(Cursor::new(bytes.to_vec()), dir, &node, id).await;
    result.map_err(|error| error.to_string())
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn both_stores_are_restored_for_another_node_and_mistakes_are_refused() {
    let dir = TempDir::new().unwrap();
    let old = dir.path().join("old");
    let new = dir.path().join("new");
    let node = start(Cluster::builder().data_dir(&old)).await;
    add(&counters(&node).await, "a", 5).await;

    let mut batch = WriteBatch::default();
    batch.put(0, 0, vec![7]);
    node.journal("notes")
        .expect("the node has a name")
        .write(batch)
        .await
        .unwrap();

    let logs = take(&node, Store::Replicated).await;
    let local = take(&node, Store::Local).await;
    let running = backup::force_new_cluster(&old, 1).await.unwrap_err();
    assert_contains(&running.to_string(), &["stop its node first"]);

    stop(&node).await;

    let truncated = restore(&logs[..logs.len() - 1], &new, 1).await;
    assert_contains(&truncated.unwrap_err(), &["truncated"]);
    assert_contains(&restore(&logs, &new, 0).await.unwrap_err(), &["too low"]);
    assert_eq!(fs::read_dir(&new).unwrap().count(), 0);

    let empty = backup::force_new_cluster(&new, 1).await.unwrap_err();
    assert_contains(&empty.to_string(), &["does not exist"]);
    assert!(!restore(&logs, &new, 1).await.unwrap().logs.is_empty());
    assert!(restore(&local, &new, 1).await.unwrap().logs.is_empty());
    assert_contains(
        &restore(&logs, &new, 2).await.unwrap_err(),
        &["already exists"],
    );

    let builder = || Cluster::builder().data_dir(&new).node_name("new");
    assert_contains(
        &refusal(builder()).await,
        &["`cluster.id`: is 0", "with ID 1"],
    );

    let misnamed = refusal(builder().cluster_id(1).node_name("local")).await;
    assert_contains(&misnamed, &["belongs to node new"]);

    let resharded = refusal(builder().cluster_id(1).toml("sharding.shard_count = 8")).await;
    assert_contains(&resharded, &["set it back to 256"]);

    let node = start(builder().toml("cluster.id = 1")).await;
    assert_eq!(add(&counters(&node).await, "a", 1).await, 6);
    assert_eq!(
        node.journal("notes")
            .expect("the node has a name")
            .read_all(0)
            .await
            .unwrap(),
        [(0, vec![7])]
    );

    stop(&node).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn node_with_another_cluster_id_is_kept_out() {
    let mut deployment = Deployment::default();
    let nodes = deployment.start_all(&VOTERS).await;
    let other = start(deployment.builder("n4").cluster_id(1)).await;
    wait_until_ready(&nodes).await;
    sleep(Duration::from_secs(15)).await;
    assert_eq!(nodes[0].membership().members().await.unwrap().len(), 3);

    let refused = other.node().connect("n1:7000").await.unwrap_err();
    assert_contains(&refused.to_string(), &["greenroom with cluster.id 1"]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn empty_nodes_do_not_form_a_recovered_cluster() {
    let mut deployment = Deployment::default();
    let nodes = join_all(VOTERS.map(|name| start(deployment.builder(name).cluster_id(1)))).await;
    sleep(Duration::from_secs(15)).await;

    let reasons = nodes[0].readiness().await.unwrap_err().to_string();
    assert_contains(&reasons, &["greenroom.shards"]);

    let refused = nodes[0].backup(Store::Replicated, Vec::new()).await;
    assert_contains(&refused.unwrap_err().to_string(), &["still starting"]);
}

#[tokio::test]
async fn restored_executor_does_not_reopen_a_finished_saga() {
    let key = |saga, epoch, watermark, open: &[u64]| IdempotencyKey {
        executor: "orders".to_owned(),
        saga,
        step: "pay".to_owned(),
        epoch,
        watermark,
        run: saga,
        completed_earlier: false,
        open_below_watermark: open.iter().map(|run| (*run, run + 1)).collect(),
        cause: None,
    };

    let mut table = IdempotencyTable::default();
    let mut pay = async |key| table.execute_once(&key, ready(Ok(()))).await;

    // The backup has sagas 0 and 1 in flight. Saga 0 finishes afterwards.
    pay(key(0, 0, 2, &[0, 1])).await.unwrap();
    pay(key(2, 0, 3, &[1, 2])).await.unwrap();
    pay(key(1, 9, 100, &[0, 1])).await.unwrap();
    assert_eq!(
        pay(key(0, 9, 100, &[0, 1])).await,
        Err(ReceiverError::Stale)
    );
}

#[tokio::test(start_paused = true)]
async fn stale_saga_is_finished_by_the_operator() {
    let node = Deployment::default()
        .builder("n1")
        .voters([("n1", "n1:7000")]);
    let node = start(node).await;
    let attempted = Arc::new(Notify::new());
    let notify = Arc::clone(&attempted);
    let order = SagaDefinition::<u32>::builder("order").retriable("ship", [], move |_| {
        notify.notify_one();
        ready(Err::<(), StepError>(ReceiverError::Stale.into()))
    });

    let orders = node.sagas("orders", order.build().unwrap()).await.unwrap();
    let finish = async {
        attempted.notified().await;
        orders
            .force_finish("a", SagaOutcome::Completed)
            .await
            .unwrap()
    };

    let (outcome, was_running) = tokio::join!(orders.run("a", 1), finish);
    assert!(was_running);
    assert_eq!(outcome.unwrap(), Ok(()));
    assert_eq!(orders.run("a", 1).await.unwrap(), Ok(()));
    assert!(
        !orders
            .force_finish("a", SagaOutcome::Compensated)
            .await
            .unwrap()
    );
}
