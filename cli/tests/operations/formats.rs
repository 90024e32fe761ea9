//! The data of the current format must stay readable, and that of another one must be refused.
//!
//! Never change an archive in `formats/`. `GREENROOM_GOLDEN=write` creates those that are missing.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use greenroom_harness::http::send;
use greenroom_harness::{Cli, Rig, assert_contains};
use greenroom_support::wait::eventually;
use greenroom_support::{etcd, postgres};
use rustix::process::Signal;

use crate::recovery::lose_disk;

const REFUSAL: &str = "format that this release cannot read";

/// Where a cluster stores its data, apart from the data directory.
#[derive(Default)]
struct Servers {
    postgres: Option<postgres::Server>,
    etcd: Option<etcd::Server>,
}

fn run(rig: &Rig, program: &str, arguments: &[&str]) {
    let mut command = Command::new(program);
    let output = command.args(arguments).current_dir(rig.dir.path()).output();
    let output = output.unwrap_or_else(|error| panic!("cannot run {program}: {error}"));
    assert!(output.status.success(), "{output:?}");
}

fn path(rig: &Rig, file: &str) -> String {
    rig.dir.path().join(file).display().to_string()
}

fn rig(servers: &Servers) -> Rig {
    let mut rig = Rig::new(1, usize::from(servers.etcd.is_none()));
    if let Some(server) = &servers.postgres {
        rig.settings
            .insert("postgres.url", server.connection_string());
    }

    if let Some(server) = &servers.etcd {
        rig.settings
            .insert("etcd.endpoints", server.url().to_owned());
    }

    rig
}

/// Returns the command with the configuration of the stopped node.
fn offline(rig: &Rig) -> Cli {
    let shard_count = &rig.settings["sharding.shard_count"];
    let voters = &rig.settings["cluster.voters"];
    Cli::default()
        .env("GREENROOM__CLUSTER__VOTERS", voters)
        .env("GREENROOM__NODE__NAME", "n1")
        .env("GREENROOM__NODE__DATA_DIR", &path(rig, "n1"))
        .env("GREENROOM__SHARDING__SHARD_COUNT", shard_count)
}

async fn write(archive: &str, servers: &Servers) {
    let mut rig = rig(servers);
    rig.start(&["n1"]).await;

    for key in ["first", "second"] {
        rig.increment("n1", "visits", key).await;
    }

    // The timer does not fire for a century.
    for path in ["kv/greeting", "counters/visits/timer?seconds=3000000000"] {
        let url = format!("http://{}/{path}", rig.nodes["n1"].http);
        let put = async || send(rig.client.put(&url).body("hello")).await.0 == 200;
        eventually("it is stored", put).await;
    }

    if servers.postgres.is_none() {
        let save = format!("backup save {}", path(&rig, "backup"));
        rig.cli("n1").ok(&save).await;
    }

    assert!(rig.stop("n1", Signal::TERM).await);
    if let Some(server) = &servers.postgres {
        let url = server.connection_string();
        run(&rig, "pg_dump", &["--file=dump.sql", &url]);
    } else {
        let export = format!("export {}", path(&rig, "export"));
        offline(&rig).ok(&export).await;
    }

    if let Some(server) = &servers.etcd {
        server.etcdctl(&["snapshot", "save", &path(&rig, "etcd.db")]);
    }

    // Request IDs expire after a day, so the reader's clock starts an hour after this one.
    let log = fs::metadata(path(&rig, "n1.log")).expect("the node has a log");
    let start_time = (log.mtime() + 3_600).to_string();
    fs::write(path(&rig, "start_time"), start_time).expect("write the time");
    fs::remove_file(path(&rig, "n1.log")).expect("remove the log");

    let arguments = ["--owner=0", "--group=0", "-czf", archive, "."];
    run(&rig, "tar", &arguments);
}

/// Puts the data of the archive `name` into a new rig and into `servers`.
async fn restore(name: &str, servers: &Servers) -> Rig {
    let package = env!("CARGO_MANIFEST_DIR");
    let archive = format!("{package}/tests/operations/formats/{name}.tar.gz");
    if env::var("GREENROOM_GOLDEN").is_ok_and(|mode| mode == "write")
        && !Path::new(&archive).exists()
    {
        write(&archive, servers).await;
    }

    let mut rig = rig(servers);
    run(&rig, "tar", &["-xzf", &archive]);
    let start_time = fs::read_to_string(path(&rig, "start_time")).expect("the archive has a time");
    rig.env.insert("START_TIME", start_time);

    if let Some(server) = &servers.postgres {
        server.psql("DROP SCHEMA IF EXISTS greenroom_greenroom CASCADE");
        let url = server.connection_string();
        let arguments = ["--set=ON_ERROR_STOP=1", "--file=dump.sql", &url];
        run(&rig, "psql", &arguments);
    }

    if let Some(server) = &servers.etcd {
        server.restore(&rig.dir.path().join("etcd.db"));
    }

    rig
}

async fn read(rig: &mut Rig, source: &str) {
    rig.start(&["n1"]).await;
    assert_eq!(rig.increment("n1", "visits", "first").await, 1, "{source}");
    assert_eq!(rig.increment("n1", "visits", "third").await, 3, "{source}");
    assert_eq!(rig.get("n1", "/kv/greeting").await.1, "hello", "{source}");

    let url = format!("http://{}/counters/visits/timer", rig.nodes["n1"].http);
    assert_eq!(send(rig.client.delete(url)).await.1, "true", "{source}");
    assert!(rig.stop("n1", Signal::TERM).await);
}

#[tokio::test]
async fn data_directory_backup_and_export_are_read_unless_they_are_newer_smoke() {
    let mut rig = restore("embedded-2", &Servers::default()).await;
    read(&mut rig, "data directory").await;

    rig.settings.insert("cluster.id", "1".to_owned());
    let cli = offline(&rig).env("GREENROOM__CLUSTER__ID", "1");
    let directory = path(&rig, "n1");
    let restore = format!("backup restore --node n1 --cluster-id 1 --data-dir {directory}");
    for (file, command) in [("backup", restore.as_str()), ("export", "import")] {
        let file = path(&rig, file);
        let newer = path(&rig, "newer");
        let mut bytes = fs::read(&file).unwrap();

        // The version follows the eight magic bytes.
        bytes[8] = u8::MAX;
        fs::write(&newer, bytes).unwrap();
        lose_disk(&rig, "n1");
        cli.fails(&format!("{command} {newer}"), &["that wrote it"])
            .await;
        cli.ok(&format!("{command} {file}")).await;
        read(&mut rig, &file).await;
    }
}

#[tokio::test]
async fn older_data_directory_and_export_are_refused_smoke() {
    let mut rig = restore("embedded-1", &Servers::default()).await;
    rig.spawn("n1");
    assert_contains(&rig.failure("n1").await, &[REFUSAL]);

    lose_disk(&rig, "n1");
    let cli = offline(&rig).env("GREENROOM__CLUSTER__ID", "1");
    let import = format!("import {}", path(&rig, "export"));
    cli.fails(&import, &["that wrote it"]).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn database_is_read_unless_it_is_newer_smoke() {
    let servers = Servers {
        postgres: Some(postgres::Server::start().unwrap()),
        etcd: None,
    };
    let mut rig = restore("postgres-2", &servers).await;
    read(&mut rig, "database").await;

    let server = servers.postgres.as_ref().unwrap();
    server.psql(
        "ALTER FUNCTION greenroom_greenroom.greenroom_read_v2 RENAME TO greenroom_read_v99;
        CREATE TABLE before AS TABLE greenroom_greenroom.greenroom_records",
    );
    rig.spawn("n1");

    // As for other faults of a database, the node keeps running, but does not become ready.
    let is_refused = async || rig.log("n1").matches(REFUSAL).count() >= 3;
    eventually("the node reports the format repeatedly", is_refused).await;
    assert_eq!(rig.get("n1", "/readyz").await.0, 503);

    server.psql(
        "DO $$ BEGIN
            ASSERT (SELECT array_agg(it::text ORDER BY it::text) FROM before it) =
                (SELECT array_agg(it::text ORDER BY it::text)
                 FROM greenroom_greenroom.greenroom_records it);
        END $$",
    );
}

#[tokio::test]
#[ignore = "requires etcd and PostgreSQL"]
async fn etcd_keys_are_read_unless_they_are_newer_smoke() {
    let servers = Servers {
        postgres: Some(postgres::Server::start().unwrap()),
        etcd: Some(etcd::Server::start()),
    };
    let mut rig = restore("etcd-2", &servers).await;
    read(&mut rig, "etcd").await;

    let server = servers.etcd.as_ref().unwrap();
    let key = "/greenroom/greenroom/settings";
    let settings = || server.etcdctl(&["get", "--print-value-only", key]);
    let newer = settings().replace("format=1", "format=99");
    server.etcdctl(&["put", key, newer.trim_end()]);
    rig.spawn("n1");
    assert_contains(&rig.failure("n1").await, &[REFUSAL]);
    assert_eq!(settings(), newer);
}
