//! [`Load`]: clients that keep incrementing counters, and retry on any node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use greenroom_support::wait::eventually;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::http::{self, send};
use crate::rig::Rig;

const CLIENTS: usize = 4;

/// Each counter belongs to one client, which therefore knows the value that it must get.
const COUNTERS: usize = 3 * CLIENTS;

/// The pause after each attempt, which leaves processor time for other tests.
const PAUSE: Duration = Duration::from_millis(25);

/// The value of each counter.
pub type Counts = [u64; COUNTERS];

#[derive(Default)]
struct Shared {
    acknowledged: [AtomicU64; COUNTERS],
    is_stopped: AtomicBool,
}

pub struct Load {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

/// Returns a rig with fewer heartbeats than the default, because all its nodes share one machine.
pub fn rig(count: usize, voters: usize) -> Rig {
    let mut rig = Rig::new(count, voters);
    let raft = [
        ("raft.heartbeat_interval", "200ms"),
        ("raft.election_timeout_min", "1s"),
        ("raft.election_timeout_max", "2s"),
    ];
    rig.settings
        .extend(raft.map(|(key, value)| (key, value.to_owned())));

    rig
}

/// Reads all counters through `node`.
pub async fn counts(rig: &Rig, node: &str) -> Counts {
    let mut counts = Counts::default();
    for (counter, count) in counts.iter_mut().enumerate() {
        let is_read = async || {
            let (status, body) = rig.get(node, &format!("/counters/c{counter}")).await;
            *count = body.parse().unwrap_or_default();
            status == 200
        };
        eventually("the counter is read", is_read).await;
    }

    counts
}

impl Load {
    /// Starts to send requests to all nodes of `rig`, running or not. All counters must be 0.
    pub fn start(rig: &Rig) -> Self {
        let shared = Arc::<Shared>::default();
        let mut clients = JoinSet::new();
        let nodes: Vec<_> = rig.nodes.values().map(|node| node.http).collect();
        for client in 0..CLIENTS {
            clients.spawn(run_client(client, nodes.clone(), Arc::clone(&shared)));
        }

        Self { shared, clients }
    }

    pub fn acknowledged(&self) -> Counts {
        self.shared
            .acknowledged
            .each_ref()
            .map(|count| count.load(SeqCst))
    }

    /// Waits until every counter has been incremented by a request that began after this call.
    pub async fn make_progress(&mut self) {
        let before = self.acknowledged();
        let has_advanced = async || {
            assert!(
                self.clients.try_join_next().is_none(),
                "a client has failed"
            );

            let now = self.acknowledged();
            now.iter()
                .zip(before)
                .all(|(now, before)| *now >= before + 2)
        };

        eventually("all counters advance", has_advanced).await;
    }

    /// Lets the requests in flight succeed, and checks through `node` that each counts once.
    pub async fn finish(mut self, rig: &Rig, node: &str) -> Counts {
        self.shared.is_stopped.store(true, SeqCst);
        while let Some(result) = self.clients.join_next().await {
            result.expect("every request succeeds");
        }

        assert_eq!(counts(rig, node).await, self.acknowledged());
        self.acknowledged()
    }
}

async fn run_client(client: usize, nodes: Vec<SocketAddr>, shared: Arc<Shared>) {
    let http = http::client(Duration::from_secs(15));

    let mut nodes = nodes.iter().cycle().skip(client);
    for counter in (client..COUNTERS).step_by(CLIENTS).cycle() {
        if shared.is_stopped.load(SeqCst) {
            return;
        }

        let expected = shared.acknowledged[counter].load(SeqCst) + 1;
        let deadline = Instant::now() + Duration::from_secs(120);
        for node in nodes.by_ref() {
            let request = http.post(format!("http://{node}/counters/c{counter}"));
            let (status, body) = send(request.header("idempotency-key", expected)).await;
            sleep(PAUSE).await;

            if status == 200 {
                assert_eq!(body, expected.to_string(), "the value of c{counter}");
                break;
            }

            // Only a lost connection and 503 may be retried.
            let may_retry = matches!(status, 0 | 503) && Instant::now() < deadline;
            assert!(may_retry, "c{counter} failed on {node}: {status} {body}");
        }

        shared.acknowledged[counter].store(expected, SeqCst);
    }
}
