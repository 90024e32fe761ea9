//! The components, on nodes that have generated their names.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::ActorResult;
use greenroom::cluster::Cluster;
use greenroom::crdt::{GCounter, ReplicatorConfig};
use greenroom::postgres::Postgres;
use greenroom::replicated_log::{KeyValue, KvCommand};
use greenroom::two_phase::{ParticipantKey, PostgresResource, SqlOperation};
use greenroom::unstable::admin::MemberStatus;
use greenroom_support::logs::{Filter, Logs};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};
use tracing::Level;

use super::{lock_token, node, server};
use crate::admin::{call, with_admin_api};
use crate::orders::Services;
use crate::shop::{add, assert_contains, counters, start, stop, wait_until_ready};

#[derive(Serialize, Deserialize)]
struct Insert;

impl SqlOperation for Insert {
    async fn execute(&self, client: &tokio_postgres::Client) -> ActorResult {
        let insert = "INSERT INTO entries DEFAULT VALUES";
        Ok(client.batch_execute(insert).await?)
    }
}

const NORTH: ParticipantKey<Insert> = ParticipantKey::from_static("north");
const SOUTH: ParticipantKey<Insert> = ParticipantKey::from_static("south");

async fn commit_on_two_participants(nodes: &[Cluster], server: &Server) {
    let postgres = Postgres::new(&server.connection_string()).expect("a valid URL");
    let mut participants = Vec::new();
    for (node, key) in nodes.iter().zip([&NORTH, &SOUTH]) {
        let resource = Arc::new(PostgresResource::new(&postgres));
        participants.push(node.participant(key, resource).await.expect("it starts"));
    }

    let coordinator = nodes[2].coordinator().await.expect("it starts");
    let commit = async || {
        let transaction = coordinator.begin().enlist(&NORTH, &Insert);
        transaction.enlist(&SOUTH, &Insert).commit().await.is_ok()
    };
    eventually("a transaction commits", commit).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn nodes_that_start_together_share_everything_and_can_all_be_replaced() {
    let server = Server::start().unwrap();
    server.psql("CREATE TABLE entries ()");

    // The rounds of the nodes then conflict with each other.
    server.psql("ALTER ROLE greenroom SET default_transaction_isolation = serializable");
    let pooler = server.pgbouncer();
    let services = Services::default();

    let mut tokens = Vec::new();
    for run in 0..2 {
        let nodes = join_all([(); 3].map(|()| start(node(&pooler.connection_string)))).await;
        let counters = join_all(nodes.iter().map(counters)).await;
        let orders = join_all(nodes.iter().map(|node| services.orders(node, 1))).await;
        wait_until_ready(&nodes).await;

        for (index, node) in nodes.iter().enumerate() {
            let number = 3 * run + index as u64;
            assert_eq!(add(&counters[index], "visits", 1).await, number + 1);
            assert!(orders[index].run(number.to_string(), number).await.is_ok());
            tokens.push(lock_token(node).await);

            let log = node.log::<KeyValue>("stock").await.unwrap();
            let put = KvCommand::Put("tea".to_owned(), Vec::new());
            assert_eq!(log.propose(&put).await.unwrap(), Ok(number + 1));
        }

        commit_on_two_participants(&nodes, &server).await;
        let has_rows =
            async || server.query("SELECT count(*) FROM entries") == (2 * run + 2).to_string();
        eventually("both participants have committed", has_rows).await;
        join_all(nodes.iter().map(stop)).await;
    }

    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    services.check();
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn successor_of_a_lone_node_does_not_wait_for_its_lease() {
    let server = server();
    let builder = || node(&server.connection_string()).toml("sharding.lease_duration = '40s'");
    let first = start(builder()).await;
    assert_eq!(add(&counters(&first).await, "visits", 1).await, 1);
    stop(&first).await;

    let second = start(builder()).await;
    let visit = async { add(&counters(&second).await, "visits", 1).await };
    assert_eq!(timeout(Duration::from_secs(35), visit).await, Ok(2));
    stop(&second).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn what_belongs_to_a_name_is_refused_without_one() {
    let server = server();
    let unnamed = start(node(&server.connection_string())).await;
    let replicator = async |cluster: &Cluster, name, config| {
        let replicator = cluster.replicator::<u8, GCounter>(name, config).await;
        replicator.map(drop)
    };

    for result in [
        unnamed.journal("notes").map(drop),
        replicator(&unnamed, "voting", ReplicatorConfig::default()).await,
        replicator(&unnamed, "durable", ReplicatorConfig::durable()).await,
    ] {
        let error = result.unwrap_err().to_string();
        assert_contains(&error, &["`node.name`", "generated name"]);
    }

    let named = start(node(&server.connection_string()).node_name("n1")).await;
    named.journal("notes").unwrap();
    replicator(&named, "voting", ReplicatorConfig::durable())
        .await
        .unwrap();
    join_all([&unnamed, &named].map(stop)).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn nodes_that_cannot_reach_each_other_say_so_and_have_one_leader() {
    let logs = Logs::capture(Filter::AtLeast(Level::WARN));
    let server = server();
    let closed = greenroom_support::ports::reserve();
    let firewalled = || {
        let builder = with_admin_api(node(&server.connection_string()));
        start(builder.configure_node(move |node| node.map_address(move |_| closed.to_string())))
    };

    let first = firewalled().await;
    wait_until_ready(std::slice::from_ref(&first)).await;
    let second = firewalled().await;

    let reason = format!("cannot reach the leader {}", first.node().name());
    let says_so = async || {
        let readiness = second.readiness().await;
        readiness.is_err_and(|error| error.to_string().contains(&reason))
    };
    eventually("the second node says why it is not ready", says_so).await;
    let have_warned = async || logs.count(&["cannot be reached", "node.advertise"]) == 2;
    eventually("each node has warned once", have_warned).await;

    let response = call(&first, Method::GET, "members").await;
    let members: Vec<MemberStatus> = response.json().await.unwrap();
    let listed = members
        .iter()
        .find(|member| member.name == second.node().name());
    assert!(
        listed.is_some_and(|member| member.address.is_some() && member.status.is_none()),
        "the second node is not listed as unreachable: {members:?}"
    );

    let tokens = BTreeSet::from([lock_token(&first).await, lock_token(&second).await]);
    assert_eq!(tokens.len(), 2);
    assert!(second.election().await.unwrap().leadership().is_none());

    // Newcomers that never get through are no reason to hand over, even as the majority.
    let third = firewalled().await;
    for _ in 0..60 {
        first.readiness().await.unwrap();
        sleep(Duration::from_millis(100)).await;
    }
    join_all([&first, &second, &third].map(stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn export_of_the_embedded_store_imports_with_its_logs_and_locks() {
    let server = server();
    let dir = TempDir::new().unwrap();
    let embedded = || Cluster::builder().data_dir(dir.path().join("data"));
    let old = start(embedded()).await;
    add(&counters(&old).await, "visits", 7).await;
    let old_token = lock_token(&old).await;

    // One log has only entries, and the other is large enough for a snapshot.
    let sizes = [("small", 3), ("large", 100)];
    for (name, count) in sizes {
        let log = old.log::<KeyValue>(name).await.unwrap();
        for key in 0..count {
            let put = KvCommand::Put(key.to_string(), vec![key; 500_000]);
            log.propose(&put).await.unwrap().unwrap();
        }
    }
    stop(&old).await;

    let file = dir.path().join("export");
    embedded().export(&file, Vec::new(), |_| {}).await.unwrap();
    let url = server.connection_string();
    let imported = node(&url).import(&file, |_| {}).await.unwrap();
    assert_eq!(imported.left_behind, Vec::<String>::new());

    let snapshots = format!("SELECT log FROM {}.greenroom_log_snapshots", super::SCHEMA);
    assert_eq!(server.query(&snapshots), "large");

    let new = start(node(&url)).await;
    assert_eq!(add(&counters(&new).await, "visits", 1).await, 8);
    assert!(lock_token(&new).await > old_token);

    for (name, count) in sizes {
        let log = new.log::<KeyValue>(name).await.unwrap();
        let has_all = move |store: &KeyValue| {
            (0..count).all(|key| store.get(&key.to_string()).unwrap().value[0] == key)
        };
        assert!(log.read(has_all).await.unwrap());
    }
    stop(&new).await;
}
