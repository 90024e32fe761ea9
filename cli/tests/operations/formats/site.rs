//! [`Site`]: a cluster with its servers, whose data can be packed into an archive.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use greenroom_harness::{Cli, Rig, program};
use greenroom_support::{etcd, postgres};

use crate::recovery::lose_disk;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Backend {
    Embedded,
    /// Raft, with the entities in PostgreSQL.
    Postgres,
    /// etcd, with the entities in PostgreSQL.
    Etcd,
    PostgresAlone,
}

/// The nodes come first, so that they stop before their servers.
pub(super) struct Site {
    pub(super) rig: Rig,
    pub(super) backend: Backend,
    pub(super) postgres: Option<postgres::Server>,
    pub(super) etcd: Option<etcd::Server>,
}

/// Returns the program `name` of the release that wrote `format`.
pub(super) fn old_program(format: u32, name: &str) -> PathBuf {
    let directory = env::var_os("GREENROOM_OLD_NODES");
    let directory = directory.expect("`GREENROOM_OLD_NODES` names the output of `.ci/old_nodes`");
    Path::new(&directory).join(format!("{format}/{name}"))
}

pub(super) fn archive_path(name: &str) -> String {
    let package = env!("CARGO_MANIFEST_DIR");
    format!("{package}/tests/operations/formats/{name}.tar.gz")
}

impl Site {
    pub(super) fn new(backend: Backend, node_count: usize) -> Self {
        let has_voters = matches!(backend, Backend::Embedded | Backend::Postgres);
        let mut rig = Rig::new(node_count, if has_voters { node_count } else { 0 });

        let postgres = (backend != Backend::Embedded).then(|| {
            let server = postgres::Server::start().expect("PostgreSQL is installed");
            rig.settings
                .insert("postgres.url", server.connection_string());
            server
        });
        let etcd = (backend == Backend::Etcd).then(|| {
            let server = etcd::Server::start();
            rig.settings
                .insert("etcd.endpoints", server.url().to_owned());
            server
        });

        Self {
            rig,
            backend,
            postgres,
            etcd,
        }
    }

    /// Returns a site with the data of the archive `name`.
    pub(super) fn unpack(backend: Backend, name: &str) -> Self {
        let mut site = Self::new(backend, 1);
        site.run("tar", &["-xzf", &archive_path(name)]);

        let start_time = fs::read_to_string(site.path("start_time"));
        let start_time = start_time.expect("the archive has a time");
        site.rig.env.insert("START_TIME", start_time);

        if let Some(server) = &site.postgres {
            let url = server.connection_string();
            site.run("psql", &["--set=ON_ERROR_STOP=1", "--file=dump.sql", &url]);
        }
        if let Some(server) = &site.etcd {
            server.restore(&site.rig.dir.path().join("etcd.db"));
        }

        site
    }

    /// Writes the archive `name`, once the node has stopped.
    pub(super) fn pack(&self, name: &str) {
        if let Some(server) = &self.postgres {
            let url = server.connection_string();
            self.run("pg_dump", &["--file=dump.sql", &url]);
        }
        if let Some(server) = &self.etcd {
            server.etcdctl(&["snapshot", "save", &self.path("etcd.db")]);
        }

        fs::write(self.path("start_time"), self.an_hour_later()).expect("write the time");
        fs::remove_file(self.path("n1.log")).expect("remove the log");

        let archive = archive_path(name);
        self.run("tar", &["--owner=0", "--group=0", "-czf", &archive, "."]);
    }

    /// Returns a `START_TIME` after the last line of the log. Request IDs expire only after a day.
    pub(super) fn an_hour_later(&self) -> String {
        let log = fs::metadata(self.path("n1.log")).expect("the node has a log");
        (log.mtime() + 3_600).to_string()
    }

    pub(super) fn use_old_release(&mut self, format: u32) {
        self.rig.program = old_program(format, "test_node");
    }

    pub(super) fn use_this_release(&mut self) {
        self.rig.program = program("test_node");
    }

    pub(super) fn database(&self) -> &postgres::Server {
        self.postgres.as_ref().expect("the backend has a database")
    }

    /// Returns the definitions and the rows of the cluster's schema.
    pub(super) fn dump(&self) -> String {
        let server = self.database();
        let mut command = server.client("pg_dump");
        command.args(["--schema=greenroom_greenroom", &server.connection_string()]);
        let output = command.output().expect("run pg_dump");
        assert!(output.status.success(), "{output:?}");

        // The commands for psql have a random key.
        let dump = String::from_utf8_lossy(&output.stdout);
        let is_command =
            |line: &&str| line.starts_with("\\restrict") || line.starts_with("\\unrestrict");
        Vec::from_iter(dump.lines().filter(|line| !is_command(line))).join("\n")
    }

    pub(super) fn path(&self, file: &str) -> String {
        self.rig.dir.path().join(file).display().to_string()
    }

    pub(super) fn run(&self, program: &str, arguments: &[&str]) {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(self.rig.dir.path());
        let output = command.output();
        let output = output.unwrap_or_else(|error| panic!("cannot run {program}: {error}"));
        assert!(output.status.success(), "{output:?}");
    }

    /// Returns the command with the configuration of the stopped node.
    pub(super) fn offline(&self) -> Cli {
        let variables = [
            ("cluster.id", "GREENROOM__CLUSTER__ID"),
            ("cluster.voters", "GREENROOM__CLUSTER__VOTERS"),
            ("postgres.url", "GREENROOM__POSTGRES__URL"),
            ("sharding.shard_count", "GREENROOM__SHARDING__SHARD_COUNT"),
        ];

        let mut cli = Cli::default()
            .env("GREENROOM__NODE__NAME", "n1")
            .env("GREENROOM__NODE__DATA_DIR", &self.path("n1"));
        for (key, variable) in variables {
            if let Some(value) = self.rig.settings.get(key) {
                cli = cli.env(variable, value);
            }
        }
        cli
    }

    /// Empties the node, and makes it that of a recovered cluster on the embedded store.
    pub(super) fn lose_data(&mut self) {
        lose_disk(&self.rig, "n1");
        self.rig.settings.remove("postgres.url");
        self.rig.settings.insert("cluster.id", "1".to_owned());
    }

    pub(super) fn restore_command(&self) -> String {
        let directory = self.path("n1");
        format!("backup restore --node n1 --cluster-id 1 --data-dir {directory}")
    }
}
