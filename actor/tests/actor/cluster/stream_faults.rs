//! The guarantees of `RemoteStream` under random node and link faults.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder, Peer, PeerState, RemoteStream, StreamError};
use greenroom::testkit::{TestCluster, for_seeds, run_cluster};
use greenroom_support::effort;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use super::streams::{SourceStats, observed};

const FAULT_TIME: Duration = Duration::from_secs(40);
/// Longer than the time after which an unreachable node is declared lost.
const SETTLE_TIME: Duration = Duration::from_secs(20);
const STEP: Duration = Duration::from_millis(100);
/// More than the initial flow control window.
const ITEMS: u64 = 80;

/// The state that the test shares with every generation of the source's node.
#[derive(Default)]
struct Shared {
    sources: Mutex<Vec<Arc<SourceStats>>>,
    /// Requests a connection reset. Random ones rarely happen while an item is in flight.
    reset: Notify,
}

struct Feed(Arc<Shared>);

#[actor(remote = "test/feed@1")]
impl Feed {
    /// Returns `ITEMS` numbers, with a `pause` before each. Without a pause the source never ends.
    #[message]
    fn numbers(&mut self, pause: Option<Duration>) -> RemoteStream<u64> {
        let shared = Arc::clone(&self.0);
        let numbers = |count| {
            stream::iter(0..count).then(move |n| {
                let shared = Arc::clone(&shared);
                async move {
                    if let Some(pause) = pause {
                        sleep(pause).await;
                    }

                    if n == ITEMS / 2 {
                        shared.reset.notify_one();
                    }
                    n
                }
            })
        };

        let (stream, source) = match pause {
            Some(_) => observed(numbers(ITEMS)),
            None => observed(numbers(4 * ITEMS).chain(stream::pending())),
        };
        self.0.sources.lock().push(source);

        // Only cancellation may drop the source.
        stream.subscribe_timeout(Duration::MAX)
    }
}

#[derive(Debug, Default)]
struct Coverage {
    completed: u64,
    canceled: u64,
    lost: u64,
    /// Streams that delivered an item after their connection was lost and restored.
    resumed: u64,
}

#[test]
fn streams_deliver_a_prefix_under_random_faults() {
    let coverage = Mutex::new(Coverage::default());
    for_seeds(effort::seeds(0..6), |seed| {
        run_cluster(seed, async |cluster| run(cluster, &coverage).await);
    });

    if effort::IS_FULL {
        let coverage = coverage.into_inner();
        let Coverage {
            completed,
            canceled,
            lost,
            resumed,
        } = coverage;
        assert!(
            completed.min(canceled).min(lost).min(resumed) > 0,
            "{coverage:?}"
        );
    }
}

async fn run(cluster: &TestCluster, coverage: &Mutex<Coverage>) {
    let shared = Arc::new(Shared::default());
    let for_node = Arc::clone(&shared);
    let start_source = async move |system: System, node: NodeBuilder| {
        let shared = Arc::clone(&for_node);
        let feed = system.spawn("feed", move || Feed(Arc::clone(&shared)));
        let feed = feed.await.expect("the feed starts");
        let node = node.start(&system).await.expect("the node starts");
        node.publish("feed", &feed);
    };

    cluster.start("source", start_source).await;
    let start_consumer = async |system: System, node: NodeBuilder| node.start(&system).await;

    let node = cluster.start("consumer", start_consumer).await;
    let node = node.expect("the node starts");
    let deadline = Instant::now() + FAULT_TIME;
    let consume_repeatedly = async |pause| {
        while Instant::now() < deadline {
            if let Some((peer, stream)) = open(&node, pause).await {
                consume(&peer, stream, pause.is_none(), coverage).await;
            }
            sleep(STEP).await;
        }
    };

    let reset_on_request = async {
        while timeout_at(deadline, shared.reset.notified()).await.is_ok() {
            // Long enough for the item to be written, and rarely for it to arrive.
            sleep(Duration::from_millis(1)).await;
            cluster.reset_connections("source", "consumer");
        }
    };

    // A stream that hangs makes the run exceed its time limit.
    tokio::join!(
        cluster.inject_random_faults(FAULT_TIME, &["source"]),
        consume_repeatedly(Some(STEP)),
        consume_repeatedly(None),
        reset_on_request,
    );

    sleep(SETTLE_TIME).await;
    let sources = shared.sources.lock();
    let is_clean = sources.iter().all(|source| source.is_dropped());
    assert!(is_clean, "a source has outlived its stream");
}

async fn open(node: &Node, pause: Option<Duration>) -> Option<(Peer, RemoteStream<u64>)> {
    let peer = node.connect("source").await.ok()?;
    let feed: ActorRef<FeedMsg> = peer.lookup("feed").await.ok()?;
    Some((peer, feed.numbers(pause).await.ok()?))
}

/// Checks the items of `stream`. An endless stream is consumed slowly, and then canceled.
async fn consume(
    peer: &Peer,
    mut stream: RemoteStream<u64>,
    is_endless: bool,
    coverage: &Mutex<Coverage>,
) {
    let mut was_disconnected = false;
    for expected in 0.. {
        if is_endless {
            if expected == ITEMS {
                coverage.lock().canceled += 1;
                break;
            }
            sleep(STEP).await;
        }

        let item = loop {
            tokio::select! {
                biased;
                item = stream.next() => break item,
                () = sleep(STEP / 4) => was_disconnected |= peer.state() == PeerState::Disconnected,
            }
        };

        let mut coverage = coverage.lock();
        match item {
            Some(Ok(item)) => {
                assert_eq!(item, expected, "an item was lost, repeated or reordered");
                coverage.resumed += u64::from(std::mem::take(&mut was_disconnected));
            }
            Some(Err(error)) => {
                assert_eq!(error, StreamError::NodeLost);
                coverage.lost += 1;
                break;
            }
            None => {
                assert_eq!(expected, ITEMS, "the stream ended early without an error");
                coverage.completed += 1;
                break;
            }
        }
    }
}
