//! Nodes that must not join, or create, a cluster.

use greenroom::cluster::Cluster;
use greenroom::remote::TestCa;
use greenroom_support::postgres::Server;
use tempfile::TempDir;

use super::{node, server};
use crate::shop::{add, assert_contains, counters, refusal, sole_voter, start, stop};

/// Returns all tables and rows of the database.
fn contents(server: &Server) -> String {
    let dump = server
        .client("pg_dump")
        .arg(server.connection_string())
        .output();
    let dump = String::from_utf8(dump.expect("run pg_dump").stdout).expect("UTF-8");
    assert_contains(&dump, &["greenroom_records"]);

    // Recent versions put a random key into these commands.
    let lines = dump.lines().filter(|line| !line.contains("restrict "));
    Vec::from_iter(lines).join("\n")
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn schema_of_another_kind_of_cluster_is_refused_and_left_untouched() {
    let server = server();
    let url = server.connection_string();
    let dirs = TempDir::new().unwrap();
    let alone = |name: &str| node(&url).cluster_name(name);
    let on_raft = |name: &str| {
        let builder = sole_voter(Cluster::builder()).data_dir(dirs.path().join(name));
        let builder = builder.toml("sharding.shard_count = 8");
        builder.postgres(&url).cluster_name(name)
    };

    for builder in [alone("alone"), on_raft("raft")] {
        let cluster = start(builder).await;
        add(&counters(&cluster).await, "visits", 1).await;
        stop(&cluster).await;
    }

    let before = contents(&server);
    for (builder, expected) in [
        (alone("raft"), "a cluster on Raft or etcd"),
        (on_raft("alone"), "a cluster on PostgreSQL alone"),
        // The refused node has left nothing that would keep it from joining as advised.
        (
            alone("alone")
                .data_dir(dirs.path().join("alone"))
                .cluster_id(1),
            "greenroom raise-cluster-id",
        ),
        (
            alone("new").data_dir(dirs.path().join("raft")),
            "data of the embedded Raft",
        ),
        (
            alone("new").toml("cluster.must_exist = true"),
            "no such cluster",
        ),
        (
            alone("alone").toml("sharding.shard_count = 9"),
            "has 8 shards",
        ),
        (
            alone("alone").toml("discovery.addresses = ['a:1']"),
            "through PostgreSQL",
        ),
        (
            on_raft("raft").toml("postgres.lease_ttl = '9s'"),
            "applies only",
        ),
    ] {
        assert_contains(&refusal(builder).await, &[expected]);
    }
    assert_eq!(contents(&server), before);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn running_node_excludes_its_name_and_other_credentials() {
    let server = server();
    let url = server.connection_string();
    let running = start(node(&url).node_name("n1")).await;

    let certificate = TestCa::new().unwrap().issue("n2").unwrap().identity();
    let (same_name, other_tls) = tokio::join!(
        refusal(node(&url).node_name("n1")),
        refusal(node(&url).node_name("n2").tls(certificate))
    );
    assert_contains(
        &same_name,
        &["`node.name`", "has the name n1 in PostgreSQL"],
    );
    assert_contains(&other_tls, &["`tls`", "on a running node"]);

    stop(&running).await;
}
