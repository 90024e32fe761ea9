//! A database that has lost commits.

use std::time::Duration;

use greenroom::cluster::Cluster;
use greenroom_support::postgres::Server;
use tokio::time::{sleep, timeout};

use super::{SCHEMA, lock_token, node, server};
use crate::shop::{add, assert_contains, counters, refusal, start, stop, wait_until_ready};

#[derive(Debug, Clone, Copy)]
enum Loss {
    /// A dump replaces the schema while the nodes run.
    Dump,
    /// A failover loses the last renewals of a member.
    Renewals,
    /// It loses the whole row of that member, which might also have been removed as dead.
    Registration,
    /// A dump is restored on a new server, which gives the tables the same OIDs.
    OtherServer,
}

fn lose(server: &Server, loss: Loss) {
    let lock = format!("SET lock_timeout = 0; SET search_path = {SCHEMA}; LOCK greenroom_members");
    match loss {
        Loss::Dump => server.restore(&server.dump(SCHEMA)),
        Loss::OtherServer => server.psql(&format!(
            "{lock}; UPDATE greenroom_origin SET server_id = 1"
        )),
        Loss::Renewals => server.psql(&format!("{lock}; UPDATE greenroom_members SET version = 0")),
        Loss::Registration => server.psql(&format!(
            "{lock}; DELETE FROM greenroom_members; UPDATE greenroom_leaders SET version = 0"
        )),
    }
}

async fn failure_of(cluster: &Cluster) -> String {
    let failure = timeout(Duration::from_secs(60), cluster.system().failed()).await;
    _ = cluster.system().shutdown().await;
    failure.expect("the node fails").to_string()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn loss_stops_the_nodes_until_the_cluster_id_is_raised() {
    let server = server();
    let url = server.connection_string();

    let mut highest_tokens = [0; 2];
    let losses = [
        Loss::Dump,
        Loss::Renewals,
        Loss::Registration,
        Loss::OtherServer,
    ];
    for (id, loss) in (1..).zip(losses) {
        let cluster = start(node(&url)).await;
        assert_eq!(
            add(&counters(&cluster).await, "visits", 1).await,
            u64::from(id)
        );

        let election = cluster.election().await.unwrap();
        let leadership = election.wait_for_leadership().await.unwrap();
        let tokens = [
            lock_token(&cluster).await,
            leadership.epoch().unwrap().number(),
        ];

        // The lost cluster may have issued far more tokens than this test has seen.
        for (token, highest) in tokens.into_iter().zip(highest_tokens) {
            assert!(id == 1 || token > highest + 1_000_000, "{loss:?}");
        }
        highest_tokens = tokens;

        lose(&server, loss);
        assert_contains(&failure_of(&cluster).await, &["higher cluster ID"]);
        assert_contains(&refusal(node(&url)).await, &["greenroom raise-cluster-id"]);
        node(&url).raise_cluster_id(id).await.unwrap();
    }

    stop(&start(node(&url)).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn standby_that_is_behind_is_no_loss() {
    let primary = server();
    let standby = primary.start_standby();
    // Without `target_session_attrs`, as behind a pooler, the node also connects to the standby.
    let url = Server::primary_of(&[&primary, &standby]);
    let url = url.replace("target_session_attrs=primary", "");

    let cluster = start(node(&url)).await;
    let counters = counters(&cluster).await;
    assert_eq!(add(&counters, "visits", 1).await, 1);
    sleep(Duration::from_secs(1)).await;
    standby.psql("SELECT pg_wal_replay_pause()");
    sleep(Duration::from_secs(1)).await;

    primary.kill();
    let failed = timeout(Duration::from_secs(3), cluster.system().failed()).await;
    assert!(failed.is_err(), "{failed:?}");

    standby.promote();
    wait_until_ready(std::slice::from_ref(&cluster)).await;
    assert_eq!(add(&counters, "visits", 1).await, 2);
    stop(&cluster).await;
}
