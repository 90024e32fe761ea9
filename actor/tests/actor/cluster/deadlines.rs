//! The caller's task deadline in the handler of a remote ask.

use greenroom::prelude::*;
use greenroom::remote::NodeBuilder;
use greenroom::testkit::run_cluster;
use greenroom_resilience::Deadline;

use crate::support::ms;

struct Clock;

#[actor(remote = "test/clock@1")]
impl Clock {
    #[message]
    fn remaining_ms(&mut self) -> Option<u64> {
        Some(Deadline::current()?.remaining().as_millis() as u64)
    }
}

#[test]
fn task_deadline_reaches_a_remote_handler() {
    run_cluster(1, async |cluster| {
        let setup = async |system: System, node: NodeBuilder| {
            let node = node.start(&system).await.expect("node starts");
            let clock = system.spawn("clock", || Clock).await;
            node.publish("clock", &clock.expect("actor starts"));
            node
        };

        let one = cluster.start("one", setup).await;
        let _two = cluster.start("two", setup).await;
        let peer = one.connect("two").await.expect("peer is reachable");
        let clock: ActorRef<ClockMsg> = peer.lookup("clock").await.expect("actor is published");
        let remaining = Deadline::after(ms(700)).scope(clock.remaining_ms()).await;
        assert!(matches!(remaining, Ok(Some(600..=700))), "{remaining:?}");
    });
}
