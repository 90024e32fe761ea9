//! The caller's deadline and timeout in the handler of a remote ask.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::run_cluster;
use greenroom_resilience::Deadline;
use tokio::time::Instant;

use crate::support::{ms, secs};

struct Clock;

#[actor(remote = "test/clock@1")]
impl Clock {
    #[message]
    fn remaining_ms(&mut self) -> Option<u64> {
        Some(Deadline::current()?.remaining().as_millis() as u64)
    }

    #[message]
    async fn outwait(&mut self, mut reply: Reply<()>) {
        reply.closed().await;
    }
}

async fn start(system: System, node: NodeBuilder) -> Node {
    let node = node.start(&system).await.expect("node starts");
    let clock = system.spawn("clock", || Clock).await;
    node.publish("clock", &clock.expect("actor starts"));
    node
}

fn with_remote_clock(test: impl AsyncFn(ActorRef<ClockMsg>)) {
    run_cluster(1, async |cluster| {
        let one = cluster.start("one", start).await;
        let _two = cluster.start("two", start).await;
        let peer = one.connect("two").await.expect("peer is reachable");
        test(peer.lookup("clock").await.expect("actor is published")).await;
    });
}

#[test]
fn remote_handler_inherits_a_deadline_but_no_timeout() {
    with_remote_clock(async |clock| {
        for timeout in [ms(300), greenroom::DEFAULT_TIMEOUT, Duration::MAX] {
            let ask = || clock.remaining_ms().timeout(timeout);
            let remaining = ask().await;
            assert!(matches!(remaining, Ok(None)), "{remaining:?}");

            let remaining = Deadline::after(ms(700)).scope(ask()).await;
            assert!(matches!(remaining, Ok(Some(600..=700))), "{remaining:?}");
        }
    });
}

#[test]
fn remote_reply_is_closed_at_the_timeout_of_its_ask() {
    with_remote_clock(async |clock| {
        let start = Instant::now();
        let (_, next) =
            tokio::join!(biased; clock.outwait().timeout(secs(1)), clock.remaining_ms());
        next.expect("the first handler ends");
        assert!((secs(1)..ms(1_200)).contains(&start.elapsed()));
    });
}
