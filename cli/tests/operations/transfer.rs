//! `greenroom export` and `import`, between stores and numbers of shards.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use greenroom::durable::{FeedItem, Projection, ProjectionAction};
use greenroom::postgres::Postgres;
use greenroom::prelude::*;
use greenroom::unstable::journal::JournalExt;
use greenroom_harness::http::send;
use greenroom_harness::{Cli, DEADLINE, Rig, assert_contains};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;

use crate::new::{Node, generate};

/// Returns the content of each file below `path`.
fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|entry| files(&entry.path()))
            .collect(),
        // A node on PostgreSQL alone has no directory.
        Err(_) if !path.exists() => BTreeMap::new(),
        Err(_) => [(path.to_owned(), fs::read(path).expect("a readable file"))].into(),
    }
}

/// Writes a copy of `file` that ends within its last frame, so that an import does nearly all of
/// its work. Returns its path.
fn truncated(file: &str) -> String {
    let bytes = fs::read(file).expect("the export exists");
    let copy = format!("{file}.cut");
    fs::write(&copy, &bytes[..bytes.len() - 1]).expect("write the copy");
    copy
}

/// Writes the configuration of the cluster with `id`, and returns the option that selects it.
fn configure(directory: &Path, id: usize, shards: u32, store: &str) -> String {
    let path = directory.join(format!("{id}.toml"));
    let data = directory.join(id.to_string());
    let text = format!(
        "cluster.name = 'shop{id}'\ncluster.id = {id}\nnode.data_dir = {data:?}\n\
         sharding.shard_count = {shards}\n{store}"
    );
    fs::write(&path, text).expect("write the configuration");

    format!("--config {}", path.display())
}

async fn start(project: &Path, config: &str) -> Node {
    let admin = [
        ("ADMIN__TOKEN_FILE", "admin.token"),
        ("ADMIN__ALLOW_WRITES", "true"),
    ];
    let node = Node::start(project, config, &admin);
    node.resume(project).await;
    node
}

async fn finish_order(node: &Node, cart: &str) {
    node.expect(&format!("GET /orders/{cart}"), 200, r#""step":"paid""#)
        .await;

    // It succeeds only as a repeat, because the cart is closed.
    node.check_out_tea(cart).await;
    node.expect(&format!("POST /orders/{cart}/paid 1"), 200, "")
        .await;
    node.expect(&format!("GET /carts/{cart}"), 200, "Completed")
        .await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn waiting_orders_move_between_stores_and_shard_counts() {
    let server = Server::start().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let cli = Cli::default();
    let project = generate(directory.path(), "shop").await;
    server.psql("CREATE DATABASE second");

    let url = server.connection_string();
    let one = format!("postgres.url = {url:?}");

    // Unlike the other one, this cluster keeps Raft.
    let voter = greenroom_support::ports::reserve();
    let two = format!(
        "node.name = 'n0'\ncluster.voters.n0 = '{voter}'\n\
         postgres.databases = [{{ url = {url:?}, shards = '0-9' }}, \
         {{ url = {:?}, shards = '10-19' }}]",
        format!("{url} dbname=second")
    );
    let layouts = [(8, ""), (20, &two), (3, ""), (3, &one), (3, "")];
    let file = |id: usize| format!("{}/{id}.export", project.display());

    let mut config = configure(&project, 0, 8, "");
    let carts = |id: usize| (0..3).map(move |number| format!("cart-{id}-{number}"));
    for (id, &(shards, store)) in layouts[1..].iter().enumerate() {
        let mut node = start(&project, &config).await;
        for cart in carts(id) {
            node.check_out_tea(&cart).await;
        }

        let export = format!("export {} {config}", file(id));
        cli.fails(&export, &["in use", "stop all nodes"]).await;

        node.process.child.kill();
        let state = || files(&project.join(id.to_string()));
        let before = state();
        let exported = cli.json(&export).await;
        assert!(state() == before, "the source must not change");
        assert_eq!(exported["types"]["carts"]["events"], 6 * (id + 1));

        config = configure(&project, id + 1, shards, store);
        let interrupted = format!("import {} {config}", truncated(&file(id)));
        cli.fails(&interrupted, &["truncated"]).await;

        if !store.is_empty() {
            // Another node has no data directory that would tell it.
            let other = Cluster::builder().file(project.join(format!("{}.toml", id + 1)));
            let system = System::new("other");
            let refused = other
                .data_dir(project.join(format!("other-{id}")))
                .start(&system)
                .await;
            assert_contains(&refused.unwrap_err().to_string(), &["unfinished import"]);

            system.shutdown().await.unwrap();
        }

        let imported = cli.json(&format!("import {} {config}", file(id))).await;
        assert_eq!(imported["types"]["carts"]["shards"], shards);
    }

    let node = start(&project, &config).await;
    for cart in (0..layouts.len() - 1).flat_map(carts) {
        finish_order(&node, &cart).await;
    }

    node.expect("GET /items/tea", 200, "24").await;
    let elsewhere = cli.env(
        "GREENROOM__NODE__DATA_DIR",
        &format!("{}/again", project.display()),
    );
    let import = format!("import {} {}", file(2), configure(&project, 3, 3, &one));
    elsewhere
        .fails(&import, &["the database", "not empty"])
        .await;
}

async fn request(rig: &Rig, method: &str, path: &str) -> String {
    let url = format!("http://{}{path}", rig.nodes["n2"].http);
    let mut body = String::new();
    let is_done = async || {
        let request = rig.client.request(method.parse().expect("a method"), &url);
        let status;
        (status, body) = send(request.body("hello")).await;
        status == 200
    };
    eventually(&format!("{path} succeeds"), is_done).await;

    body
}

#[tokio::test]
#[ignore = "slow"]
async fn three_voters_move_with_the_writes_that_one_has_missed_slow() {
    let mut rig = Rig::new(3, 3);
    let all = ["n1", "n2", "n3"];
    rig.start(&all).await;
    rig.kill("n1").await;
    rig.increment("n2", "visits", "first").await;
    request(&rig, "PUT", "/kv/greeting").await;
    request(&rig, "PUT", "/counters/visits/timer?seconds=3600").await;

    let token: u64 = request(&rig, "POST", "/locks/door").await.parse().unwrap();
    rig.kill("n2").await;

    let dir = rig.dir.path().display().to_string();
    let cli = Cli::default()
        .env(
            "GREENROOM__CLUSTER__VOTERS",
            &rig.settings["cluster.voters"],
        )
        .env("GREENROOM__NODE__NAME", "n1")
        .env("GREENROOM__NODE__DATA_DIR", &format!("{dir}/n1"));

    let export = format!("export {dir}/file --voter {dir}/n2");
    let import = format!("import {dir}/file");
    cli.fails(&export, &["n3 is running"]).await;
    rig.kill("n3").await;
    cli.fails(&format!("export {dir}/file"), &["n2, n3", "--voter"])
        .await;
    cli.ok(&export).await;
    cli.fails(&export, &["exists"]).await;
    cli.fails(&import, &["not empty"]).await;

    let cli = cli.env("GREENROOM__NODE__DATA_DIR", &format!("{dir}/new-n1"));
    cli.fails(&import, &["higher `cluster.id`"]).await;
    let cli = cli
        .env("GREENROOM__CLUSTER__ID", "1")
        .env("GREENROOM__SHARDING__SHARD_COUNT", "5");

    let settings = [
        ("cluster.id", "1"),
        ("sharding.shard_count", "5"),
        ("node.data_dir", "new-{node}"),
    ];
    rig.settings
        .extend(settings.map(|(key, value)| (key, value.to_owned())));

    cli.fails(
        &format!("import {}", truncated(&format!("{dir}/file"))),
        &["truncated"],
    )
    .await;
    rig.spawn("n1");
    assert_contains(&rig.failure("n1").await, &["repeat `greenroom import`"]);

    cli.ok(&import).await;
    rig.start(&all).await;
    rig.kill("n1").await;
    assert_eq!(rig.increment("n2", "visits", "second").await, 2);
    assert_eq!(rig.increment("n3", "visits", "first").await, 1);
    assert_eq!(request(&rig, "GET", "/kv/greeting").await, "hello");
    assert_eq!(
        request(&rig, "DELETE", "/counters/visits/timer").await,
        "true"
    );
    assert!(
        request(&rig, "POST", "/locks/door")
            .await
            .parse::<u64>()
            .unwrap()
            > token
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn import_on_two_voters_does_not_run_as_two_clusters_slow() {
    let mut old = Rig::new(1, 1);
    old.start(&["n1"]).await;
    old.increment("n1", "visits", "first").await;
    old.kill("n1").await;

    let cli = |rig: &Rig, name| {
        let directory = rig.data_dir(name).display().to_string();
        Cli::default()
            .env(
                "GREENROOM__CLUSTER__VOTERS",
                &rig.settings["cluster.voters"],
            )
            .env("GREENROOM__SHARDING__SHARD_COUNT", "16")
            .env("GREENROOM__NODE__NAME", name)
            .env("GREENROOM__NODE__DATA_DIR", &directory)
    };

    let file = format!("{}/file", old.dir.path().display());
    cli(&old, "n1").ok(&format!("export {file}")).await;
    let mut new = Rig::new(3, 3);
    let names = ["n1", "n2"];
    new.settings.insert("cluster.id", "1".to_owned());

    for name in names {
        let cli = cli(&new, name).env("GREENROOM__CLUSTER__ID", "1");
        cli.ok(&format!("import {file}")).await;
        new.spawn(name);
    }

    let has_stopped = |name: &&str| new.log(name).contains("from separate clusters");
    eventually("one stops", async || names.iter().any(has_stopped)).await;
}

struct Meter;

#[entity(name = "meters", key = u32, state = (), event = ())]
impl Meter {
    fn apply((): &mut (), (): &()) {}

    #[message]
    fn tick(&self, ctx: &mut EntityContext<Self>) {
        ctx.persist(());
        ctx.persist(());
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn read_model_that_is_ahead_of_its_cursors_gets_each_event_once() {
    let server = Server::start().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let cli = Cli::default();
    let url = server.connection_string();
    let dir = directory.path();
    server.psql("CREATE TABLE ticks (meter bigint, number bigint)");

    let count = || server.query("SELECT count(*) || ' ' || count(DISTINCT ticks) FROM ticks");
    // The second cluster does not run the projection, so its progress spans two imports.
    for (id, shards) in [4, 7, 2, 5].into_iter().enumerate() {
        let config = configure(dir, id, shards, &format!("postgres.url = {url:?}"));
        if id > 0 {
            cli.ok(&format!("import {}/{id}.export {config}", dir.display()))
                .await;
        }

        let system = System::new("meters");
        let cluster = Cluster::builder()
            .file(dir.join(format!("{id}.toml")))
            .node_name("n0")
            .start(&system)
            .await
            .unwrap();

        let meters = cluster.durable(|_| Meter).await.unwrap();
        for key in 0..10 {
            meters.get(&key).tick().timeout(DEADLINE).await.unwrap();
        }

        let projection = Projection::exactly_once(
            "ticks",
            &Postgres::new(&url).unwrap(),
            |sql, item: FeedItem<Meter>| async move {
                let insert = format!("INSERT INTO ticks VALUES ({}, {})", item.key, item.number);
                Ok(sql.batch_execute(&insert).await?)
            },
        );

        if id != 1 {
            let projection = cluster.project(projection).await.unwrap();
            for is_rebuilt in [false, id == 3] {
                if is_rebuilt {
                    projection.control(ProjectionAction::Pause).await.unwrap();
                    server.psql("TRUNCATE ticks");
                    projection.control(ProjectionAction::Rebuild).await.unwrap();
                }

                for key in 0..10 {
                    projection.wait_for(&key, DEADLINE).await.unwrap();
                }

                assert_eq!(count().trim(), format!("{0} {0}", 20 * (id + 1)));
            }
        }

        cluster
            .journal("notes")
            .expect("the node has a name")
            .claim("the test")
            .await
            .unwrap();
        system.shutdown().await.unwrap();

        // As if the first node had crashed when it had stored the offset 1 for two of its shards.
        server.psql(
            r"UPDATE greenroom_shop0.greenroom_records SET value = set_byte(value, 1, 1)
              WHERE key = '\x00'::bytea || 'ticks' AND shard % 2 = 0 AND get_byte(value, 1) > 0",
        );

        let export = format!("export {}/{}.export {config}", dir.display(), id + 1);
        cli.fails(&export, &["greenroom_journal", "--leave-journals"])
            .await;
        let exported = cli.json(&format!("{export} --leave-journals")).await;
        assert_contains(&exported["left_behind"].to_string(), &["greenroom_journal"]);
    }
}
