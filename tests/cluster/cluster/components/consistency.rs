//! Tests of `Cluster::consistent_log`.

use std::io::Cursor;

use futures::future::join_all;
use greenroom_cluster::backup::{self, Store};
use greenroom_cluster::{Cluster, ClusterExt};
use greenroom_protocols::consistency::{
    Consistency, ConsistencyError, ConsistentLog, SessionToken,
};
use greenroom_protocols::replicated_log::{KeyValue, KvCommand};
use tempfile::TempDir;

use crate::shop::{Deployment, assert_contains, get, start, stop, wait_until_ready};

async fn open(node: &Cluster, name: &str) -> ConsistentLog<KeyValue> {
    node.consistent_log(name).await.expect("the log starts")
}

async fn put(log: &ConsistentLog<KeyValue>, token: &mut SessionToken, key: &str) {
    let log = log.clone();
    let mut sent = token.clone();
    let put = KvCommand::Put(key.to_owned(), Vec::new());

    // Handlers of web frameworks need futures that are `Send`.
    let task = tokio::spawn(async move { log.propose(&mut sent, put).await.map(|_| sent) });
    let result = task.await.expect("the task completes");
    *token = result.expect("the write succeeds");
}

#[tokio::test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn restore_from_a_backup_rejects_tokens_with_lost_writes() {
    let dir = TempDir::new().unwrap();
    let old = dir.path().join("old");
    let new = dir.path().join("new");
    let node = start(Cluster::builder().data_dir(&old)).await;
    let posts = open(&node, "posts").await;
    let replies = open(&node, "replies").await;
    assert!(node.log::<KeyValue>("posts").await.is_err());

    wait_until_ready(std::slice::from_ref(&node)).await;
    let mut token = SessionToken::default();
    let mut bytes = Vec::new();
    put(&posts, &mut token, "kept").await;
    put(&replies, &mut token, "kept").await;

    let mut survivor = token.clone();
    node.backup(Store::Replicated, &mut bytes).await.unwrap();
    put(&posts, &mut token, "lost").await;
    stop(&node).await;

    let name = "new".parse().unwrap();
    let restored = backup::restore(Cursor::new(bytes), &new, &name, 1).await;
    restored.unwrap();

    let builder = Cluster::builder().data_dir(&new).node_name("new");
    let node = start(builder.cluster_id(1)).await;
    let posts = open(&node, "posts").await;
    let replies = open(&node, "replies").await;
    for log in [&posts, &posts, &replies] {
        put(log, &mut survivor, "new").await;
    }

    let read = posts.read(Consistency::Causal, &mut token, |_| ()).await;
    let lost = ConsistencyError::UnknownPosition("posts".to_owned());
    assert_eq!(read, Err(lost));

    let rejected = r#""greenroom_consistency_rejected_tokens_total","value":1"#;
    assert_contains(&get(&node, "/cluster").await.1, &[rejected]);

    stop(&node).await;
}

#[tokio::test(start_paused = true)]
async fn log_above_the_limit_is_refused_before_it_starts() {
    let builder = Deployment::default().builder("n1");
    let node = start(builder.voters([("n1", "n1:7000")])).await;
    let names: Vec<_> = (1..=17).map(|number| format!("log-{number}")).collect();

    // Logs that are still starting count toward the limit too.
    let starts = names
        .iter()
        .map(|name| node.consistent_log::<KeyValue>(name));
    let mut results = join_all(starts).await;
    let concurrent = results.pop().unwrap();
    assert!(results.iter().all(Result::is_ok), "{results:?}");

    for refused in [concurrent, node.consistent_log("log-17").await] {
        let error = refused.unwrap_err().to_string();
        assert_contains(&error, &["log-17", "more than 16 logs"]);
    }

    let logs = node.inspect().await.logs;
    assert!(logs.contains_key("log-16") && !logs.contains_key("log-17"));

    node.log::<KeyValue>("log-17").await.unwrap();
}
