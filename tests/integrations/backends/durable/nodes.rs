//! [`Nodes`]: three voters that host [`Peer`]s, each in a child process of the test binary.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, io, thread};

use greenroom::System;
use greenroom::cluster::Cluster;
use greenroom::durable::DurableConfig;
use greenroom_support::child::Process;
use greenroom_support::postgres::Server;
use tempfile::TempDir;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::peer::Peer;
use crate::shop::{VOTERS, start_in};

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// The environment variable with the configuration of a child process.
const CONFIG: &str = "GREENROOM_TEST_NODE";

/// Dropping it kills the processes.
pub(super) struct Nodes {
    processes: BTreeMap<String, Process>,
    shared_config: String,
    database: Option<Server>,
    directory: TempDir,
}

impl Nodes {
    /// Starts the voters on the loopback address `ip`. No other test may use that address, so that
    /// the port of a node stays free while it is down.
    pub(super) fn start(ip: &str, database: Option<Server>) -> Self {
        let mut config = vec!["sharding = {shard_count = 6, lease_duration = '2s'}".to_owned()];
        let ports = VOTERS.map(|_| TcpListener::bind((ip, 0)).expect("find a free port"));
        for (name, port) in VOTERS.into_iter().zip(ports) {
            let address = port.local_addr().expect("the port is bound");
            config.push(format!("cluster.voters.{name} = '{address}'"));
        }

        let url = database.as_ref().map(Server::connection_string);
        config.extend(url.map(|url| format!("postgres.url = {url:?}")));

        let mut nodes = Self {
            processes: BTreeMap::new(),
            shared_config: config.join("\n"),
            database,
            directory: TempDir::new().expect("create a directory"),
        };
        nodes.start_missing();

        nodes
    }

    /// Returns the configuration of the node `name`, which need not be a voter.
    pub(super) fn config(&self, name: &str) -> String {
        let shared = &self.shared_config;
        let data = self.directory.path().join(name);
        format!("{shared}\nnode = {{name = '{name}', data_dir = {data:?}}}")
    }

    /// Starts the voters that have been stopped or killed.
    pub(super) fn start_missing(&mut self) {
        for name in VOTERS {
            if self.processes.contains_key(name) {
                continue;
            }

            let mut command = Command::new(env::current_exe().expect("the test binary has a path"));
            command
                .args(["durable::nodes::child_process", "--exact", "--nocapture"])
                .env(CONFIG, self.config(name))
                .stdin(Stdio::piped())
                .stdout(Stdio::null());
            self.processes
                .insert(name.to_owned(), Process::spawn(&mut command));
        }
    }

    /// Shuts the node down gracefully.
    pub(super) async fn stop(&mut self, name: &str) {
        let mut process = self.take_running(name);
        process.close_stdin();
        let status = process.wait_for_exit(TIMEOUT).await;
        assert!(status.success(), "{name} failed to shut down: {status}");
    }

    /// Kills the node with SIGKILL.
    pub(super) fn kill(&mut self, name: &str) {
        self.take_running(name).kill();
    }

    pub(super) fn kill_all(&mut self) {
        for name in VOTERS {
            self.kill(name);
        }
    }

    /// Crashes and restarts whatever stores the entities: the database, or else all voters.
    pub(super) fn crash_store(&mut self) {
        if let Some(database) = &self.database {
            database.kill();
            database.start_process();
        } else {
            self.kill_all();
            self.start_missing();
        }
    }

    fn take_running(&mut self, name: &str) -> Process {
        let mut process = self.processes.remove(name).expect("the node was started");
        let status = process.exit_status();
        assert_eq!(status, None, "{name} has exited by itself");
        process
    }
}

/// The entry point of a child process. It runs until its standard input closes, so it also ends if
/// the test is killed.
#[tokio::test(flavor = "multi_thread")]
async fn child_process() {
    let Ok(config) = env::var(CONFIG) else {
        return;
    };

    let (close, closed) = oneshot::channel::<()>();
    thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(close);
    });

    let system = System::new("shop");
    let run = async {
        let cluster = start_in(system.clone(), Cluster::builder().toml(&config)).await;
        let node = cluster.node().name().to_owned();
        let config = DurableConfig::default().max_attempts(2);
        let peers = cluster.durable_with(config, move |_| Peer { node: node.clone() });
        peers.await.unwrap();

        system.failed().await
    };

    tokio::select! {
        biased;
        _ = closed => {}
        failure = run => panic!("the node has failed: {failure:#}"),
    }

    timeout(TIMEOUT, system.shutdown()).await.unwrap().unwrap();
}
