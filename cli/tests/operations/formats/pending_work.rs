//! The work that an earlier release has left pending finishes, with the same idempotency keys.
//!
//! `tests/harness/node/pending.rs` has that work.

use std::collections::BTreeSet;
use std::path::Path;
use std::{env, fs};

use greenroom_harness::http::send;
use greenroom_support::wait::{Wait, eventually};
use rustix::process::Signal;

use super::site::{Backend, Site, archive_path, old_program};

/// What the order has recorded in the end.
const FINISHED: &str = "messages: Done(5)
outcome: Done(2)
placed
saga: Done(3)
task: Done(1)
timer";

/// The task and the two sagas that call the provider.
const CALLERS: usize = 3;

impl Site {
    pub(super) async fn post(&self, node: &str, path: &str) -> (u16, String) {
        let url = format!("http://{}{path}", self.rig.nodes[node].http);
        send(self.rig.client.post(url)).await
    }

    /// Makes the nodes those of `format`, on which no work can finish.
    pub(super) fn hold_work(&mut self, format: u32) {
        self.use_old_release(format);
        self.rig.env.insert("IS_HELD", "1".to_owned());
    }

    pub(super) fn release_work(&mut self) {
        self.use_this_release();
        self.rig.env.remove("IS_HELD");
        self.rig.env.insert("PENDING", "1".to_owned());
    }

    pub(super) async fn begin_work(&self) {
        let is_placed = async || self.post("n1", "/work").await.0 == 200;
        eventually("the order is placed", is_placed).await;

        let have_all_called = async || self.keys().len() == CALLERS;
        eventually("the provider has all keys", have_all_called).await;
    }

    /// Returns each caller with each key that it has used.
    fn keys(&self) -> BTreeSet<String> {
        let keys = fs::read_to_string(self.path("keys")).unwrap_or_default();
        keys.lines().map(str::to_owned).collect()
    }

    /// Returns the keys so far, and makes the provider forget them.
    pub(super) fn take_keys(&self) -> BTreeSet<String> {
        let keys = self.keys();
        assert_eq!(keys.len(), CALLERS, "{keys:?}");
        fs::remove_file(self.path("keys")).expect("the provider has been called");
        keys
    }

    /// Waits until the work has finished, and compares its keys with the `earlier` ones.
    pub(super) async fn expect_finished(&self, earlier: &BTreeSet<String>) {
        let finished = Wait::DEFAULT.until_ok(async || {
            let (_, finished) = self.rig.get("n1", "/work").await;
            let is_complete = finished == FINISHED && self.keys().len() >= CALLERS;
            if is_complete { Ok(()) } else { Err(finished) }
        });
        finished.await;

        assert_eq!(self.take_keys(), *earlier);

        // This decodes the record of the task that had already ended.
        let history = self.rig.cli("n1").json("history orders open").await;
        assert_eq!(history["tasks"].as_array().map(Vec::len), Some(2));
    }

    /// The transaction that was prepared must abort, and free its row for the next one.
    async fn expect_second_commit(&self) {
        let commit = Wait::DEFAULT.until_ok(async || match self.post("n1", "/transaction").await {
            (200, count) => Ok(count),
            failure => Err(failure),
        });
        assert_eq!(commit.await, "2");
    }

    /// A restore may have lost the decision, so the transaction waits for an operator.
    async fn abort_transaction_in_doubt(&self) {
        let cli = self.rig.cli("n1");
        let listed = Wait::DEFAULT.until_ok(async || {
            let listing = cli.json("transactions list").await;
            let id = listing["items"][0]["id"].as_str();
            id.map(str::to_owned).ok_or("no transaction is listed")
        });

        let id = listed.await;
        cli.ok(&format!("transactions resolve --force {id} abort"))
            .await;
    }

    /// Starts the node on recovered data, whose work is paused.
    async fn start_and_resume(&mut self) {
        self.rig.start(&["n1"]).await;
        let cli = self.rig.cli("n1");
        Wait::DEFAULT
            .until_ok(async || cli.run("tasks resume").await)
            .await;
    }

    async fn stop(&mut self) {
        assert!(self.rig.stop("n1", Signal::TERM).await);
    }
}

/// Lets the release of `format` write the archive `name`. Its node is killed in a transaction.
async fn write(backend: Backend, format: u32, name: &str) {
    let mut site = Site::new(backend, 1);
    site.hold_work(format);
    site.rig.start(&["n1"]).await;
    site.begin_work().await;

    let command = old_program(format, "greenroom");
    if backend == Backend::Embedded {
        let save = format!("backup save {}", site.path("backup"));
        site.rig.cli("n1").program(&command).ok(&save).await;
    }

    assert_eq!(site.post("n1", "/transaction").await.1, "prepared");
    site.rig.kill("n1").await;

    if backend == Backend::Embedded {
        let cli = site.offline().program(&command);
        cli.ok(&format!("export {}", site.path("export"))).await;

        // The records of this directory are in a snapshot, and those of the node in its log.
        let cli = cli
            .env("GREENROOM__CLUSTER__ID", "1")
            .env("GREENROOM__NODE__DATA_DIR", &site.path("imported"));
        cli.ok(&format!("import {}", site.path("export"))).await;
    }

    site.pack(name);
}

async fn unpack(backend: Backend, format: u32) -> Site {
    let name = match backend {
        Backend::Embedded => format!("pending-embedded-{format}"),
        Backend::Postgres => format!("pending-postgres-{format}"),
        Backend::Etcd => format!("pending-etcd-{format}"),
        Backend::PostgresAlone => format!("pending-postgres-alone-{format}"),
    };

    let may_write = env::var("GREENROOM_GOLDEN").is_ok_and(|mode| mode == "write");
    if may_write && !Path::new(&archive_path(&name)).exists() {
        write(backend, format, &name).await;
    }

    let mut site = Site::unpack(backend, &name);
    site.release_work();
    site
}

async fn check_in_place(site: &mut Site, keys: &BTreeSet<String>) {
    if site.backend == Backend::PostgresAlone {
        site.offline().ok("raise-cluster-id 1").await;
        site.start_and_resume().await;
        site.abort_transaction_in_doubt().await;
    } else {
        site.rig.start(&["n1"]).await;
    }

    site.expect_finished(keys).await;
    site.expect_second_commit().await;
    site.stop().await;
}

async fn check_recovery(site: &mut Site, command: &str, keys: &BTreeSet<String>) {
    site.lose_data();
    site.offline().ok(command).await;
    site.start_and_resume().await;
    site.expect_finished(keys).await;
    site.stop().await;
}

async fn check_embedded(format: u32) {
    let mut site = unpack(Backend::Embedded, format).await;
    let keys = site.take_keys();
    check_in_place(&mut site, &keys).await;

    let restore = format!("{} {}", site.restore_command(), site.path("backup"));
    check_recovery(&mut site, &restore, &keys).await;

    let import = format!("import {}", site.path("export"));
    check_recovery(&mut site, &import, &keys).await;

    site.lose_data();
    fs::rename(site.path("imported"), site.path("n1")).expect("the archive has an import");
    site.start_and_resume().await;
    site.expect_finished(&keys).await;
}

#[tokio::test]
async fn in_the_files_of_format_1_smoke() {
    check_embedded(1).await;
}

#[tokio::test]
async fn in_the_files_of_format_2() {
    check_embedded(2).await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn in_postgres_and_in_an_export_from_it() {
    for format in [1, 2] {
        let mut site = unpack(Backend::Postgres, format).await;
        let keys = site.take_keys();

        // This release exports the schema before it has migrated it.
        let export = site.path("export");
        let command = format!("export {export} --leave-journals");
        site.offline().ok(&command).await;

        check_in_place(&mut site, &keys).await;
        check_recovery(&mut site, &format!("import {export}"), &keys).await;
    }
}

#[tokio::test]
#[ignore = "requires etcd and PostgreSQL"]
async fn with_etcd() {
    for format in [1, 2] {
        let mut site = unpack(Backend::Etcd, format).await;
        let keys = site.take_keys();
        check_in_place(&mut site, &keys).await;
    }
}

/// Format 1 had no such clusters.
#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn on_postgres_alone() {
    let mut site = unpack(Backend::PostgresAlone, 2).await;
    let keys = site.take_keys();
    check_in_place(&mut site, &keys).await;
}
