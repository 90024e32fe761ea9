//! Nodes in processes of their own, over TLS, that are stopped and killed under load.

#[allow(dead_code, reason = "the actor is in the other program")]
mod notes;

use std::fs::{read_to_string, write};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, Peer, PeerState};
use greenroom::testkit::TestCa;
use notes::{NotesCalls, NotesMsg, SlowCalls, SlowMsg};
use tempfile::TempDir;

struct NodeProcess {
    child: Child,
    dir: TempDir,
    address: String,
}

impl NodeProcess {
    fn start(ca: &TestCa, name: &str) -> Self {
        let dir = TempDir::new().expect("a folder");
        let issued = ca.issue(name).expect("a certificate");
        for (file, text) in [
            ("certificate", issued.certificate),
            ("key", issued.key),
            ("authority", issued.ca_certificate),
        ] {
            write(dir.path().join(file), text).expect("there is room");
        }
        let mut child = Command::new(env!("CARGO_BIN_EXE_node"))
            .arg(name)
            .arg(dir.path())
            // With a heap for each thread, what a full mailbox occupies goes up and down by
            // megabytes as one thread or the other fills it.
            .env("MALLOC_ARENA_MAX", "1")
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        let mut address = String::new();
        let stdout = child.stdout.take().expect("it is piped");
        let read = BufReader::new(stdout).read_line(&mut address);
        read.expect("it says where it listens");
        Self {
            child,
            dir,
            address: address.trim().to_owned(),
        }
    }

    fn signal(&self, signal: &str) {
        let pid = self.child.id().to_string();
        let kill = Command::new("kill").args([signal, &pid]).status();
        assert!(kill.expect("kill runs").success());
    }

    /// What its actor was told, in that order.
    fn notes(&self) -> Vec<u64> {
        let notes = read_to_string(self.dir.path().join("notes"));
        // The last line may be written in part.
        let notes = notes.expect("it writes");
        let (complete_lines, _) = notes.rsplit_once('\n').unwrap_or_default();
        complete_lines
            .lines()
            .filter_map(|line| line.parse().ok())
            .collect()
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn connect(ca: &TestCa, process: &NodeProcess) -> (System, Node, Peer) {
    let system = System::new("here");
    let identity = ca.issue("here").expect("a certificate").identity();
    let node = Node::builder("here", "127.0.0.1:0")
        .tls(identity)
        .down_after(Duration::from_secs(1));
    let node = node.start(&system).await.expect("it starts");
    let peer = node.connect(process.address.clone()).await;
    (system, node, peer.expect("it is there"))
}

/// Checks that each of so many messages was noted once, or reported to its sender; says how many
/// were both.
fn assert_all_accounted_for(system: &System, process: &NodeProcess, sent: u64) -> u64 {
    let noted = process.notes();
    assert_eq!(
        noted,
        Vec::from_iter(1..=noted.len() as u64),
        "once, in order"
    );
    let dead_letters = system.dead_letter_counts();
    let noted = noted.len() as u64;
    // Those that are lost with their node may have been noted, others not.
    assert!(
        noted + dead_letters.unreachable <= sent,
        "{noted} of {sent}"
    );
    // What it had taken and not come to has gone with it.
    let accounted = noted + dead_letters.unreachable + dead_letters.node_lost;
    assert!(accounted >= sent, "{accounted} of {sent}");
    accounted - sent
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_handles_each_message_once_or_sender_gets_dead_letter() {
    let ca = TestCa::new().expect("there is randomness");
    let mut process = NodeProcess::start(&ca, "there");
    let (system, _node, mut peer) = connect(&ca, &process).await;
    let notes: ActorRef<NotesMsg> = peer.lookup("notes").await.expect("it is published");
    let mut sent = 0;
    while notes.note(sent + 1).await.is_ok() {
        sent += 1;
        if sent == 20_000 {
            process.child.kill().expect("it runs");
        }
    }
    while peer.state() != PeerState::Lost {
        peer.changed().await;
    }
    assert!(matches!(notes.terminated().await, StopReason::NodeLost));
    let double_counted = assert_all_accounted_for(&system, &process, sent);
    // Of the last ones it had handled nobody has said so.
    assert!(double_counted < 4_096, "{double_counted}");

    // The next one of that name is another node.
    process = NodeProcess::start(&ca, "there");
    let peer = _node
        .connect(process.address.clone())
        .await
        .expect("it is there");
    let new_notes: ActorRef<NotesMsg> = peer.lookup("notes").await.expect("it is published");
    assert_eq!(new_notes.last().await.expect("an answer"), 0);
    assert!(notes.is_stopped());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn briefly_paused_node_receives_every_message() {
    let ca = TestCa::new().expect("there is randomness");
    let process = NodeProcess::start(&ca, "there");
    let (system, _node, peer) = connect(&ca, &process).await;
    let notes: ActorRef<NotesMsg> = peer.lookup("notes").await.expect("it is published");
    let mut sent = 0;
    for _ in 0..3 {
        for _ in 0..10_000 {
            sent += 1;
            notes.note(sent).await.expect("it is there");
        }
        process.signal("-STOP");
        // Until there is no place left for another one.
        let next = |sent| notes.note(sent + 1).timeout(Duration::from_millis(50));
        while next(sent).await.is_ok() {
            sent += 1;
        }
        process.signal("-CONT");
    }
    assert_eq!(notes.last().await.expect("an answer"), sent);
    assert_eq!(process.notes(), Vec::from_iter(1..=sent));
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_paused_until_marked_down_gets_no_duplicates_on_resume() {
    let ca = TestCa::new().expect("there is randomness");
    let process = NodeProcess::start(&ca, "there");
    let (system, _node, mut peer) = connect(&ca, &process).await;
    let notes: ActorRef<NotesMsg> = peer.lookup("notes").await.expect("it is published");
    let mut sent = 0;
    while notes.note(sent + 1).await.is_ok() {
        sent += 1;
        if sent == 20_000 {
            process.signal("-STOP");
        }
    }
    assert!(matches!(notes.terminated().await, StopReason::NodeLost));
    process.signal("-CONT");
    while peer.state() != PeerState::Connected {
        peer.changed().await;
    }
    let new_notes: ActorRef<NotesMsg> = peer.lookup("notes").await.expect("it is published");
    new_notes.last().await.expect("it is done with what it had");
    assert_all_accounted_for(&system, &process, sent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_connect_via_passed_references_and_survive_a_crash() {
    let ca = TestCa::new().expect("there is randomness");
    let names = ["n1", "n2", "n3", "n4", "n5"];
    let mut processes = names.map(|name| NodeProcess::start(&ca, name));
    let (_system, node, first) = connect(&ca, &processes[0]).await;
    let mut peers = vec![first];
    for process in &processes[1..] {
        let peer = node.connect(process.address.clone()).await;
        peers.push(peer.expect("it is there"));
    }
    let mut notes: Vec<ActorRef<NotesMsg>> = Vec::new();
    for peer in &peers {
        notes.push(peer.lookup("notes").await.expect("it is published"));
    }
    // Each to the next: they know each other by these references alone.
    for (index, from) in notes.iter().enumerate() {
        let to = notes[(index + 1) % notes.len()].clone();
        from.send_numbers(to, 500).await.expect("it is there");
    }
    for (actor, process) in notes.iter().zip(&processes) {
        while actor.last().await.expect("an answer") < 500 {
            tokio::task::yield_now().await;
        }
        assert_eq!(process.notes(), Vec::from_iter(1..=500));
    }
    processes[2].child.kill().expect("it runs");
    assert!(matches!(notes[2].terminated().await, StopReason::NodeLost));
    notes[1]
        .send_numbers(notes[3].clone(), 7)
        .await
        .expect("it is there");
    while notes[3].last().await.expect("an answer") != 7 {
        tokio::task::yield_now().await;
    }
}

/// The memory that a process occupies, in kB.
fn resident_memory_kb(pid: u32) -> u64 {
    let status = read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    kilobytes.expect("the kernel tells it")
}

/// For 2 s, or as many as `GREENROOM_SOAK_SECONDS` says.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_stays_bounded_with_a_slow_receiver() {
    let seconds = std::env::var("GREENROOM_SOAK_SECONDS");
    let seconds: u64 = seconds.map_or(2, |value| value.parse().expect("a number"));
    let ca = TestCa::new().expect("there is randomness");
    let process = NodeProcess::start(&ca, "there");
    let (_system, _node, peer) = connect(&ca, &process).await;
    let slow: ActorRef<SlowMsg> = peer.lookup("slow").await.expect("it is published");
    let memory = || [std::process::id(), process.child.id()].map(resident_memory_kb);
    let text = "x".repeat(10_000);
    let start = tokio::time::Instant::now();
    let (warmup, duration) = (
        Duration::from_secs(seconds) / 10,
        Duration::from_secs(seconds),
    );
    let (mut baseline, mut sent) = (None, 0);
    while start.elapsed() < duration {
        slow.read(text.clone())
            .await
            .expect("there is room in time");
        sent += 1;
        // All places are taken by then.
        if baseline.is_none() && sent >= 1_200 && start.elapsed() >= warmup {
            baseline = Some(memory());
        }
    }
    let baseline = baseline.expect("it is quick enough");
    for (before, after) in baseline.into_iter().zip(memory()) {
        assert!(
            after < before + 4_000,
            "{before} kB, then {after} kB, after {sent}"
        );
    }
    eprintln!(
        "{sent} messages in {seconds} s; kB before and after: {baseline:?}, {:?}",
        memory()
    );
}
