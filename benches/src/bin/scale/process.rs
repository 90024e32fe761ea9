//! [`BenchNode`]: a child process that runs a node, and answers requests on its standard input.

use std::env;
use std::process::{Command, Stdio};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use greenroom_benches::BoxError;
use greenroom_harness::process::NodeProcess;
use serde::de::DeserializeOwned;

use crate::node::Request;
use crate::usage::Usage;

/// The time limit for one answer, which can follow millions of appends.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// A node that gets `SIGKILL` on drop. It reads its first request once it has started.
pub struct BenchNode {
    name: String,
    pub process: NodeProcess,
}

impl BenchNode {
    /// Starts the node `name` with the TOML document `config`.
    pub fn spawn(name: String, config: &str) -> Result<Self, BoxError> {
        let mut command = Command::new(env::current_exe()?);
        command.args(["serve", config]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());

        let process = NodeProcess::spawn(command);
        Ok(Self { name, process })
    }

    pub fn send(&self, request: &Request) -> Result<(), BoxError> {
        let line = serde_json::to_string(request)?;
        let sent = self.process.child.write_line(&line);
        sent.map_err(|error| format!("{} has exited: {error}", self.name).into())
    }

    /// Returns the next answer, or `None` if there is none within `timeout`.
    pub fn receive_within<T: DeserializeOwned>(
        &self,
        timeout: Duration,
    ) -> Result<Option<T>, BoxError> {
        match self.process.child.line_within(timeout) {
            Ok(line) => Ok(Some(serde_json::from_str(&line)?)),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => Err(format!("{} has exited", self.name).into()),
        }
    }

    pub fn receive<T: DeserializeOwned>(&self) -> Result<T, BoxError> {
        let late = || format!("{} has not answered in {ANSWER_TIMEOUT:?}", self.name).into();
        self.receive_within(ANSWER_TIMEOUT)?.ok_or_else(late)
    }

    pub fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, BoxError> {
        self.send(request)?;
        self.receive()
    }

    /// Returns why the node is not ready, if it is not. Waits up to `timeout` for its start.
    pub fn problem(&self, timeout: Duration) -> Result<Option<String>, BoxError> {
        self.send(&Request::Readiness)?;
        let late = || format!("{} is still starting", self.name);
        Ok(self.receive_within(timeout)?.ok_or_else(late)?)
    }

    pub fn usage(&self) -> Result<Usage, BoxError> {
        let [cpu_seconds, written, dirtied] = self.call(&Request::Usage)?;
        Ok(Usage {
            cpu_seconds,
            written,
            dirtied,
        })
    }
}
