//! User broadcasts: their acknowledgment, order and backpressure.

use std::collections::BTreeMap;

use greenroom_sim::Fault;
use greenroom_support::effort;

use super::cluster::link;
use super::test_node::{TestNode, member, member_id};
use super::*;

/// The texts that each node has received from each other one, in order.
#[derive(Default)]
struct Received(BTreeMap<(usize, NodeName), Vec<String>>);

impl Received {
    fn run(&mut self, cluster: &mut Cluster, duration: Duration) {
        for (_, receiver, event) in cluster.run(duration) {
            if let MembershipEvent::BroadcastReceived(origin, payload) = event {
                let text = String::from_utf8_lossy(&payload).into_owned();
                self.0
                    .entry((receiver, origin.name))
                    .or_default()
                    .push(text);
            }
        }
    }

    fn of(&self, receiver: usize, origin: usize) -> &[String] {
        self.0
            .get(&(receiver, name(origin)))
            .map_or(&[], |texts| texts)
    }
}

/// Broadcasts `count` more texts of various sizes from `origin`, and adds them to `sent`.
fn burst(cluster: &mut Cluster, origin: usize, count: usize, sent: &mut Vec<String>) {
    for _ in 0..count {
        let text = format!("{:width$}", sent.len(), width = sent.len() * 37 % 200);
        cluster.input(origin, Input::Broadcast(payload(&text)));
        sent.push(text);
    }
}

#[test]
fn connected_members_receive_each_broadcast_once_and_in_order() {
    for_seeds(effort::seeds(0..20), |seed| {
        let mut cluster = Cluster::converged(seed, 7, 0.05, GossipConfig::default());
        let mut received = Received::default();
        let mut sent = [Vec::new(), Vec::new()];

        // Nodes 0 and 2 reach each other only through the others. Node 6 crashes, and nodes 1 and 5
        // are cut off together, and rejoin.
        let [first, third] = [cluster.nodes[0], cluster.nodes[2]];
        cluster.world.set_link(first, third, link(1.0));
        cluster.world.set_link(third, first, link(1.0));
        let cut = Fault::Partition([cluster.nodes[1], cluster.nodes[5]].into());

        for second in 0..40 {
            match second {
                3 => cluster.crash(6),
                10 => cluster.world.inject(cut.clone()),
                30 => cluster.world.clear(&cut),
                _ => {}
            }

            for (origin, sent) in sent.iter_mut().enumerate() {
                let count = (seed as usize + second * 7) % 30;
                burst(&mut cluster, origin, count, sent);
            }
            received.run(&mut cluster, secs(1));
        }
        received.run(&mut cluster, secs(30));

        for (receiver, origin) in [(2, 0), (3, 0), (4, 0), (5, 1)] {
            assert_eq!(received.of(receiver, origin), sent[origin], "{receiver}");
        }

        for ((_, origin), texts) in &received.0 {
            let numbers = texts.iter().map(|text| text.trim().parse::<u32>().unwrap());
            assert!(
                numbers.is_sorted_by(|earlier, later| earlier < later),
                "{origin}"
            );
        }

        for origin in [0, 1] {
            cluster.gossip(origin).outbox.check_invariants();
            assert_eq!(cluster.gossip(origin).pending_broadcasts(), 0);
        }
    });
}

#[test]
fn crashed_member_holds_broadcasts_only_until_it_is_down() {
    let mut cluster = Cluster::converged(1, 5, 0.0, GossipConfig::default());
    cluster.crash(4);
    burst(&mut cluster, 0, 100, &mut Vec::new());

    while cluster.gossip(0).state(&name(4)) != Some(MemberState::Down) {
        assert_eq!(cluster.gossip(0).pending_broadcasts(), 100);
        cluster.run(Duration::from_millis(100));
    }
    assert_eq!(cluster.gossip(0).pending_broadcasts(), 0);
}

#[test]
fn broadcasts_from_before_the_join_reach_the_members_but_no_later_one() {
    let mut cluster = Cluster::new(1, 20, 0.0);
    let mut received = Received::default();
    let mut sent = Vec::new();

    for newcomer in [20, 21] {
        cluster.add_node();
        if newcomer == 20 {
            burst(&mut cluster, newcomer, 3, &mut sent);
        }

        cluster.input(newcomer, Input::Join(vec![cluster.nodes[0]]));
        received.run(&mut cluster, secs(10));
    }

    assert!((0..20).all(|receiver| received.of(receiver, 20) == sent));
    assert!(received.of(21, 20).is_empty());
}

#[test]
fn batch_is_acknowledged_when_the_application_has_taken_it() {
    let mut node = TestNode::new(0, vec![member(1)], GossipConfig::default());
    let is_ack = |body: &Body<u64>| matches!(body, Body::BroadcastAck { next_seq: 2, .. });
    let batch = Body::Broadcasts {
        route: Route {
            origin: member_id(1),
            receiver: member_id(0),
            stream: 5,
        },
        first_seq: 0,
        payloads: vec![payload("a"), payload("b")],
    };

    for _ in 0..2 {
        node.receive(1, batch.clone(), Vec::new());
        assert!(node.take_recipients(is_ack).is_empty());
        node.input(Input::BroadcastsHandled(1));
    }
    assert_eq!(node.take_recipients(is_ack), [1]);

    // The acknowledgment is lost.
    node.receive(1, batch, Vec::new());
    assert_eq!(node.take_recipients(is_ack), [1]);
    assert_eq!(node.take_events().len(), 2);
}

#[test]
fn leave_waits_for_the_broadcasts_but_not_for_long() {
    for (loss, abandoned) in [(0.0, 0), (1.0, 500)] {
        let mut cluster = Cluster::converged(1, 2, loss, GossipConfig::default().suspicion_mult(9));
        let mut received = Received::default();
        burst(&mut cluster, 0, 500, &mut Vec::new());
        cluster.input(0, Input::Leave);
        received.run(&mut cluster, secs(7));

        assert_eq!(received.of(1, 0).len(), 500 - abandoned);
        assert_eq!(cluster.gossip(0).poll_timeout(), None);
        let stats = cluster.gossip(0).stats();
        assert_eq!(stats.abandoned_broadcasts, abandoned as u64);
    }
}
