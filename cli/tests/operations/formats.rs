//! Stored data of the current format, which must stay readable, and of earlier ones, which must be
//! refused.
//!
//! Never change an archive in `formats/`. After a change of a stored format, add new ones with
//! `GREENROOM_GOLDEN=write`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use greenroom_support::postgres;
use rustix::process::Signal;

use crate::rig::{Rig, assert_contains, eventually, send};

fn run(rig: &Rig, program: &str, arguments: &[&str]) {
    let mut command = Command::new(program);
    let output = command.args(arguments).current_dir(rig.dir.path()).output();
    let output = output.unwrap_or_else(|error| panic!("cannot run {program}: {error}"));
    assert!(output.status.success(), "{output:?}");
}

fn rig(postgres: Option<&postgres::Server>) -> Rig {
    let mut rig = Rig::new(1, 1);
    let url = postgres.map(|server| ("postgres.url", server.connection_string()));
    rig.settings.extend(url);
    rig
}

async fn write(archive: &str, postgres: Option<&postgres::Server>) {
    let mut rig = rig(postgres);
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
    assert!(rig.stop("n1", Signal::TERM).await);
    let mut arguments = vec![
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "-czf",
        archive,
        "n1",
    ];
    if let Some(server) = postgres {
        run(
            &rig,
            "pg_dump",
            &["--file=dump.sql", &server.connection_string()],
        );
        arguments.push("dump.sql");
    }
    run(&rig, "tar", &arguments);
}

fn restore(archive: &str, postgres: Option<&postgres::Server>) -> Rig {
    let mut rig = rig(postgres);
    run(&rig, "tar", &["-xzf", archive]);
    // Request IDs expire after a day, so the node starts an hour after the archive was written.
    let data = fs::metadata(rig.data_dir("n1")).expect("the archive has a data directory");
    let start_time = data.mtime() + 3_600;
    rig.env.insert("START_TIME", start_time.to_string());
    if let Some(server) = postgres {
        server.psql("DROP SCHEMA IF EXISTS greenroom_greenroom CASCADE");
        let restore = [
            "--set=ON_ERROR_STOP=1",
            "--file=dump.sql",
            &server.connection_string(),
        ];
        run(&rig, "psql", &restore);
    }
    rig
}

async fn refuse(archive: &str, postgres: Option<&postgres::Server>) {
    let mut rig = restore(archive, postgres);
    let copy = "CREATE TABLE before AS TABLE greenroom_greenroom.greenroom_records";
    postgres.inspect(|server| server.psql(copy));
    rig.spawn("n1");
    assert_contains(
        &rig.failure("n1").await,
        &["format that this release cannot read"],
    );
    let compare = "DO $$ BEGIN
        ASSERT (SELECT array_agg(it::text ORDER BY it::text) FROM before it) =
            (SELECT array_agg(it::text ORDER BY it::text)
             FROM greenroom_greenroom.greenroom_records it);
        DROP TABLE before;
    END $$";
    postgres.inspect(|server| server.psql(compare));
}

async fn read(archive: &str, postgres: Option<&postgres::Server>) {
    let mut rig = restore(archive, postgres);
    rig.start(&["n1"]).await;
    assert_eq!(rig.increment("n1", "visits", "first").await, 1, "{archive}");
    assert_eq!(rig.increment("n1", "visits", "third").await, 3, "{archive}");
    assert_eq!(rig.get("n1", "/kv/greeting").await.1, "hello", "{archive}");
    let url = format!("http://{}/counters/visits/timer", rig.nodes["n1"].http);
    assert_eq!(send(rig.client.delete(url)).await.1, "true", "{archive}");
}

/// Reads the archives `formats/KIND-N.tar.gz`, numbered from 1.
async fn check(kind: &str, postgres: Option<&postgres::Server>) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/operations/formats");
    let archive = |number: u32| directory.join(format!("{kind}-{number}.tar.gz"));
    let text = |path: PathBuf| path.display().to_string();
    let mut count = (1..).take_while(|number| archive(*number).exists()).count() as u32;
    if std::env::var_os("GREENROOM_GOLDEN").is_some_and(|it| it == "write") {
        fs::create_dir_all(&directory).expect("create the directory");
        count += 1;
        write(&text(archive(count)), postgres).await;
    }
    assert!(count > 0, "there is no archive in {}", directory.display());
    for number in 1..count {
        refuse(&text(archive(number)), postgres).await;
    }
    read(&text(archive(count)), postgres).await;
}

#[tokio::test]
async fn data_directories_are_read_or_refused_by_their_format() {
    check("embedded", None).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn databases_are_read_or_refused_by_their_format() {
    check("postgres", Some(&postgres::Server::start().unwrap())).await;
}
