//! Adapter for greenroom's replicated log, with three processes connected by mutual TLS.

use std::io::{BufRead as _, BufReader, Write as _, stdin};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;
use std::{env, process, thread};

use ::greenroom::System as Greenroom;
use ::greenroom::remote::Node;
use ::greenroom::testkit::{IssuedCertificate, TestCa};
use greenroom_protocols::journal::{JournalStore, MemoryStorage};
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog};
use tokio::time::sleep;

use super::NODE_NAMES;
use super::greenroom::{CommandCounter, propose_all};
use crate::harness;
use crate::measurement::{BoxError, RoundResult};
use crate::scenario::Load;

/// A child process that hosts a replica. Killed on drop.
struct ReplicaProcess {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl ReplicaProcess {
    fn spawn(name: &str, issued: &IssuedCertificate) -> Result<Self, BoxError> {
        let mut child = Command::new(env::current_exe()?)
            .args(["--serve", "log"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let stdout = BufReader::new(child.stdout.take().ok_or("stdout is not piped")?);
        let mut member = Self { child, stdout };
        let pem = [&issued.certificate, &issued.key, &issued.ca_certificate];
        member.send_line(&serde_json::json!([name, pem]))?;
        Ok(member)
    }

    fn send_line(&mut self, line: &serde_json::Value) -> Result<(), BoxError> {
        let stdin = self.child.stdin.as_mut().ok_or("stdin is not piped")?;
        Ok(writeln!(stdin, "{line}")?)
    }

    fn read_address(&mut self) -> Result<String, BoxError> {
        let mut address = String::new();
        self.stdout.read_line(&mut address)?;
        Ok(address.trim().to_owned())
    }
}

impl Drop for ReplicaProcess {
    fn drop(&mut self) {
        // The child may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(in super::super) async fn commit(load: Load, clients: u64) -> RoundResult {
    let ca = TestCa::new()?;
    let [local_name, others @ ..] = NODE_NAMES;
    let mut members = Vec::new();
    for name in others {
        members.push(ReplicaProcess::spawn(name, &ca.issue(name)?)?);
    }
    let (system, node) = start_node(local_name, &ca.issue(local_name)?).await?;
    let mut addresses = vec![node.address().to_string()];
    for member in &mut members {
        addresses.push(member.read_address()?);
    }
    for member in &mut members {
        member.send_line(&serde_json::json!(addresses))?;
    }
    let log = start_replica(&system, &node, &addresses).await?;
    log.wait_for_leadership().await?;
    harness::commit(load, clients, log, propose_all).await
}

/// Runs a replica in a child process. If it is elected, it transfers leadership to the parent.
pub(in super::super) async fn serve() -> Result<(), BoxError> {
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
    let log = start_replica(&system, &node, &serde_json::from_str::<Vec<String>>(&line)?).await?;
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

async fn start_node(name: &str, issued: &IssuedCertificate) -> Result<(Greenroom, Node), BoxError> {
    let system = Greenroom::new(name);
    let node = Node::builder(name, "127.0.0.1:0").tls(issued.identity());
    let node = node.start(&system).await?;
    Ok((system, node))
}

async fn start_replica(
    system: &Greenroom,
    node: &Node,
    addresses: &[String],
) -> Result<ReplicatedLog<CommandCounter>, BoxError> {
    let store = JournalStore::open(system, "journals", MemoryStorage::default()).await?;
    let mut log = ReplicatedLog::builder(node, "commands");
    for (name, address) in NODE_NAMES.iter().zip(addresses) {
        log = log.initial_member(name.parse()?, MemberKind::Voter, address);
    }
    Ok(log.start(system, store.journal(1)).await?)
}
