//! A database that was copied on its server, and the command that accepts the copy.

use greenroom::cluster::ClusterBuilder;
use greenroom_support::postgres::Server;

use super::{SCHEMA, lock_token, node, server};
use crate::shop::{add, assert_contains, counters, refusal, start, stop};

const PASSWORD: &str = "correct-horse";

/// Returns a node in `database`, whose role may only read and change the rows of existing tables.
fn restricted(server: &Server, database: &str) -> ClusterBuilder {
    let account = format!("user=shop password={PASSWORD} dbname={database}");
    let url = server.connection_string();
    node(&url.replace("user=greenroom dbname=postgres", &account)).listen("127.0.0.1:0")
}

/// Runs `sql` in the cluster's schema in `database`.
fn execute(server: &Server, database: &str, sql: &str) {
    let url = server.connection_string();
    let output = server
        .client("psql")
        .args(["--no-psqlrc", "--set=ON_ERROR_STOP=1", "--command"])
        .arg(format!("SET search_path = {SCHEMA}; {sql}"))
        .arg(url.replace("dbname=postgres", &format!("dbname={database}")))
        .output()
        .expect("run psql");
    assert!(output.status.success(), "{output:?}");
}

/// Returns a server whose database `original` has a stopped cluster.
async fn server_with_cluster() -> Server {
    let server = server();
    server.psql("CREATE DATABASE original");
    server.psql("CREATE ROLE shop LOGIN");

    let url = server.connection_string();
    let owner = node(&url.replace("dbname=postgres", "dbname=original"));
    stop(&start(owner.listen("127.0.0.1:0").cluster_name("greenroom")).await).await;

    let grants = format!(
        "GRANT USAGE ON SCHEMA {SCHEMA} TO shop;
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {SCHEMA} TO shop;
        GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA {SCHEMA} TO shop"
    );
    execute(&server, "original", &grants);
    server
}

/// Runs `sql`, which needs `database` to have no connections.
fn while_unused(server: &Server, database: &str, sql: &str) {
    server.psql(&format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{database}'"
    ));
    server.psql(sql);
}

fn copy(server: &Server, source: &str, target: &str) {
    let sql = format!("CREATE DATABASE {target} TEMPLATE {source}");
    while_unused(server, source, &sql);
}

/// Runs a node, and returns its count of the visits and a fencing token.
async fn visit(server: &Server, database: &str) -> (u64, u64) {
    let cluster = start(restricted(server, database)).await;
    let count = add(&counters(&cluster).await, "visits", 1).await;
    let token = lock_token(&cluster).await;
    stop(&cluster).await;
    (count, token)
}

async fn assert_restored(server: &Server, database: &str) {
    let error = refusal(restricted(server, database)).await;
    assert_contains(&error, &["is a copy", "greenroom raise-cluster-id"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn copy_counts_as_restored_but_a_renamed_database_does_not() {
    let server = server_with_cluster().await;

    // The schema of an earlier release lacks this row until a node has started.
    let forget = "DELETE FROM greenroom_owners WHERE name = 'database'";
    execute(&server, "original", forget);
    assert_eq!(visit(&server, "original").await.0, 1);

    // The copy also takes the name of the original.
    copy(&server, "original", "staging");
    while_unused(
        &server,
        "original",
        "ALTER DATABASE original RENAME TO renamed",
    );
    server.psql("ALTER DATABASE staging RENAME TO original");
    assert_restored(&server, "original").await;
    let (count, token) = visit(&server, "renamed").await;
    assert_eq!(count, 2);

    // A copy of the copy is recognized even if no node has run in between.
    let raised = restricted(&server, "original").raise_cluster_id(1).await;
    raised.unwrap();
    copy(&server, "original", "second");
    assert_restored(&server, "second").await;

    let (count, token_of_copy) = visit(&server, "original").await;
    assert_eq!(count, 2);
    assert!(token_of_copy > token + 1_000_000);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn upgraded_server_is_no_restore_but_a_copy_on_it_is() {
    let server = server_with_cluster().await;

    // `pg_upgrade` changes the server's ID and version, and keeps the OIDs.
    let upgrade = "UPDATE greenroom_origin SET server_id = 1, major_version = major_version - 1";
    execute(&server, "original", upgrade);

    copy(&server, "original", "staging");
    assert_restored(&server, "staging").await;
    assert_eq!(visit(&server, "original").await.0, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn cluster_id_is_raised_only_where_no_member_renews_its_row() {
    let server = server_with_cluster().await;
    let raise = async |database| {
        let raised = restricted(&server, database).raise_cluster_id(1).await;
        raised.map_err(|error| error.to_string())
    };

    let cluster = start(restricted(&server, "original").node_name("n1")).await;
    let counters = counters(&cluster).await;
    let running = raise("original").await.unwrap_err();
    assert_contains(&running, &["the node n1 is running", "stop all nodes"]);
    assert_eq!(add(&counters, "visits", 1).await, 1);
    stop(&cluster).await;

    // A dump or a copy has the rows of the nodes that were running at the time.
    copy(&server, "original", "staging");
    let revive = "UPDATE greenroom_members SET has_left = false";
    execute(&server, "staging", revive);
    raise("staging").await.unwrap();

    let socket = server.socket();
    let host = format!("{}:5432", socket.parent().unwrap().display());
    for (database, error) in [
        ("original", running),
        ("staging", raise("staging").await.unwrap_err()),
        ("postgres", raise("postgres").await.unwrap_err()),
        ("missing", raise("missing").await.unwrap_err()),
    ] {
        let location = format!("the schema {SCHEMA:?} of the database {database:?} at {host}");
        assert_contains(&error, &[&location]);
        assert!(!error.contains(PASSWORD), "{error}");
    }
}
