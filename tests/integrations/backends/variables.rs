//! Variables that select a database or etcd, and the connection to a database on another host.

use greenroom::cluster::Cluster;
use greenroom::postgres::Postgres;
use greenroom::unstable::journal::PostgresStorage;
use greenroom_support::{etcd, postgres};
use tempfile::TempDir;

use crate::program::{self, Program, Variables};
use crate::shop::{assert_contains, refusal};

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn url_is_read_by_default_and_no_variable_abandons_data_smoke() {
    if program::run_if_child().await {
        return;
    }

    let server = postgres::Server::start().expect("PostgreSQL is installed");
    let url = server.connection_string();
    let homes = TempDir::new().unwrap();
    let container = |name| Program::new("url_is_read_by_default", &homes.path().join(name));

    assert_eq!(container("a").set("POSTGRES__URL", &url).run(), "1");
    assert_eq!(container("b").set("POSTGRES__URL", &url).run(), "2");
    assert!(!homes.path().join("a/.greenroom-secret").exists());

    assert_eq!(container("c").run(), "1");
    let error = container("c").set("POSTGRES__URL", &url).run();
    assert_contains(&error, &["\"greenroom-data\"", "\"greenroom_greenroom\""]);

    let in_code = format!("postgres.url = {url:?}\n");
    let renamed = || container("a").toml(&in_code).set("CLUSTER__NAME", "new");
    assert_contains(
        &renamed().run(),
        &["\"greenroom_new\"", "\"greenroom_greenroom\""],
    );

    // The default schema is not the data of another service.
    assert_eq!(renamed().env("PROGRAM_NAME", "forum").run(), "1");

    // This schema is from a release that did not trim.
    let untrimmed = container("a").toml(&format!("{in_code}cluster.name = \"shop\\n\""));
    assert_eq!(untrimmed.run(), "1");

    let trimmed = container("a").toml(&in_code).variables(Variables::Passed);
    let error = trimmed.set("CLUSTER__NAME", "shop\n").run();
    assert_contains(&error, &[r#""greenroom_shop""#, r#""greenroom_shop\n""#]);
}

#[tokio::test]
#[ignore = "requires PostgreSQL and etcd"]
async fn no_variable_abandons_the_keys_in_etcd() {
    if program::run_if_child().await {
        return;
    }

    let etcd = etcd::Server::start();
    let server = postgres::Server::start().expect("PostgreSQL is installed");
    let home = TempDir::new().unwrap();
    let settings = format!(
        "node.name = 'n1'\netcd.endpoints = ['{}']\npostgres.url = {:?}",
        etcd.url(),
        server.connection_string()
    );
    let program = || Program::new("abandons_the_keys_in_etcd", home.path()).toml(&settings);

    assert_eq!(program().run(), "1");
    let error = program().set("ETCD__PREFIX", "/new").run();
    assert_contains(
        &error,
        &["\"/new/greenroom/\"", "\"/greenroom/greenroom/\""],
    );
    assert_eq!(program().set("ETCD__PREFIX", "/greenroom/\n").run(), "2");
}

/// The name stands for another host, but cannot be resolved.
const REMOTE: &str = "postgres://shop@db.invalid/shop";

#[tokio::test]
async fn database_on_another_host_must_be_authenticated_unless_that_is_waived() {
    let is_refused = |error: &str| error.contains("does not authenticate");
    let data = TempDir::new().unwrap();
    let alone = |url: &str| Cluster::builder().postgres(url).data_dir(data.path());

    for (query, expected) in [
        ("", true),
        ("?sslmode=prefer", true),
        ("?sslmode=require", true),
        ("?sslmode=disable", false),
        ("?sslmode=require&channel_binding=require", false),
    ] {
        let url = format!("{REMOTE}{query}");
        let with_raft = alone(&url).node_name("n1").voters([("n1", "127.0.0.1:1")]);
        let with_raft = with_raft.configure_node(|node| node.with_network(&Default::default()));

        for builder in [alone(&url), with_raft] {
            let error = refusal(builder).await;
            assert_eq!(is_refused(&error), expected, "{url}: {error}");
        }

        // An inbox, a projection and a participant connect like this journal.
        let opened = PostgresStorage::open(&Postgres::new(&url).unwrap()).await;
        let error = opened.unwrap_err().to_string();
        assert_eq!(is_refused(&error), expected, "{url}: {error}");
    }

    let error = refusal(alone(REMOTE).insecure(true)).await;
    assert!(!is_refused(&error), "{error}");
}
