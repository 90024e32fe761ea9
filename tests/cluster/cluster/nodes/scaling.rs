//! Nodes and logs that come and go.

use std::time::Duration;

use greenroom_cluster::Cluster;
use greenroom_protocols::replicated_log::{
    KeyValue, KvCommand, ProposeError, ReplicatedLog, ReplicatedLogExt,
};
use greenroom_support::wait::eventually;
use tokio::time::{Instant, sleep};

use crate::shop::{Deployment, VOTERS, add, counters, stop, wait_until_ready};

async fn open_log(cluster: &Cluster) -> ReplicatedLog<KeyValue> {
    cluster.log("kv").await.expect("the log starts")
}

async fn members(log: &ReplicatedLog<KeyValue>) -> Vec<String> {
    let status = log
        .raft_handle()
        .expect("the log is embedded")
        .status()
        .await;
    let members = status.expect("the replica runs").members;
    members
        .members()
        .map(|(replica, _)| replica.node.to_string())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn stopped_learner_leaves_the_logs_and_rejoins_with_its_data() {
    let mut deployment = Deployment::default();
    let mut nodes = deployment.start_all(&["n1", "n2", "n3", "n4", "n5"]).await;
    let logs = futures::future::join_all(nodes.iter().map(open_log)).await;
    wait_until_ready(&nodes).await;

    // A voter stays a member however long it is away, and so does a learner that runs.
    for node in [nodes.remove(4), nodes.remove(2)] {
        stop(&node).await;
    }

    sleep(Duration::from_secs(15)).await;
    assert_eq!(members(&logs[0]).await, ["n1", "n2", "n3", "n4"]);

    let put = KvCommand::Put("tea".to_owned(), vec![1]);
    logs[0].propose(&put).await.unwrap().unwrap();

    let learner = deployment.start("n5").await;
    let log = open_log(&learner).await;
    wait_until_ready(std::slice::from_ref(&learner)).await;
    assert!(log.read(|kv| kv.get("tea").is_some()).await.unwrap());
    assert_eq!(add(&counters(&learner).await, "a", 1).await, 1);
}

#[tokio::test(start_paused = true)]
async fn log_that_a_rollout_adds_has_no_leader_until_the_last_voter_opens_it() {
    let mut deployment = Deployment::default();
    let mut nodes = deployment.start_all(&VOTERS).await;
    wait_until_ready(&nodes).await;

    let put = KvCommand::Put("tea".to_owned(), vec![1]);
    let mut logs: Vec<ReplicatedLog<KeyValue>> = Vec::new();
    for (index, name) in VOTERS.into_iter().enumerate() {
        for log in &logs {
            assert_eq!(log.propose(&put).await, Err(ProposeError::NoLeader));
        }

        stop(&nodes[index]).await;
        nodes[index] = deployment.start(name).await;
        logs.push(open_log(&nodes[index]).await);
        wait_until_ready(&nodes).await;
    }

    let is_available = async || logs[0].propose(&put).await.is_ok();
    eventually("the first handle works", is_available).await;
    assert!(nodes[0].log::<KeyValue>("kv").await.is_err());
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn learners_that_start_together_are_admitted_together() {
    let learners = (4..=15).map(|number| &*format!("n{number}").leak());
    let names: Vec<&str> = VOTERS.into_iter().chain(learners).collect();

    let started_at = Instant::now();
    let nodes = Deployment::default().start_all(&names).await;
    wait_until_ready(&nodes).await;

    let elapsed = started_at.elapsed();
    assert!(elapsed < Duration::from_secs(5), "{elapsed:?}");
}
