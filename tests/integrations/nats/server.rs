//! [`Server`]: a NATS server with JetStream for one test.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use async_nats::{Client, ConnectOptions};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::WAIT_TIMEOUT;

/// A server on loopback, with its data in a temporary directory. It is killed on drop.
pub(crate) struct Server {
    process: Child,
    port: String,
    dir: TempDir,
}

impl Server {
    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        // With -1, the server selects a free port.
        let (process, port) = spawn(dir.path(), "-1").await;
        Self { process, port, dir }
    }

    pub(crate) fn url(&self) -> String {
        format!("nats://127.0.0.1:{}", self.port)
    }

    /// Returns a client that reconnects without the default backoff of up to 4 s.
    pub(crate) async fn connect(&self) -> Client {
        let options = ConnectOptions::new().reconnect_delay_callback(|_| Duration::from_millis(50));
        options.connect(self.url()).await.expect("connect to NATS")
    }

    /// Stops the server immediately, without a clean shutdown.
    pub(crate) async fn kill(&mut self) {
        self.process.kill().await.expect("kill nats-server");
    }

    /// Starts the server on the same port and data, after [`kill`](Self::kill).
    pub(crate) async fn start_again(&mut self) {
        self.process = spawn(self.dir.path(), &self.port).await.0;
    }
}

/// Returns the process and its port, once it accepts clients.
async fn spawn(dir: &Path, port: &str) -> (Child, String) {
    let mut process = Command::new("nats-server")
        .args(["--jetstream", "--addr", "127.0.0.1", "--port", port])
        .arg("--store_dir")
        .arg(dir)
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("nats-server is installed");

    // The pipe stays with the process, which would die of writing to a closed one.
    let stderr = process.stderr.as_mut().expect("stderr is piped");
    let mut stderr = BufReader::new(stderr);
    let mut log = String::new();
    while !log.contains("Server is ready") {
        let read = timeout(WAIT_TIMEOUT, stderr.read_line(&mut log)).await;
        assert!(matches!(read, Ok(Ok(1..))), "NATS did not start:\n{log}");
    }

    let port_in = |line: &str| {
        let (_, port) = line.split_once("client connections on 127.0.0.1:")?;
        Some(port.to_owned())
    };
    let port = log.lines().find_map(port_in).expect("the log has the port");
    (process, port)
}
