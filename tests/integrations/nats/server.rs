//! [`Server`]: a NATS server with JetStream for one test.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use async_nats::{Client, ConnectOptions};
use greenroom_support::child::Process;
use tempfile::TempDir;

/// A server on loopback, with its data in a temporary directory. It is killed on drop.
pub(crate) struct Server {
    process: Process,
    port: String,
    dir: TempDir,
}

impl Server {
    pub(crate) fn start() -> Self {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        // With -1, the server selects a free port.
        let (process, port) = spawn(dir.path(), "-1");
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
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts the server on the same port and data, after [`kill`](Self::kill).
    pub(crate) fn start_again(&mut self) {
        self.process = spawn(self.dir.path(), &self.port).0;
    }
}

/// Returns the process and its port, once it accepts clients.
fn spawn(dir: &Path, port: &str) -> (Process, String) {
    let mut process = Process::spawn(
        Command::new("nats-server")
            .args(["--jetstream", "--addr", "127.0.0.1", "--port", port])
            .arg("--store_dir")
            .arg(dir)
            .stderr(Stdio::piped()),
    );

    let port = process.wait_for_line("client connections on 127.0.0.1:");
    process.wait_for_line("Server is ready");
    (process, port)
}
