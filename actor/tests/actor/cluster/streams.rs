//! `RemoteStream`: delivery, backpressure, cancellation and errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt, TryStreamExt, stream};
use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder, RemoteMessage, RemoteStream, StreamError};
use greenroom::testkit::{TestCluster, expect_panic, run_cluster};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// What has happened to a source.
#[derive(Default)]
pub(super) struct SourceStats {
    produced: AtomicU64,
    is_dropped: AtomicBool,
}

impl SourceStats {
    pub(super) fn produced(&self) -> u64 {
        self.produced.load(Ordering::Relaxed)
    }

    pub(super) fn is_dropped(&self) -> bool {
        self.is_dropped.load(Ordering::Relaxed)
    }
}

struct SourceGuard(Arc<SourceStats>);

impl Drop for SourceGuard {
    fn drop(&mut self) {
        self.0.is_dropped.store(true, Ordering::Relaxed);
    }
}

pub(super) fn observed<T: Send + 'static>(
    source: impl Stream<Item = T> + Send + 'static,
) -> (RemoteStream<T>, Arc<SourceStats>) {
    let stats = Arc::new(SourceStats::default());
    let guard = SourceGuard(Arc::clone(&stats));
    let source = source.inspect(move |_| {
        let guard = &guard;
        guard.0.produced.fetch_add(1, Ordering::Relaxed);
    });
    (RemoteStream::new(source), stats)
}

/// The messages of an actor that stores values. Its name does not depend on `V`, so two nodes can
/// disagree about that type.
#[derive(Serialize, Deserialize)]
#[serde(bound = "V: Serialize + DeserializeOwned + Send + 'static")]
enum ShelfMsg<V> {
    Put(V),
    Take(Reply<Option<V>>),
}

impl<V: Serialize + DeserializeOwned + Send + 'static> RemoteMessage for ShelfMsg<V> {
    const NAME: &'static str = "test/shelf@1";
}

struct Shelf<V>(Vec<V>);

impl<V: Send + 'static> Actor for Shelf<V> {
    type Msg = ShelfMsg<V>;

    async fn handle(&mut self, message: ShelfMsg<V>, _ctx: &mut Context<Self>) -> ActorResult {
        match message {
            ShelfMsg::Put(value) => self.0.push(value),
            ShelfMsg::Take(reply) => reply.send(self.0.pop()),
        }
        Ok(())
    }
}

trait Value: Serialize + DeserializeOwned + Send + 'static {}

impl<V: Serialize + DeserializeOwned + Send + 'static> Value for V {}

struct Host<V> {
    system: System,
    node: Node,
    shelf: ActorRef<ShelfMsg<V>>,
}

impl<V: Value> Host<V> {
    async fn start(cluster: &TestCluster, name: &str) -> Self {
        let setup = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("the node starts");
            let shelf = system.spawn("shelf", || Shelf::<V>(Vec::new())).await;
            let shelf = shelf.expect("the shelf starts");
            node.publish("shelf", &shelf);

            Self {
                system,
                node,
                shelf,
            }
        };

        cluster.start(name, setup).await
    }

    async fn shelf_on(&self, name: &str) -> ActorRef<ShelfMsg<V>> {
        let peer = self.node.connect(name).await.expect("the peer is up");
        peer.lookup("shelf").await.expect("the shelf is published")
    }

    async fn put(&self, value: V) {
        let sent = self.shelf.tell(ShelfMsg::Put(value)).await;
        sent.expect("the shelf is running");
    }

    /// Receives a value from the node `name` in a reply.
    async fn take_from(&self, name: &str) -> V {
        let reply = self.shelf_on(name).await.ask(ShelfMsg::Take).await;
        reply.expect("the shelf replies").expect("it has a value")
    }
}

/// Sends `value` from a new node `a` to a new node `b`, which decodes it as `W`.
async fn transfer_as<V: Value, W: Value>(cluster: &TestCluster, value: V) -> W {
    Host::start(cluster, "a").await.put(value).await;
    Host::<W>::start(cluster, "b").await.take_from("a").await
}

async fn transfer<V: Value>(cluster: &TestCluster, value: V) -> V {
    transfer_as(cluster, value).await
}

/// Returns the items of a stream that must fail, and its error.
async fn until_error<T: Send + 'static>(stream: RemoteStream<T>) -> (Vec<T>, StreamError) {
    let mut results: Vec<_> = stream.collect().await;
    let error = results.pop().and_then(Result::err);
    let items: Result<_, _> = results.into_iter().collect();
    (
        items.expect("an error ends the stream"),
        error.expect("the stream fails"),
    )
}

fn numbers(count: u64) -> RemoteStream<u64> {
    RemoteStream::new(stream::iter(0..count))
}

async fn assert_numbers(stream: RemoteStream<u64>, expected: std::ops::Range<u64>) {
    let items: Result<Vec<_>, _> = stream.try_collect().await;
    assert_eq!(items, Ok(expected.collect()));
}

fn blob(size: usize) -> ByteBuf {
    ByteBuf::from(vec![7; size])
}

#[test]
fn stream_in_a_reply_delivers_all_items() {
    for count in [0, 1, 5_000] {
        run_cluster(0, async |cluster| {
            assert_numbers(transfer(cluster, numbers(count)).await, 0..count).await;
        });
    }
}

#[test]
fn stream_in_a_message_can_be_partly_consumed_and_forwarded() {
    run_cluster(0, async |cluster| {
        let a = Host::start(cluster, "a").await;
        let b = Host::start(cluster, "b").await;
        let c = Host::start(cluster, "c").await;
        let shelf = a.shelf_on("b").await;
        shelf.tell(ShelfMsg::Put(numbers(200))).await.unwrap();
        sleep(SECOND).await;

        let stream = b.shelf.ask(ShelfMsg::Take).await.unwrap();
        let mut stream: RemoteStream<u64> = stream.unwrap();
        assert_eq!(stream.next().await, Some(Ok(0)));

        b.put(stream).await;
        assert_numbers(c.take_from("b").await, 1..200).await;
    });
}

#[test]
fn items_can_contain_streams() {
    run_cluster(0, async |cluster| {
        let outer = RemoteStream::new(stream::iter([2, 3]).map(numbers));
        let items = transfer(cluster, outer).await.try_flatten();
        assert_eq!(items.try_collect().await, Ok(vec![0, 1, 0, 1, 2]));
    });
}

#[test]
fn source_is_ahead_of_a_slow_consumer_by_at_most_one_window() {
    for (size, window) in [(1, 32), (64 << 10, 16), (2 << 20, 1)] {
        run_cluster(0, async |cluster| {
            let (stream, source) = observed(stream::repeat(blob(size)));
            let mut stream = transfer(cluster, stream).await;
            sleep(SECOND).await;
            assert_eq!(source.produced(), 0, "there is no demand yet");

            for consumed in 1..=3 {
                assert_eq!(stream.next().await.unwrap().unwrap().len(), size);
                sleep(SECOND).await;
                // The window may have doubled once, after the first item.
                let limit = if size == 1 { 2 * window } else { window };
                let ahead = source.produced() - consumed;
                assert!((1..=limit + 2).contains(&ahead), "{size} bytes: {ahead}");
            }
        });
    }
}

#[test]
fn dropping_the_stream_drops_its_source() {
    for (available, consumed) in [(0, 0), (3, 3), (u64::MAX, 3)] {
        run_cluster(0, async |cluster| {
            let (stream, source) = observed(stream::iter(0..available).chain(stream::pending()));
            let mut stream = transfer(cluster, stream).await;
            assert_eq!(stream.by_ref().take(consumed).count().await, consumed);

            sleep(SECOND).await;
            assert!(!source.is_dropped());

            drop(stream);
            sleep(SECOND / 10).await;
            assert!(source.is_dropped(), "{available} items were available");
        });
    }
}

#[test]
fn source_is_dropped_if_nobody_polls_the_stream_in_time() {
    run_cluster(0, async |cluster| {
        let (stream, source) = observed(stream::iter(0..3_u64));
        let stream = transfer(cluster, stream.subscribe_timeout(5 * SECOND)).await;
        sleep(4 * SECOND).await;
        assert!(!source.is_dropped());

        sleep(2 * SECOND).await;
        assert!(source.is_dropped());

        let expected = (vec![], StreamError::SubscribeTimeout);
        assert_eq!(until_error(stream).await, expected);
    });
}

#[test]
fn subscribed_stream_has_no_timeout_and_polling_is_cancel_safe() {
    run_cluster(0, async |cluster| {
        let slow = stream::iter(0..2).then(async |n| {
            sleep(100 * SECOND).await;
            n
        });
        let mut stream = transfer(cluster, RemoteStream::new(slow)).await;
        assert!(timeout(SECOND, stream.next()).await.is_err());
        assert_numbers(stream, 0..2).await;
    });
}

#[test]
fn partition_fails_the_stream_and_drops_its_source() {
    run_cluster(0, async |cluster| {
        let (stream, source) = observed(stream::iter([0_u64]).chain(stream::pending()));
        let mut stream = transfer(cluster, stream).await;
        assert_eq!(stream.next().await, Some(Ok(0)));

        cluster.partition("a", "b");
        assert_eq!(until_error(stream).await, (vec![], StreamError::NodeLost));

        sleep(10 * SECOND).await;
        assert!(source.is_dropped());
    });
}

#[test]
fn stream_from_before_a_restart_fails() {
    run_cluster(0, async |cluster| {
        let stream = transfer(cluster, numbers(3)).await;
        cluster.restart("a").await;
        assert_eq!(until_error(stream).await, (vec![], StreamError::NodeLost));
    });
}

#[test]
fn stream_fails_when_its_node_leaves_although_another_is_not_drained() {
    run_cluster(0, async |cluster| {
        let a = Host::start(cluster, "a").await;
        let idle = RemoteStream::new(stream::iter([0]).chain(stream::pending()));
        a.put([idle, numbers(u64::MAX)]).await;

        let b = Host::<[RemoteStream<u64>; 2]>::start(cluster, "b").await;
        let [mut idle, mut busy] = b.take_from("a").await;
        assert_eq!(idle.next().await, Some(Ok(0)));
        assert_eq!(busy.next().await, Some(Ok(0)));

        sleep(SECOND).await;
        a.node.leave().await;
        assert_eq!(until_error(idle).await, (vec![], StreamError::NodeLost));

        let (items, error) = until_error(busy).await;
        assert!(items.iter().copied().eq(1..=items.len() as u64));
        assert_eq!(error, StreamError::NodeLost);
    });
}

#[test]
fn unpolled_source_is_dropped_when_its_consumer_leaves_although_a_stream_is_not_drained() {
    run_cluster(0, async |cluster| {
        let a = Host::start(cluster, "a").await;
        let b = Host::start(cluster, "b").await;
        let (stream, source) = observed(stream::iter(0..3_u64));
        a.put(stream.subscribe_timeout(Duration::MAX)).await;
        b.put(numbers(u64::MAX)).await;

        let _unpolled = b.take_from("a").await;
        let mut stalled = a.take_from("b").await;
        assert_eq!(stalled.next().await, Some(Ok(0)));

        sleep(SECOND).await;
        b.node.leave().await;
        sleep(60 * SECOND).await;
        assert!(source.is_dropped());
    });
}

#[test]
fn stalled_stream_does_not_delay_the_shutdown_of_either_system() {
    for is_source_stopped in [true, false] {
        run_cluster(0, async |cluster| {
            let a = Host::start(cluster, "a").await;
            let b = Host::<RemoteStream<u64>>::start(cluster, "b").await;
            let (stream, source) = observed(stream::iter(0_u64..));
            a.put(stream).await;

            let mut stream = b.take_from("a").await;
            assert_eq!(stream.next().await, Some(Ok(0)));

            sleep(SECOND).await;
            let system = if is_source_stopped {
                a.system
            } else {
                b.system
            };
            timeout(SECOND, system.shutdown()).await.unwrap().unwrap();
            sleep(SECOND).await;
            assert!(source.is_dropped());
            assert_eq!(until_error(stream).await.1, StreamError::NodeLost);
        });
    }
}

#[test]
fn stalled_streams_do_not_delay_concurrent_streams_of_fragmented_items() {
    run_cluster(0, async |cluster| {
        let new = || RemoteStream::new(stream::repeat(blob(80 << 10)));
        let streams: Vec<_> = std::iter::repeat_with(new).take(24).collect();
        let mut streams = transfer(cluster, streams).await;
        for stalled in &mut streams[..4] {
            stalled.next().await.unwrap().unwrap();
        }

        let active = streams.drain(4..).map(|stream| stream.take(2));
        let items: Vec<_> = stream::select_all(active).try_collect().await.unwrap();
        assert_eq!(items.len(), 40);
    });
}

#[test]
fn cancellation_and_node_loss_pass_through_a_forwarding_node() {
    for killed in [None, Some("a"), Some("b")] {
        run_cluster(0, async |cluster| {
            let (stream, source) = observed(stream::iter(0_u64..));
            Host::start(cluster, "a").await.put(stream).await;
            let b = Host::<RemoteStream<u64>>::start(cluster, "b").await;
            let c = Host::<RemoteStream<u64>>::start(cluster, "c").await;
            b.put(b.take_from("a").await).await;

            let mut stream = c.take_from("b").await;
            assert_eq!(stream.next().await, Some(Ok(0)));

            if let Some(name) = killed {
                cluster.kill(name);
                assert_eq!(until_error(stream).await.1, StreamError::NodeLost);
            } else {
                drop(stream);
            }

            sleep(60 * SECOND).await;
            assert!(killed == Some("a") || source.is_dropped(), "{killed:?}");
        });
    }
}

#[test]
fn stream_that_returns_to_its_node_is_relayed() {
    run_cluster(0, async |cluster| {
        let a = Host::start(cluster, "a").await;
        let b = Host::<RemoteStream<u64>>::start(cluster, "b").await;
        a.put(numbers(u64::MAX)).await;
        b.put(b.take_from("a").await).await;

        let mut stream = a.take_from("b").await;
        assert_eq!(stream.next().await, Some(Ok(0)));

        cluster.kill("b");
        assert_eq!(until_error(stream).await.1, StreamError::NodeLost);
    });
}

#[test]
fn subscribe_timeout_of_a_nested_stream_runs_while_it_is_buffered() {
    run_cluster(0, async |cluster| {
        let inner = [
            numbers(1),
            numbers(2),
            numbers(3).subscribe_timeout(Duration::MAX),
        ];
        let mut outer = transfer(cluster, RemoteStream::new(stream::iter(inner))).await;
        assert_numbers(outer.next().await.unwrap().unwrap(), 0..1).await;

        sleep(60 * SECOND).await;
        let late = outer.next().await.unwrap().unwrap();
        assert_eq!(until_error(late).await.1, StreamError::SubscribeTimeout);
        assert_numbers(outer.next().await.unwrap().unwrap(), 0..3).await;
    });
}

#[test]
fn dropping_the_stream_drops_the_sources_in_its_buffered_items() {
    run_cluster(0, async |cluster| {
        let new = |_| observed(stream::iter(0..3_u64));
        let (inner, sources): (Vec<_>, Vec<_>) = (0..100).map(new).unzip();
        let mut outer = transfer(cluster, RemoteStream::new(stream::iter(inner))).await;
        drop(outer.next().await);
        sleep(SECOND).await;
        drop(outer);
        sleep(5 * SECOND).await;
        assert!(sources.iter().all(|source| source.is_dropped()));
    });
}

#[test]
fn panic_in_the_serializer_of_an_item_fails_the_stream() {
    #[derive(Deserialize)]
    struct Fragile(u8);

    impl Serialize for Fragile {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            assert!(self.0 == 0, "not zero");
            serializer.serialize_u8(self.0)
        }
    }

    run_cluster(0, async |cluster| {
        expect_panic("not zero");
        let stream = RemoteStream::new(stream::iter([0, 1, 0]).map(Fragile));
        let (items, error) = until_error::<u8>(transfer_as(cluster, stream).await).await;
        assert_eq!(items, [0]);
        assert!(matches!(&error, StreamError::Encode(text) if text.contains("not zero")));
    });
}

#[test]
fn source_panic_is_an_error_locally_and_remotely() {
    run_cluster(0, async |cluster| {
        expect_panic("no disk");
        let new = || RemoteStream::new(stream::iter(0..9).inspect(|n| assert!(*n < 2, "no disk")));
        for stream in [new(), transfer(cluster, new()).await] {
            let (items, error) = until_error::<u64>(stream).await;
            assert_eq!(items, [0, 1]);
            assert!(matches!(&error, StreamError::Source(text) if text.contains("no disk")));
        }
    });
}

#[test]
fn source_error_ends_the_stream_and_is_truncated() {
    run_cluster(0, async |cluster| {
        let results = stream::iter([Ok(0_u64), Err("x".repeat(5_000)), Ok(1)]);
        let stream = transfer(cluster, RemoteStream::from_try_stream(results)).await;
        let expected = (vec![0], StreamError::Source("x".repeat(1_000)));
        assert_eq!(until_error(stream).await, expected);
    });
}

#[test]
fn oversized_item_fails_the_stream_after_the_earlier_items() {
    run_cluster(0, async |cluster| {
        let (stream, source) = observed(stream::iter([1, 5 << 20, 1]).map(blob));
        let (items, error) = until_error(transfer(cluster, stream).await).await;
        assert_eq!(items, [blob(1)]);
        assert!(matches!(&error, StreamError::Encode(text) if text.contains("exceeds the limit")));
        assert!(source.is_dropped());
    });
}

#[test]
fn undecodable_item_fails_the_stream_and_drops_its_source() {
    for rest in [vec![], vec![2, 3]] {
        run_cluster(0, async |cluster| {
            let items = stream::iter([vec![1_u64, 300], rest].concat());
            let (stream, source) = observed(items.chain(stream::pending()));
            let stream: RemoteStream<u8> = transfer_as(cluster, stream).await;
            let (items, error) = until_error(stream).await;
            assert_eq!(items, [1]);
            assert!(matches!(error, StreamError::Decode(_)), "{error}");

            sleep(SECOND).await;
            assert!(source.is_dropped());
        });
    }
}

#[test]
fn source_is_dropped_if_the_message_is_undecodable() {
    run_cluster(0, async |cluster| {
        let a = Host::start(cluster, "a").await;
        Host::<String>::start(cluster, "b").await;
        let (stream, source) = observed(stream::iter(0..3_u64));
        let shelf = a.shelf_on("b").await;
        shelf.tell(ShelfMsg::Put(stream)).await.unwrap();
        sleep(SECOND).await;
        assert!(source.is_dropped());
    });
}

#[test]
fn message_that_cannot_be_sent_returns_a_usable_stream() {
    run_cluster(0, async |cluster| {
        let a = Host::start(cluster, "a").await;
        Host::<(RemoteStream<u64>, ByteBuf)>::start(cluster, "b").await;

        let message = ShelfMsg::Put((numbers(3), blob(5 << 20)));
        let error = a.shelf_on("b").await.tell(message).await.unwrap_err();
        let Some(ShelfMsg::Put((stream, _))) = error.into_message() else {
            panic!("the message should be returned");
        };

        sleep(60 * SECOND).await;
        assert_numbers(stream, 0..3).await;
    });
}

#[test]
fn stream_that_is_serialized_twice_has_one_consumer() {
    #[derive(Deserialize)]
    struct Twice(RemoteStream<u64>);

    impl Serialize for Twice {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            [&self.0, &self.0].serialize(serializer)
        }
    }

    run_cluster(0, async |cluster| {
        let [first, second]: [RemoteStream<u64>; 2] = transfer_as(cluster, Twice(numbers(3))).await;
        assert_numbers(first, 0..3).await;
        let expected = (vec![], StreamError::AlreadyConsumed);
        assert_eq!(until_error(second).await, expected);
    });
}

/// A publisher that is written by hand from `docs/wire.md`, and skips an item.
struct SkippingPublisher;

#[derive(Serialize, Deserialize)]
enum PublisherMsg {
    Subscribe(ActorRef<SubscriberMsg>),
}

impl RemoteMessage for PublisherMsg {
    const NAME: &'static str = "greenroom/stream-publisher@1";
}

#[derive(Serialize, Deserialize)]
enum SubscriberMsg {
    Item(u64, char),
}

impl RemoteMessage for SubscriberMsg {
    const NAME: &'static str = "greenroom/stream-subscriber@1";
}

impl Actor for SkippingPublisher {
    type Msg = PublisherMsg;

    async fn handle(&mut self, message: PublisherMsg, _ctx: &mut Context<Self>) -> ActorResult {
        let PublisherMsg::Subscribe(subscriber) = message;
        subscriber.tell(SubscriberMsg::Item(0, 'a')).await?;
        subscriber.tell(SubscriberMsg::Item(2, 'c')).await?;
        Ok(())
    }
}

#[test]
fn gap_in_the_items_is_an_error() {
    run_cluster(0, async |cluster| {
        let system = System::new("publisher");
        let publisher = system.spawn("publisher", || SkippingPublisher).await;
        let stream = transfer_as(cluster, publisher.unwrap()).await;
        let expected = 1;
        let received = 2;
        let error = StreamError::OutOfSequence { expected, received };
        assert_eq!(until_error(stream).await, (vec!['a'], error));
    });
}

#[test]
fn stream_cannot_be_stored() {
    let error = greenroom::codec::encode(1, &numbers(3)).unwrap_err();
    assert!(error.to_string().contains("in a message to another node"));
}
