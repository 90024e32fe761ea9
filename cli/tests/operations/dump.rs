//! Dumps of PostgreSQL, and the sagas that start after one was restored.

use std::future::ready;
use std::path::Path;

use greenroom::System;
use greenroom::cluster::{Cluster, backup};
use greenroom::saga::{IdempotencyKey, SagaDefinition, SagaOutcome, StepContext, StepError};
use greenroom_harness::{Cli, Rig, assert_contains};
use greenroom_support::postgres::Server;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::sync::mpsc;

/// A dump of the schema of a cluster with the default name.
pub(crate) struct Dump {
    url: String,
    dir: TempDir,
}

impl Dump {
    pub(crate) async fn take(url: &str) -> Self {
        let dump = Self {
            url: url.to_owned(),
            dir: TempDir::new().expect("create a directory"),
        };
        let schema = "--schema=greenroom_greenroom";
        dump.run("pg_dump", &["--format=custom", schema, "--file=dump"])
            .await;

        dump
    }

    pub(crate) async fn restore(&self) {
        let rename = "ALTER SCHEMA greenroom_greenroom RENAME TO old_greenroom";
        self.run("psql", &["--command", rename]).await;
        self.run("pg_restore", &["--single-transaction", "dump"])
            .await;
        self.run("psql", &["--command", "DROP SCHEMA old_greenroom CASCADE"])
            .await;
    }

    async fn run(&self, program: &str, arguments: &[&str]) {
        let mut command = Command::new(program);
        command.args(["--dbname", &self.url]).args(arguments);

        let output = command
            .current_dir(&self.dir)
            .output()
            .await
            .expect(program);
        assert!(output.status.success(), "{program} failed: {output:?}");
    }
}

fn sole_voter() -> greenroom::cluster::ClusterBuilder {
    let address = greenroom_support::ports::reserve().to_string();
    Cluster::builder()
        .node_name("local")
        .voters([("local", address)])
}

/// Starts a cluster of one node, runs `saga` orchestrated and choreographed, and stops
/// the cluster. Returns the two idempotency keys.
async fn run_sagas(dir: &Path, url: &str, id: u8, saga: &str) -> [IdempotencyKey; 2] {
    let system = System::new("shop");
    let builder = sole_voter().data_dir(dir).postgres(url).cluster_id(id);
    let cluster = builder.start(&system).await.expect("start the node");
    cluster.resume_tasks().await.expect("the node leads");

    let (sender, mut keys) = mpsc::channel(16);
    let definition = |name: &str| {
        let sender = sender.clone();
        let step = move |step: StepContext<u32>| {
            _ = sender.try_send(step.idempotency_key().clone());
            ready(Ok::<_, StepError>(()))
        };
        let builder = SagaDefinition::builder(name).retriable("pay", [], step);
        builder.build().expect("a valid definition")
    };

    let shared = cluster.sagas("orders", definition("order")).await;
    let shared = shared.expect("start the sagas");

    // Waits for all buckets. One that is missing from the dump would get a new executor name.
    shared.in_flight().await.expect("list the sagas");
    let outcome = shared.run(saga, 1).await;
    assert_eq!(outcome.expect("run the saga"), Ok(()));

    let service = cluster
        .choreography("refunds", definition("refund"), &["pay"])
        .await;
    let outcome = service.expect("start the service").run(saga, 1).await;
    assert_eq!(outcome.expect("run the saga"), SagaOutcome::Completed);

    system.shutdown().await.expect("stop the node");
    [(); 2].map(|()| keys.try_recv().expect("the step has run"))
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn new_sagas_do_not_reuse_the_keys_of_those_that_a_restore_has_lost() {
    let server = Server::start_with_options("-c fsync=off").unwrap();
    let dir = TempDir::new().unwrap();
    let url = server.connection_string();
    run_sagas(dir.path(), &url, 0, "dumped").await;

    // A node with a wrong ID must not use that ID up.
    let stray_dir = TempDir::new().unwrap();
    let system = System::new("shop");
    let stray = sole_voter().data_dir(stray_dir.path()).postgres(&url);
    drop(stray.cluster_id(9).start(&system).await);
    drop(system.shutdown().await);

    let dump = Dump::take(&url).await;

    let mut lost = run_sagas(dir.path(), &url, 0, "lost").await;
    for id in [1, 2] {
        dump.restore().await;
        backup::force_new_cluster(dir.path(), id).await.unwrap();

        let new = run_sagas(dir.path(), &url, id, "lost").await;
        for (new, lost) in new.iter().zip(&lost) {
            assert!(new.saga > lost.saga, "{new:?} after {lost:?}");
        }

        // Only an orchestrator has epochs, and names its buckets before their first saga.
        assert_eq!(new[0].executor, lost[0].executor);
        assert!(new[0].epoch > lost[0].epoch, "{new:?} after {lost:?}");

        lost = new;
    }
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn one_command_accepts_the_restored_database_of_a_cluster_on_postgres_alone() {
    let server = Server::start_with_options("-c fsync=off").unwrap();
    let url = server.connection_string();
    let mut rig = Rig::new(1, 0);
    rig.settings.insert("postgres.url", url.clone());
    rig.start(&["n1"]).await;

    rig.increment("n1", "visits", "dumped").await;
    let dump = server.dump("greenroom_greenroom");
    rig.increment("n1", "visits", "lost").await;
    rig.kill("n1").await;
    server.restore(&dump);

    rig.spawn("n1");
    assert_contains(&rig.failure("n1").await, &["greenroom raise-cluster-id"]);

    let cli = Cli::default().env("GREENROOM__POSTGRES__URL", &url);
    cli.fails("raise-cluster-id 0", &["give a higher one"])
        .await;
    let location = "the schema \"greenroom_greenroom\" of the database \"postgres\" at /";
    assert_contains(&cli.ok("raise-cluster-id 1").await, &[location, ":5432"]);

    rig.start(&["n1"]).await;
    cli.fails("raise-cluster-id 2", &[location, "n1 is running"])
        .await;
    assert_eq!(rig.increment("n1", "visits", "new").await, 2);

    let (_, metrics) = rig.get("n1", "/metrics").await;
    let mut lines = metrics.lines();
    let paused = lines.find(|line| line.starts_with("greenroom_shards_paused"));
    assert!(!paused.unwrap().ends_with(" 0"), "the work is not paused");
}
