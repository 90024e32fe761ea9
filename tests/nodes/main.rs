//! Nodes in separate processes, connected over TLS, that are paused and killed under load.

#[allow(dead_code, reason = "the actors run in the `node` binary")]
mod recorder;

use std::fs::{read_to_string, write};
use std::process::{Command, Stdio};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::TestCa;
use greenroom::remote::{Node, NodeGeneration, Peer, PeerState};
use greenroom_support::child::Process;
use greenroom_support::wait::Wait;
use recorder::{RecorderCalls, RecorderMsg, SlowCalls, SlowMsg};
use tempfile::TempDir;

/// The most messages that a node can handle without their sender learning of it. The last credit
/// grant that arrives allows a window of 4,096 further messages, and does not yet count those in
/// the mailbox (1,024) and in the actor's current batch (256). The actor refills its mailbox
/// itself, so it can handle all of them before the link task sends another grant.
const MAX_UNREPORTED: u64 = 4_096 + 1_024 + 256;

const WAIT: Wait = Wait::DEFAULT.every(Duration::from_millis(5));

struct NodeProcess {
    child: Process,
    dir: TempDir,
    address: String,
    generation: NodeGeneration,
}

impl NodeProcess {
    fn start(ca: &TestCa, name: &str) -> Self {
        let dir = TempDir::new().expect("a temp dir is created");
        let issued = ca.issue(name).expect("the CA issues a certificate");
        for (file, text) in [
            ("certificate", issued.certificate),
            ("key", issued.key),
            ("authority", issued.ca_certificate),
        ] {
            write(dir.path().join(file), text).expect("the PEM file is written");
        }

        let mut child = Process::spawn(
            Command::new(env!("CARGO_BIN_EXE_node"))
                .arg(name)
                .arg(dir.path())
                // With one malloc arena per thread, the memory used by a full mailbox varies by
                // megabytes depending on which thread fills it.
                .env("MALLOC_ARENA_MAX", "1")
                .stdout(Stdio::piped()),
        );

        let address = child.wait_for_line("address ");
        let number = child.wait_for_line("number ").parse().expect("a number");
        let nonce = child.wait_for_line("nonce ").parse().expect("a number");
        Self {
            child,
            dir,
            address,
            generation: NodeGeneration::new(number, 0, nonce),
        }
    }

    /// Returns the numbers that the process's `Recorder` actor has recorded, in order.
    fn recorded(&self) -> Vec<u64> {
        let text = read_to_string(self.dir.path().join("recorded"));
        // The last line may be incomplete.
        let text = text.expect("the output file is readable");
        let (complete_lines, _) = text.rsplit_once('\n').unwrap_or_default();
        complete_lines
            .lines()
            .filter_map(|line| line.parse().ok())
            .collect()
    }
}

async fn connect(ca: &TestCa, process: &NodeProcess) -> (System, Node, Peer) {
    let system = System::new("here");
    let identity = ca.issue("here").expect("certificate is issued").identity();
    let node = Node::builder("here", "127.0.0.1:0")
        .tls(identity)
        .down_after(Duration::from_secs(600));
    let node = node.start(&system).await.expect("the node starts");
    let peer = node.connect(process.address.clone()).await;
    (system, node, peer.expect("connect succeeds"))
}

/// Waits until `node` notices that its connection to `process` is broken, and then declares that
/// process lost. A short `down_after` would also apply to healthy processes on a slow machine.
async fn mark_down_when_disconnected(node: &Node, peer: &Peer, process: &NodeProcess) {
    let is_disconnected = async || peer.state() == PeerState::Disconnected;
    WAIT.until("the peer is disconnected", is_disconnected)
        .await;
    node.mark_down(peer.name(), process.generation);
}

/// Sends the numbers after `sent` until a send fails, and returns the last number that was sent.
async fn record_until_failure(recorder: &ActorRef<RecorderMsg>, mut sent: u64) -> u64 {
    while recorder.record(sent + 1).await.is_ok() {
        sent += 1;
    }
    sent
}

/// Asserts that each of the `sent` messages was either recorded exactly once or reported as a dead
/// letter. Returns the number of messages that were both.
fn assert_all_accounted_for(system: &System, process: &NodeProcess, sent: u64) -> u64 {
    let recorded = process.recorded();
    assert_eq!(
        recorded,
        Vec::from_iter(1..=recorded.len() as u64),
        "messages should be handled once and in order"
    );

    let dead_letters = system.dead_letter_counts();
    let recorded = recorded.len() as u64;

    // A `node_lost` message may have been handled, but an `unreachable` one cannot have been.
    assert!(
        recorded + dead_letters.unreachable <= sent,
        "{recorded} of {sent} messages were handled, including some reported as unreachable"
    );

    // Messages that the node had received but not yet handled are lost with it.
    let accounted = recorded + dead_letters.unreachable + dead_letters.node_lost;
    assert!(
        accounted >= sent,
        "only {accounted} of {sent} are accounted for"
    );

    accounted - sent
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_node_handles_each_message_once_or_sender_gets_dead_letter() {
    let ca = TestCa::new().expect("the CA is created");
    let mut process = NodeProcess::start(&ca, "there");

    let (system, node, peer) = connect(&ca, &process).await;
    let recorder: ActorRef<RecorderMsg> = peer.lookup("recorder").await.expect("lookup succeeds");
    for number in 1..=20_000 {
        recorder.record(number).await.expect("the send succeeds");
    }

    process.child.kill();
    let (sent, ()) = tokio::join!(
        record_until_failure(&recorder, 20_000),
        mark_down_when_disconnected(&node, &peer, &process),
    );

    let is_lost = async || peer.state() == PeerState::Lost;
    WAIT.until("the peer is lost", is_lost).await;

    assert!(matches!(recorder.terminated().await, StopReason::NodeLost));
    let double_counted = assert_all_accounted_for(&system, &process, sent);
    assert!(
        double_counted <= MAX_UNREPORTED,
        "{double_counted} handled messages were reported as lost, expected at most {MAX_UNREPORTED}"
    );

    // A new process with the same name is a new generation of the node.
    process = NodeProcess::start(&ca, "there");
    let peer = node
        .connect(process.address.clone())
        .await
        .expect("connect succeeds");
    let new_recorder: ActorRef<RecorderMsg> =
        peer.lookup("recorder").await.expect("lookup succeeds");
    assert_eq!(new_recorder.last().await.expect("the actor replies"), 0);
    assert!(recorder.is_stopped());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(unix), ignore = "needs SIGSTOP")]
async fn briefly_paused_node_receives_every_message() {
    let ca = TestCa::new().expect("the CA is created");
    let process = NodeProcess::start(&ca, "there");

    let (system, _node, peer) = connect(&ca, &process).await;
    let recorder: ActorRef<RecorderMsg> = peer.lookup("recorder").await.expect("lookup succeeds");
    let mut sent = 0;
    for _ in 0..3 {
        for _ in 0..10_000 {
            sent += 1;
            recorder.record(sent).await.expect("the send succeeds");
        }

        process.child.signal("STOP");

        // Sends until the flow-control window is exhausted.
        let next = |sent| recorder.record(sent + 1).timeout(Duration::from_millis(50));
        while next(sent).await.is_ok() {
            sent += 1;
        }

        process.child.signal("CONT");
    }

    assert_eq!(recorder.last().await.expect("the actor replies"), sent);
    assert_eq!(process.recorded(), Vec::from_iter(1..=sent));
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(unix), ignore = "needs SIGSTOP")]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn node_paused_until_marked_down_gets_no_duplicates_on_resume() {
    let ca = TestCa::new().expect("the CA is created");
    let process = NodeProcess::start(&ca, "there");

    let (system, node, peer) = connect(&ca, &process).await;
    let recorder: ActorRef<RecorderMsg> = peer.lookup("recorder").await.expect("lookup succeeds");
    for number in 1..=20_000 {
        recorder.record(number).await.expect("the send succeeds");
    }

    process.child.signal("STOP");
    let (sent, ()) = tokio::join!(
        record_until_failure(&recorder, 20_000),
        mark_down_when_disconnected(&node, &peer, &process),
    );

    assert!(matches!(recorder.terminated().await, StopReason::NodeLost));
    process.child.signal("CONT");

    let is_connected = async || peer.state() == PeerState::Connected;
    WAIT.until("the peer reconnects", is_connected).await;

    let new_recorder: ActorRef<RecorderMsg> =
        peer.lookup("recorder").await.expect("lookup succeeds");
    new_recorder.last().await.expect("the backlog is handled");
    assert_all_accounted_for(&system, &process, sent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_connect_via_passed_references_and_survive_a_crash() {
    let ca = TestCa::new().expect("the CA is created");
    let names = ["n1", "n2", "n3", "n4", "n5"];

    let mut processes = names.map(|name| NodeProcess::start(&ca, name));
    let (_system, node, first) = connect(&ca, &processes[0]).await;
    let mut peers = vec![first];
    for process in &processes[1..] {
        let peer = node.connect(process.address.clone()).await;
        peers.push(peer.expect("connect succeeds"));
    }

    let mut recorders: Vec<ActorRef<RecorderMsg>> = Vec::new();
    for peer in &peers {
        recorders.push(peer.lookup("recorder").await.expect("lookup succeeds"));
    }

    // Each actor sends to the next. The nodes learn of each other only through these references.
    for (index, from) in recorders.iter().enumerate() {
        let to = recorders[(index + 1) % recorders.len()].clone();
        from.send_numbers(to, 500).await.expect("the send succeeds");
    }

    for (actor, process) in recorders.iter().zip(&processes) {
        let has_all = async || actor.last().await.expect("the actor replies") >= 500;
        WAIT.until("all numbers arrive", has_all).await;
        assert_eq!(process.recorded(), Vec::from_iter(1..=500));
    }

    processes[2].child.kill();
    mark_down_when_disconnected(&node, &peers[2], &processes[2]).await;
    assert!(matches!(
        recorders[2].terminated().await,
        StopReason::NodeLost
    ));

    recorders[1]
        .send_numbers(recorders[3].clone(), 7)
        .await
        .expect("the send succeeds");

    let has_all = async || recorders[3].last().await.expect("the actor replies") == 7;
    WAIT.until("the new numbers arrive", has_all).await;
}

/// Returns the resident set size of the process `pid`, in kB.
fn resident_memory_kb(pid: u32) -> u64 {
    let status = read_to_string(format!("/proc/{pid}/status")).expect("the process is running");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    kilobytes.expect("the status file contains VmRSS")
}

/// Runs for at least `GREENROOM_SOAK_SECONDS` seconds. Default: 2.
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "long"), ignore = "long")]
async fn memory_stays_bounded_with_a_slow_receiver() {
    // The mailbox (1,024), the actor's batch (256) and the flow-control window (about 100) are
    // first full together when the actor has taken its second batch.
    const UNTIL_FULL: u32 = 1_800;

    // If they were kept, these would take 10 MB.
    const MEASURED: u32 = 1_000;

    let seconds = std::env::var("GREENROOM_SOAK_SECONDS");
    let seconds: u64 = seconds.map_or(2, |value| value.parse().expect("whole seconds"));
    let ca = TestCa::new().expect("the CA is created");
    let process = NodeProcess::start(&ca, "there");
    let (_system, _node, peer) = connect(&ca, &process).await;
    let slow: ActorRef<SlowMsg> = peer.lookup("slow").await.expect("lookup succeeds");
    let memory = || [std::process::id(), process.child.id()].map(resident_memory_kb);
    let text = "x".repeat(10_000);
    let start = tokio::time::Instant::now();

    let warmup = Duration::from_secs(seconds) / 10;
    let duration = Duration::from_secs(seconds);
    let mut baseline = None;
    let mut sent = 0;
    while start.elapsed() < duration || sent < UNTIL_FULL + MEASURED {
        slow.read(text.clone())
            .await
            .expect("the send does not time out");
        sent += 1;

        if baseline.is_none() && sent >= UNTIL_FULL && start.elapsed() >= warmup {
            baseline = Some(memory());
        }
    }

    let baseline = baseline.expect("the warmup finishes within the run");
    for (before, after) in baseline.into_iter().zip(memory()) {
        assert!(
            after < before + 4_000,
            "memory grew from {before} kB to {after} kB over {sent} messages"
        );
    }

    eprintln!(
        "{sent} messages; kB before and after: {baseline:?}, {:?}",
        memory()
    );
}
