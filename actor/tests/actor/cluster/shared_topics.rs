//! Topics whose subscribers are on other nodes.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder, RemoteMessage, ShareError};
use greenroom::testkit::{Link, TestCluster, for_seeds, run_cluster};
use greenroom::{SlowSubscriber, Topic};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Serialize, Deserialize)]
struct News(u32);

impl RemoteMessage for News {
    const NAME: &'static str = "test/news@1";
}

type Log = Arc<Mutex<Vec<u32>>>;

struct Reader(Log);

impl Actor for Reader {
    type Msg = News;

    async fn handle(&mut self, news: News, _: &mut Context<Self>) -> ActorResult {
        self.0.lock().push(news.0);
        Ok(())
    }
}

struct Stuck;

impl Actor for Stuck {
    type Msg = News;

    async fn handle(&mut self, _: News, _: &mut Context<Self>) -> ActorResult {
        std::future::pending().await
    }
}

/// A node with a subscriber of the topic `news`.
struct Host {
    system: System,
    node: Node,
    topic: Topic<News>,
    reader: ActorRef<News>,
    log: Log,
}

impl Host {
    async fn start(cluster: &TestCluster, name: &str, on_slow: SlowSubscriber) -> Self {
        let setup = async move |system: System, node: NodeBuilder| {
            let log = Log::default();
            let reader = system
                .spawn_value(Reader(Arc::clone(&log)))
                .await
                .expect("actor starts");
            let topic = system.topic("news").expect("topic opens");
            topic.subscribe(&reader, on_slow);

            let node = node.start(&system).await.expect("node starts");
            Self {
                system,
                node,
                topic,
                reader,
                log,
            }
        };
        cluster.start(name, setup).await
    }

    /// Starts nodes that share the topic, and connects the first to the others.
    async fn sharing<const N: usize>(cluster: &TestCluster, on_slow: SlowSubscriber) -> [Self; N] {
        let mut hosts: Vec<Self> = Vec::new();
        for name in &["a", "b", "c"][..N] {
            let host = Self::start(cluster, name, on_slow).await;
            host.node
                .share_topic(&host.topic, on_slow)
                .await
                .expect("sharing starts");
            if let Some(first) = hosts.first() {
                first.node.connect(name).await.expect("peer is reachable");
            }
            hosts.push(host);
        }

        hosts.try_into().ok().expect("there are N hosts")
    }

    /// Publishes the numbers below `count`, and returns how many copies were missed.
    async fn publish(&self, count: u32) -> usize {
        let mut missed = 0;
        for number in 0..count {
            missed += self.topic.publish(News(number)).await.missed;
        }
        missed
    }

    #[track_caller]
    fn assert_received(&self, count: u32) {
        let log = self.log.lock();
        assert_eq!(log.len(), count as usize);
        assert!(log.iter().copied().eq(0..count));
    }
}

#[test]
fn burst_of_a_mailbox_arrives_right_after_connecting() {
    for_seeds(0..5, |seed| {
        run_cluster(seed, async |cluster| {
            let [a, b] = Host::sharing(cluster, SlowSubscriber::Miss).await;
            assert_eq!(a.publish(1_024).await, 0);

            sleep(SECOND).await;
            a.assert_received(1_024);
            b.assert_received(1_024);
        });
    });
}

#[test]
fn messages_flow_both_ways_once_sharing_has_returned() {
    for_seeds(0..10, |seed| {
        run_cluster(seed, async |cluster| {
            let on_slow = SlowSubscriber::Miss;
            let a = Host::start(cluster, "a", on_slow).await;
            let b = Host::start(cluster, "b", on_slow).await;
            a.node.connect("b").await.unwrap();

            let shares = [&a, &b].map(|host| host.node.share_topic(&host.topic, on_slow));
            if seed % 2 == 0 {
                futures::future::try_join_all(shares).await.unwrap();
            } else {
                for share in shares {
                    share.await.unwrap();
                }
            }
            a.topic.publish(News(1)).await;
            b.topic.publish(News(2)).await;

            sleep(SECOND).await;
            assert_eq!(*a.log.lock(), [1, 2]);
            assert_eq!(*b.log.lock(), [2, 1]);
        });
    });
}

#[test]
fn remote_subscriber_of_a_local_topic_gets_a_burst() {
    run_cluster(1, async |cluster| {
        let a = Host::start(cluster, "a", SlowSubscriber::Miss).await;
        let b = Host::start(cluster, "b", SlowSubscriber::Miss).await;
        b.node.publish("reader", &b.reader);
        let peer = a.node.connect("b").await.unwrap();
        let reader = peer.lookup("reader").await.unwrap();

        for number in 0..1_000 {
            // Subscribing again must not let a message overtake the queued ones.
            a.topic.subscribe(&reader, SlowSubscriber::Remove);
            assert_eq!(a.topic.publish(News(number)).await.delivered, 2);
        }

        sleep(SECOND).await;
        b.assert_received(1_000);
    });
}

#[test]
fn crashed_node_delays_no_other_and_its_losses_are_counted() {
    run_cluster(1, async |cluster| {
        let [a, b, _] = Host::sharing(cluster, SlowSubscriber::Wait).await;
        sleep(SECOND).await;
        cluster.kill("c");

        let started_at = Instant::now();
        assert_eq!(a.publish(1_000).await, 0);
        assert_eq!(started_at.elapsed(), Duration::ZERO);
        sleep(SECOND).await;
        b.assert_received(1_000);

        sleep(30 * SECOND).await;
        let lost = a.system.dead_letter_counts();
        assert_eq!(lost.unreachable + lost.node_lost, 1_000);
    });
}

#[test]
fn policy_applies_when_the_queue_of_a_peer_is_full() {
    for on_slow in [
        SlowSubscriber::Miss,
        SlowSubscriber::Wait,
        SlowSubscriber::Remove,
    ] {
        run_cluster(1, async |cluster| {
            let [a, b] = Host::sharing(cluster, on_slow).await;
            sleep(SECOND).await;
            cluster.pause("b");

            let publishing = async {
                let missed = a.publish(1_200).await;
                (missed, Instant::now())
            };
            let resuming = async {
                sleep(2 * SECOND).await;
                cluster.resume("b");
                Instant::now()
            };
            let ((missed, finished_at), resumed_at) = tokio::join!(publishing, resuming);
            sleep(SECOND).await;

            // The first window of flow control comes on top of the queue.
            let accepted = 1_024 + 32;
            let expected = match on_slow {
                SlowSubscriber::Wait => (1_200, 0, 0),
                SlowSubscriber::Miss => (accepted, 1_200 - accepted, 1_200 - accepted),
                _ => (accepted, 0, 1),
            };
            let dead_letters = a.system.dead_letter_counts().subscriber_full as usize;
            assert_eq!((b.log.lock().len(), missed, dead_letters), expected);
            assert_eq!(finished_at >= resumed_at, on_slow == SlowSubscriber::Wait);
        });
    }
}

#[test]
fn stuck_subscriber_delays_no_other_topic() {
    run_cluster(1, async |cluster| {
        let [a, b] = Host::sharing(cluster, SlowSubscriber::Miss).await;
        let [from, to] = [&a, &b].map(|host| host.system.topic("other").unwrap());
        let stuck = b.system.spawn_value(Stuck).mailbox(|m| m.capacity(1));
        let stuck = stuck.await.unwrap();
        to.subscribe(&stuck, SlowSubscriber::Wait);
        for (host, topic) in [(&a, &from), (&b, &to)] {
            let on_slow = SlowSubscriber::Miss;
            host.node.share_topic(topic, on_slow).await.unwrap();
        }

        while from.publish(News(0)).await.missed == 0 {
            sleep(SECOND / 10_000).await;
        }
        a.publish(100).await;

        sleep(SECOND).await;
        b.assert_received(100);
        stuck.kill();
    });
}

#[test]
fn queued_messages_survive_a_broken_connection_and_a_shutdown() {
    for_seeds(0..3, |seed| {
        run_cluster(seed, async |cluster| {
            let [a, b] = Host::sharing(cluster, SlowSubscriber::Miss).await;
            sleep(SECOND).await;

            a.publish(1_000).await;
            cluster.reset_connections("a", "b");
            a.system.shutdown().await.unwrap();

            sleep(SECOND).await;
            b.assert_received(1_000);
        });
    });
}

#[test]
fn peer_that_does_not_share_gets_nothing_and_misses_nothing() {
    run_cluster(1, async |cluster| {
        let [a] = Host::sharing(cluster, SlowSubscriber::Wait).await;
        let b = Host::start(cluster, "b", SlowSubscriber::Wait).await;
        a.node.connect("b").await.unwrap();
        assert_eq!(a.publish(2_000).await, 0);

        sleep(SECOND).await;
        b.assert_received(0);
        assert_eq!(a.system.dead_letter_counts().total(), 0);
    });
}

#[test]
fn topic_stays_shared_without_a_handle() {
    run_cluster(1, async |cluster| {
        let [a, b] = Host::sharing(cluster, SlowSubscriber::Miss).await;
        let on_slow = SlowSubscriber::Miss;
        for host in [&a, &b] {
            let topic = host.system.topic::<News>("match").unwrap();
            host.node.share_topic(&topic, on_slow).await.unwrap();
        }
        sleep(SECOND).await;

        let topic = b.system.topic("match").unwrap();
        topic.subscribe(&b.reader, on_slow);
        a.system.topic("match").unwrap().publish(News(0)).await;

        sleep(SECOND).await;
        b.assert_received(1);
    });
}

#[test]
fn restarted_node_shares_again() {
    run_cluster(1, async |cluster| {
        let [a] = Host::sharing(cluster, SlowSubscriber::Miss).await;
        let log = Log::default();
        let reader_log = Arc::clone(&log);
        let setup = async move |system: System, node: NodeBuilder| {
            let reader = system.spawn_value(Reader(Arc::clone(&reader_log)));
            let topic = system.topic("news").unwrap();
            let on_slow = SlowSubscriber::Miss;
            topic.subscribe(&reader.await.unwrap(), on_slow);

            let node = node.start(&system).await.unwrap();
            node.share_topic(&topic, on_slow).await.unwrap();
        };
        cluster.start("b", setup).await;
        a.node.connect("b").await.unwrap();

        for number in 0..3 {
            a.topic.publish(News(number)).await;
            sleep(SECOND).await;
            cluster.restart("b").await;
            sleep(20 * SECOND).await;
        }
        assert_eq!(*log.lock(), [0, 1, 2]);
    });
}

#[test]
fn name_is_shared_with_one_message_type() {
    run_cluster(1, async |cluster| {
        let [a] = Host::sharing(cluster, SlowSubscriber::Miss).await;
        let on_slow = SlowSubscriber::Miss;
        a.node.share_topic(&a.topic, on_slow).await.unwrap();

        let other = a.system.topic::<String>("news").unwrap();
        let shared = a.node.share_topic(&other, on_slow).await;
        assert!(matches!(shared, Err(ShareError::NameTaken(_))));
    });
}

#[test]
fn what_a_leaving_peer_does_not_get_is_counted() {
    run_cluster(1, async |cluster| {
        let [a, b] = Host::sharing(cluster, SlowSubscriber::Wait).await;
        let latency = Duration::from_millis(20);
        for (from, to) in [("a", "b"), ("b", "a")] {
            cluster.set_link(from, to, Link::stream(latency..latency));
        }
        sleep(SECOND).await;

        let publish = async {
            let mut accepted = 0;
            for number in 0..1_000 {
                // One copy is for the publisher's own subscriber.
                accepted += a.topic.publish(News(number)).await.delivered - 1;
                sleep(Duration::from_millis(1)).await;
            }
            accepted
        };
        let shut_down = async {
            sleep(SECOND / 5).await;
            b.system.shutdown().await
        };
        let (accepted, result) = tokio::join!(publish, shut_down);
        result.unwrap();

        sleep(30 * SECOND).await;
        let counted = [&a, &b].map(|host| host.system.dead_letter_counts().total());
        let known = b.log.lock().len() + counted.iter().sum::<u64>() as usize;
        assert!(known >= accepted, "{known} of {accepted}");
    });
}

#[test]
fn losses_are_counted_when_the_shutdown_returns() {
    run_cluster(1, async |cluster| {
        let [a, _b] = Host::sharing(cluster, SlowSubscriber::Miss).await;
        sleep(SECOND).await;

        cluster.pause("b");
        assert_eq!(a.publish(1_000).await, 0);
        a.system.shutdown().await.unwrap();
        assert!(a.system.dead_letter_counts().total() >= 1_000);
    });
}
