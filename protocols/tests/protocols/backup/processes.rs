//! The recovery procedures of the operations guide, with processes, TCP and redb files.
//!
//! Each node is this test binary, run with [`NODE_ENV`] set. It executes one command per line of
//! its input.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write, stdin, stdout};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use futures::future::join;
use greenroom::System;
use greenroom::remote::Node;
use greenroom_protocols::backup::{self, Restore, force_new_cluster};
use greenroom_protocols::journal::RedbStorage;
use greenroom_protocols::replicated_log::{MemberKind, RaftConfig};
use greenroom_protocols::sharding::ShardingConfig;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::service::{SECOND, Service, name, retry};

const NODE_ENV: &str = "GREENROOM_TEST_RECOVERY_NODE";
const NODES: [&str; 3] = ["ann", "bea", "cal"];
const REPLY: &str = "reply: ";

fn journal_file(dir: &Path, node: &str) -> PathBuf {
    dir.join(format!("{node}.redb"))
}

fn open(dir: &Path, node: &str) -> RedbStorage {
    RedbStorage::open(journal_file(dir, node)).expect("the journal file opens")
}

/// With the default timeouts, nodes on an overloaded host keep losing their leaders and leases.
fn tolerant_config() -> (RaftConfig, ShardingConfig) {
    let raft = RaftConfig {
        heartbeat_interval: SECOND / 4,
        election_timeout_min: 2 * SECOND,
        election_timeout_max: 3 * SECOND,
        ..RaftConfig::default()
    };
    let sharding = ShardingConfig {
        shard_count: 8,
        lease_duration: 5 * SECOND,
        ..ShardingConfig::default()
    };
    (raft, sharding)
}

async fn start_service(host: &str) -> Service {
    let system = System::new(host);
    let node = Node::builder(host, "127.0.0.1:0")
        .map_address(|peer| fs::read_to_string(format!("{peer}.address")).unwrap_or_default());
    let node = node.start(&system).await.expect("the node starts");
    fs::write(format!("{host}.address"), node.address().to_string())
        .expect("the address is written");
    let service = Service::start(
        &system,
        &node,
        open(Path::new("."), host),
        &NODES,
        None,
        tolerant_config(),
    );
    let service = timeout(300 * SECOND, service).await;
    service.expect("peers start").expect("the service starts")
}

/// Takes a backup while keys are written. Returns the number of keys before it began.
async fn backup_under_load(service: &Service) -> u64 {
    let (acknowledged, is_done) = (service.first_missing_key().await, Cell::new(false));
    let backup = async {
        retry(async || backup::save(&service.journals, "node.backup").await).await;
        is_done.set(true);
    };
    let load = async {
        for key in (acknowledged..).take_while(|_| !is_done.get()) {
            service.put(key).await;
        }
    };
    join(backup, load).await;
    acknowledged
}

async fn execute(service: &Service, command: &str) -> u64 {
    let (command, argument) = command.split_once(' ').unwrap_or((command, "0"));
    let argument = argument.parse().expect("the argument is a number");
    match command {
        "put" => service.put(argument).await,
        "keys" => service.first_missing_key().await,
        "lock" => service.lock_token().await,
        "top-up" => service.top_up(argument).await.1,
        "balance" => service.top_up(0).await.0,
        "backup" => backup_under_load(service).await,
        "wait-for-voters" => {
            service.wait_for_voters(&NODES).await;
            0
        }
        _ => panic!("unknown command {command}"),
    }
}

fn run_node(host: &str) {
    let runtime = Runtime::new().expect("the runtime starts");
    let service = runtime.block_on(start_service(host));
    for command in stdin().lines().map_while(Result::ok) {
        let reply = runtime.block_on(execute(&service, &command));
        writeln!(stdout(), "{REPLY}{reply}").expect("the test reads the reply");
    }
}

/// A node process, which is killed when it is dropped.
struct Process(Child, BufReader<ChildStdout>);

impl Process {
    fn start(dir: &Path, node: &str) -> Self {
        let (_, module) = module_path!().split_once("::").expect("this is a module");
        let mut child = Command::new(std::env::current_exe().expect("the binary has a path"))
            .args([module, "--nocapture"])
            .env(NODE_ENV, node)
            .env("RUST_BACKTRACE", "0")
            .current_dir(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the process starts");
        let output = BufReader::new(child.stdout.take().expect("stdout is piped"));
        Self(child, output)
    }

    fn ask(&mut self, command: &str) -> u64 {
        let input = self.0.stdin.as_mut().expect("stdin is piped");
        writeln!(input, "{command}").expect("the node is running");
        let mut lines = (&mut self.1).lines().map_while(Result::ok);
        let reply = lines.find_map(|line| line.split_once(REPLY)?.1.parse().ok());
        reply.unwrap_or_else(|| panic!("the node exited during `{command}`"))
    }

    /// Checks that the account has `balance`, and raises it by 10. Returns a new lock token and the
    /// account's shard epoch.
    fn write(&mut self, balance: u64) -> [u64; 2] {
        assert_eq!(self.ask("balance"), balance);
        let top_up = format!("top-up {}", balance + 10);
        [self.ask("lock"), self.ask(&top_up)]
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn assert_issued_by(cluster_id: u64, tokens: [u64; 2]) {
    assert_eq!(tokens.map(|token| token >> 36), [cluster_id; 2]);
}

#[test]
fn cluster_is_restored_from_a_backup_and_then_forced_from_a_survivor() {
    if let Ok(host) = std::env::var(NODE_ENV) {
        return run_node(&host);
    }
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let start_all = || NODES.map(|node| Process::start(dir, node));
    let lose_disk = |node| fs::remove_file(journal_file(dir, node)).unwrap();
    let backup_file = || File::open(dir.join("node.backup")).unwrap();

    let mut nodes = start_all();
    nodes[0].write(0);
    for key in 0..20 {
        nodes[0].ask(&format!("put {key}"));
    }
    assert_eq!(nodes[1].ask("backup"), 20);
    assert_eq!(backup::verify(backup_file()).unwrap().current_logs.len(), 4);
    assert_issued_by(0, nodes[0].write(10));
    drop(nodes);

    for node in NODES {
        lose_disk(node);
        let add = |restore: Restore, member| restore.member(name(member), MemberKind::Voter);
        let restore = NODES.into_iter().fold(Restore::new(1, name(node)), add);
        restore.run(backup_file(), &mut open(dir, node)).unwrap();
    }
    let mut nodes = start_all();
    assert_issued_by(1, nodes[2].write(10));
    let keys = nodes[2].ask("keys");
    assert!(keys >= 20);
    // A backup also makes sure that the survivor has caught up.
    nodes[2].ask("backup");
    drop(nodes);

    lose_disk("ann");
    lose_disk("bea");
    force_new_cluster(2, &mut open(dir, "cal")).unwrap();
    let mut nodes = start_all();
    nodes[0].ask("wait-for-voters");
    assert!(nodes[0].ask("keys") >= keys);
    assert_issued_by(2, nodes[1].write(20));
}
