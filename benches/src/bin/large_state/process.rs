//! [`ReplicaProcess`]: a child process that exchanges lines of JSON with the benchmark.

use std::env;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use greenroom::remote::TestCa;
use greenroom_benches::BoxError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::replica::{Request, Setup};

/// A child process that hosts a replica. Killed on drop.
pub(crate) struct ReplicaProcess {
    child: Child,
    stdout: BufReader<ChildStdout>,
    pub(crate) address: String,
}

impl ReplicaProcess {
    /// Starts the node `name` at `address`. It then waits for the addresses of all nodes.
    pub(crate) fn spawn(
        name: &str,
        address: &str,
        ca: &TestCa,
        directory: &Path,
    ) -> Result<Self, BoxError> {
        let mut child = Command::new(env::current_exe()?)
            .arg("--serve")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let stdout = BufReader::new(child.stdout.take().ok_or("stdout is not piped")?);
        let mut this = Self {
            child,
            stdout,
            address: String::new(),
        };
        let issued = ca.issue(name)?;
        this.send(&Setup {
            name: name.to_owned(),
            address: address.to_owned(),
            directory: directory.join(name),
            pem: [issued.certificate, issued.key, issued.ca_certificate],
        })?;
        this.address = this.receive()?;
        Ok(this)
    }

    pub(crate) fn send(&mut self, value: &impl Serialize) -> Result<(), BoxError> {
        let stdin = self.child.stdin.as_mut().ok_or("stdin is not piped")?;
        Ok(writeln!(stdin, "{}", serde_json::to_string(value)?)?)
    }

    fn receive<T: DeserializeOwned>(&mut self) -> Result<T, BoxError> {
        let mut line = String::new();
        match self.stdout.read_line(&mut line)? {
            0 => Err("a replica has exited".into()),
            _ => Ok(serde_json::from_str(&line)?),
        }
    }

    pub(crate) fn call<T: DeserializeOwned>(&mut self, request: &Request) -> Result<T, BoxError> {
        self.send(request)?;
        self.receive()
    }
}

impl Drop for ReplicaProcess {
    fn drop(&mut self) {
        // The child may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
