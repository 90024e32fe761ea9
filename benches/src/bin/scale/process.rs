//! [`NodeProcess`]: a child process that runs a node.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;
use std::{env, thread};

use greenroom_benches::BoxError;
use rustix::process::Pid;
use serde::de::DeserializeOwned;

use crate::node::Request;
use crate::usage::Usage;

/// The time limit for one answer, which can follow millions of appends.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// A node that gets `SIGKILL` on drop. It reads its first request once it has started.
pub struct NodeProcess {
    name: String,
    child: Child,
    answers: Receiver<String>,
}

impl NodeProcess {
    /// Starts the node `name` with the TOML document `config`.
    pub fn spawn(name: String, config: &str) -> Result<Self, BoxError> {
        let mut child = Command::new(env::current_exe()?)
            .args(["serve", config])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let stdout = BufReader::new(child.stdout.take().ok_or("stdout is not piped")?);
        let (sender, answers) = mpsc::sync_channel(1);
        let mut lines = stdout.lines().map_while(Result::ok);
        thread::spawn(move || lines.try_for_each(|line| sender.send(line)));

        Ok(Self {
            name,
            child,
            answers,
        })
    }

    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub fn send(&self, request: &Request) -> Result<(), BoxError> {
        let mut stdin = self.child.stdin.as_ref().ok_or("stdin is not piped")?;
        let sent = writeln!(stdin, "{}", serde_json::to_string(request)?);
        sent.map_err(|error| format!("{} has exited: {error}", self.name).into())
    }

    /// Returns the next answer, or `None` if there is none within `timeout`.
    pub fn receive_within<T: DeserializeOwned>(
        &self,
        timeout: Duration,
    ) -> Result<Option<T>, BoxError> {
        match self.answers.recv_timeout(timeout) {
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

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // The child may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
