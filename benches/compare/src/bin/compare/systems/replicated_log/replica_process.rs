//! [`ReplicaProcess`]: a child process that hosts one replica, and the code that it runs.
//!
//! The parent sends the node's name and certificate, the child prints its address, and the parent
//! sends the addresses of all nodes.

use std::io::{BufRead as _, BufReader, Write as _, stdin};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;
use std::{env, process, thread};

use ::greenroom::System as Greenroom;
use ::greenroom::remote::IssuedCertificate;
use ::greenroom::remote::Node;
use ::greenroom::replicated_log::{ReplicatedLog, StateMachine};
use ::greenroom::unstable::journal::{JournalStore, Storage};
use ::greenroom::unstable::replicated_log::{MemberKind, ReplicatedLogExt};
use tokio::time::sleep;

use super::NODE_NAMES;
use crate::measurement::BoxError;

/// A child process that hosts a replica. It is killed on drop, and exits if this process dies.
pub(super) struct ReplicaProcess {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl ReplicaProcess {
    /// Runs `--serve mode` in `directory`, as the node `name`.
    pub(super) fn spawn(
        mode: &str,
        directory: &Path,
        name: &str,
        issued: &IssuedCertificate,
    ) -> Result<Self, BoxError> {
        let mut child = Command::new(env::current_exe()?)
            .args(["--serve", mode])
            .current_dir(directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;

        let stdout = BufReader::new(child.stdout.take().ok_or("stdout is not piped")?);
        let mut member = Self { child, stdout };
        let pem = [&issued.certificate, &issued.key, &issued.ca_certificate];
        member.send_line(&serde_json::json!([name, pem]))?;

        Ok(member)
    }

    pub(super) fn send_line(&mut self, line: &serde_json::Value) -> Result<(), BoxError> {
        let stdin = self.child.stdin.as_mut().ok_or("stdin is not piped")?;
        Ok(writeln!(stdin, "{line}")?)
    }

    pub(super) fn read_line(&mut self) -> Result<String, BoxError> {
        let mut line = String::new();
        if self.stdout.read_line(&mut line)? == 0 {
            return Err("a replica process exited during startup".into());
        }
        Ok(line.trim().to_owned())
    }
}

impl Drop for ReplicaProcess {
    fn drop(&mut self) {
        // The child may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts the node of a child process. Returns it with the addresses of all nodes.
pub(super) async fn start_child_node() -> Result<(Greenroom, Node, Vec<String>), BoxError> {
    let mut line = String::new();
    stdin().read_line(&mut line)?;

    let (name, [certificate, key, authority]): (String, [String; 3]) = serde_json::from_str(&line)?;
    let issued = IssuedCertificate {
        certificate,
        key,
        ca_certificate: authority,
    };
    let (system, node) = start_node(&name, &issued).await?;
    println!("{}", node.address());
    line.clear();

    stdin().read_line(&mut line)?;
    thread::spawn(|| {
        // Blocks until the parent process closes the pipe.
        let _ = stdin().read_line(&mut String::new());
        process::exit(0);
    });

    Ok((system, node, serde_json::from_str(&line)?))
}

pub(super) async fn start_node(
    name: &str,
    issued: &IssuedCertificate,
) -> Result<(Greenroom, Node), BoxError> {
    let system = Greenroom::new(name);
    let node = Node::builder(name, "127.0.0.1:0").tls(issued.identity());
    let node = node.start(&system).await?;
    Ok((system, node))
}

pub(super) async fn start_replica<A: StateMachine>(
    system: &Greenroom,
    node: &Node,
    addresses: &[String],
    storage: impl Storage,
) -> Result<ReplicatedLog<A>, BoxError> {
    let store = JournalStore::open(system, "journals", storage).await?;
    let mut log = ReplicatedLog::builder(node, "commands");
    for (name, address) in NODE_NAMES.iter().zip(addresses) {
        log = log.initial_member(name.parse()?, MemberKind::Voter, address);
    }

    Ok(log.start(system, store.journal(1)).await?)
}

/// Transfers the leadership to the first node whenever this replica has it. Returns only on error.
pub(super) async fn hand_over_to_first<A: StateMachine>(
    log: &ReplicatedLog<A>,
) -> Result<(), BoxError> {
    loop {
        if log.leadership().is_some() {
            let raft = log.raft_handle().ok_or("the log does not use Raft")?;
            let members = raft.status().await?.members;
            let first = members
                .members()
                .find(|(replica, _)| replica.node.as_str() == NODE_NAMES[0]);
            raft.transfer_leader(first.ok_or("first node is not a member")?.0.clone())
                .await?;
        }

        sleep(Duration::from_millis(100)).await;
    }
}
