//! Lists of databases that are refused.

use std::path::Path;

use greenroom::cluster::{Cluster, ClusterBuilder};
use tempfile::TempDir;

use super::fixture::{connect, create_database, list, server};
use crate::shop::{assert_contains, refusal, sole_voter, start, stop};

fn node(dir: &Path, list: &str) -> ClusterBuilder {
    let builder = sole_voter(Cluster::builder())
        .data_dir(dir)
        .toml("sharding.shard_count = 12");
    builder.env([("GREENROOM__POSTGRES__DATABASES", list)])
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn changed_lists_are_refused_and_nothing_is_written() {
    let server = server();
    let dir = TempDir::new().unwrap();

    let mut urls = Vec::new();
    for name in ["a", "b", "c", "empty", "other_a", "other_b", "other_c"] {
        urls.push(create_database(&server, name).await);
    }

    let [a, b, c, empty, other_a, other_b, other_c] =
        [0, 1, 2, 3, 4, 5, 6].map(|index| &*urls[index]);
    let thirds = |a: &str, b: &str, c: &str| list(&[(a, "0-3"), (b, "4-7"), (c, "8-11")]);
    let used = dir.path().join("used");
    let other = dir.path().join("other");
    stop(&start(node(&used, &thirds(a, b, c))).await).await;
    stop(&start(node(&other, &thirds(other_a, other_b, other_c))).await).await;

    let down = "host=127.0.0.1 port=1 user=ann password=secret";
    let changed = list(&[(a, "0-3"), (b, "4-8"), (c, "9-11")]);
    let cases = [
        (changed, ["for shards 4-8", "it holds shards 4-7"]),
        (
            list(&[(a, "0-11")]),
            ["for shards 0-11", "it holds shards 0-3"],
        ),
        (thirds(a, c, b), ["for shards 4-7", "it holds shards 8-11"]),
        (thirds(a, b, b), ["for shards 8-11", "it holds shards 4-7"]),
        (thirds(empty, b, c), ["for shards 0-3", "it is empty"]),
        (thirds(down, b, empty), ["for shards 8-11", "it is empty"]),
        (
            thirds(other_a, b, c),
            ["for shards 0-3", "another cluster's data"],
        ),
        (
            thirds(a, b, other_c),
            ["for shards 8-11", "another cluster's data"],
        ),
        (
            thirds(down, down, down),
            ["for shards 0-3", "the server runs"],
        ),
    ];

    let new = dir.path().join("new");
    for (list, expected) in &cases {
        for dir in [&used, &new] {
            let error = refusal(node(dir, list)).await;
            assert_contains(&error, expected);
            assert!(
                error.contains("`postgres.databases`") && !error.contains("secret"),
                "{error}"
            );
        }
    }

    let alias = format!("{empty} application_name=alias");
    for (dir, entries, expected) in [
        (&used, vec![(empty, "0-11")], "it is empty"),
        (
            &new,
            vec![(empty, "0-5"), (&alias, "6-11")],
            "the same database",
        ),
        (
            &new,
            vec![(empty, "0-5"), (down, "6-11")],
            "the server runs",
        ),
    ] {
        assert_contains(&refusal(node(dir, &list(&entries))).await, &[expected]);
    }

    let query = "SELECT FROM pg_namespace WHERE nspname LIKE 'greenroom%'";
    let schemas = connect(empty).await.query(query, &[]).await.unwrap();
    assert!(schemas.is_empty());

    stop(&start(node(&used, &thirds(a, b, c))).await).await;
}

#[tokio::test]
async fn malformed_lists_are_refused_without_the_password() {
    let dir = TempDir::new().unwrap();
    let url = "postgres://ann:hunter2@db1,db2/shop";
    for (list, expected) in [
        (list(&[(url, "6-11"), (url, "0-5")]), "6-11 must start at 0"),
        (list(&[(url, "0-5"), (url, "5-11")]), "5-11 must start at 6"),
        (list(&[(url, "0-5"), (url, "7-11")]), "7-11 must start at 6"),
        (list(&[(url, "0-12")]), "the list has 13 shards"),
        (list(&[]), "the list has 0 shards"),
        (
            list(&[(url, "11-0")]),
            "entry 1: expected the first and the last shard",
        ),
        (
            list(&[(url, url)]),
            "entry 1: expected the first and the last shard",
        ),
        (
            list(&[(url, "0-5"), ("mysql://ann:hunter2@db", "6-11")]),
            "entry 2: invalid",
        ),
        (format!("[{url:?}]"), "entry 1: expected an array such as"),
    ] {
        let from_text = node(dir.path(), "[]").toml(&format!("postgres.databases = {list}"));
        for builder in [node(dir.path(), &list), from_text] {
            assert!(!format!("{builder:?}").contains("hunter2"));
            let error = refusal(builder).await;
            assert_contains(&error, &["`postgres.databases`", expected]);
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    // In a variable, quotes are not syntax.
    let quoted = format!("{url:?}");
    let from_text = node(dir.path(), "[]").toml(&format!("postgres.databases = {quoted}"));
    for (builder, expected) in [
        (node(dir.path(), url), "expected an array such as"),
        (node(dir.path(), &quoted), "the value is in quotes"),
        (from_text, "expected an array such as"),
    ] {
        let error = refusal(builder).await;
        assert_contains(&error, &["`postgres.databases`", expected]);
        assert!(!error.contains("hunter2"), "{error}");
    }

    let both = node(dir.path(), &list(&[(url, "0-11")])).postgres(url);
    assert_contains(&refusal(both).await, &["remove one"]);
}
