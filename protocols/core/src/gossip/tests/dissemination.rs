//! Dissemination of updates: retransmit limits, ordering and delivery.

use super::test_node::{TestNode, member, member_id, restarted_id, restarted_member};
use super::*;

fn payload(text: &str) -> BroadcastPayload {
    BroadcastPayload::new(text).expect("payload is within the size limit")
}

fn broadcast(from: u64, seq: u32) -> Update<u64> {
    Update::Broadcast(Broadcast {
        from: member_id(from),
        seq,
        payload: payload("prices"),
    })
}

/// Returns the number of messages in `sent` that carry `update`.
fn count_transmits(sent: &[(u64, Message<u64>)], update: &Update<u64>) -> usize {
    let matching = sent
        .iter()
        .filter(|(_, message)| message.updates.contains(update));
    matching.count()
}

#[test]
fn updates_are_retransmitted_exactly_up_to_the_limit() {
    for (peer_count, retransmit_limit) in [(7, 4), (8, 8), (97, 8), (98, 12)] {
        let mut node = TestNode::with_peers(peer_count);
        let updates = [Update::Alive(1, member(2)), broadcast(2, 1)];
        for update in &updates {
            node.receive_update(update.clone());
            node.receive_update(update.clone());
        }

        node.run(secs(30));
        let sent = node.take_sent();
        for update in &updates {
            assert_eq!(
                count_transmits(&sent, update),
                retransmit_limit,
                "wrong transmit count with {peer_count} peers"
            );
        }

        let gossiped = sent
            .iter()
            .filter(|(_, message)| message.body == Body::Gossip);
        assert!(
            gossiped
                .into_iter()
                .all(|(_, message)| !message.updates.is_empty())
        );
    }
}

#[test]
fn first_update_is_gossiped_at_once_and_later_ones_next_round() {
    let mut node = TestNode::with_peers(9);
    node.take_sent();

    let mut sent_after = |update| {
        node.receive_update(update);
        node.run(Duration::from_millis(50));
        node.take_sent().len()
    };
    assert_eq!(sent_after(Update::Alive(1, member(2))), 3);
    assert_eq!(sent_after(Update::Alive(1, member(3))), 0);

    node.run(Duration::from_millis(100));
    assert_eq!(
        count_transmits(&node.take_sent(), &Update::Alive(1, member(3))),
        3
    );
}

#[test]
fn least_transmitted_then_newest_update_is_sent_first() {
    // Only one update fits in each message.
    let config = GossipConfig {
        max_piggyback_bytes: 1,
        fanout: 1,
        ..GossipConfig::default()
    };
    let mut node = TestNode::with_config(9, config);
    let mut subjects = Vec::new();

    for index in [5, 6, 7] {
        node.receive_update(Update::Left(member_id(index)));
    }

    node.take_sent();
    for step in 0..8 {
        if step == 3 {
            node.receive_update(Update::Left(member_id(8)));
        }

        node.run(Duration::from_millis(200));
        let sent = node.take_sent().into_iter();
        let updates = sent.flat_map(|(_, message)| message.updates);
        subjects.extend(updates.filter_map(|update| update.subject().cloned()));
    }

    let expected = [7, 6, 5, 7, 8, 8, 6, 5].map(member_id);
    assert_eq!(subjects[..8], expected);
}

#[test]
fn duplicate_broadcast_is_delivered_once() {
    let mut node = TestNode::with_peers(9);
    node.take_events();
    let received = || MembershipEvent::BroadcastReceived(member_id(3), payload("prices"));

    for seq in [2, 1, 2, 1] {
        node.receive_update(broadcast(3, seq));
    }

    assert_eq!(node.take_events(), [received(), received()]);

    // The node's own broadcasts and those of unknown members are not delivered.
    node.receive_update(broadcast(0, 1));
    node.receive_update(broadcast(77, 1));
    assert_eq!(node.take_events(), []);
}

#[test]
fn broadcast_from_a_newly_joined_node_is_delivered() {
    let mut joiner = TestNode::with_peers(1);
    joiner.receive_update(Update::Alive(0, restarted_member(1)));
    joiner.input(Input::SetMetadata(Metadata::default().tag("a").unwrap()));
    joiner.input(Input::Broadcast(payload("prices")));
    joiner.take_sent();
    joiner.run(secs(1));

    let (_, message) = joiner.take_sent().remove(0);
    let mut node = TestNode::new(5, vec![member(6)], GossipConfig::default());
    node.receive(0, message.body, message.updates);

    let received = |event: &MembershipEvent<_>| {
        *event == MembershipEvent::BroadcastReceived(member_id(0), payload("prices"))
    };
    assert_eq!(node.take_events().into_iter().filter(received).count(), 1);
    assert_ne!(restarted_id(1), member_id(1));
}

#[test]
fn broadcast_queue_overflows_are_counted() {
    let mut node = TestNode::with_peers(9);
    for _ in 0..300 {
        node.input(Input::Broadcast(payload("prices")));
    }
    assert_eq!(node.gossip.stats().broadcast_overflows, 44);
}

#[test]
fn many_broadcasts_reach_almost_all_nodes_without_duplicates() {
    let mut expected_count = 0;
    let mut missed = 0;
    for_seeds(0..4, |seed| {
        let mut cluster = Cluster::new(seed, 12, 0.05);
        let mut expected = BTreeSet::new();
        for (from, count) in [(0, 200), (5, 40)] {
            let node = cluster.nodes[from];
            for seq in 0..count {
                let text = format!("{from}: {seq}");
                let data = payload(&text);
                cluster.input(from, Input::Broadcast(data));
                let peers = cluster.nodes.iter().filter(|other| **other != node);
                expected.extend(peers.map(|other| (other.index(), text.clone().into_bytes())));
            }
        }

        let events = cluster.run(secs(30)).into_iter();
        let received: Vec<_> = events
            .filter_map(|(_, receiver, event)| match event {
                MembershipEvent::BroadcastReceived(_, data) => Some((receiver, data.to_vec())),
                _ => None,
            })
            .collect();

        let distinct: BTreeSet<_> = received.iter().cloned().collect();
        assert_eq!(received.len(), distinct.len(), "expected no duplicates");
        assert!(distinct.is_subset(&expected));

        expected_count += expected.len();
        missed += expected.len() - distinct.len();
    });

    // Gossip misses about one delivery in several thousand, and broadcasts that share a message are
    // missed together.
    assert!(
        missed < expected_count / 200,
        "expected under 0.5% of {expected_count} deliveries to be missed, got {missed}"
    );
}

#[test]
fn metadata_change_reaches_all_members() {
    for_seeds(0..5, |seed| {
        let mut cluster = Cluster::new(seed, 20, 0.05);
        for version in ["1", "2"] {
            let metadata = Metadata::default().set("version", version).unwrap();
            cluster.input(3, Input::SetMetadata(metadata));
        }

        cluster.world.run(secs(10));
        for node in 0..20 {
            let mut members = cluster.gossip(node).members();
            let updated = members.find(|member| member.id.name == name(3)).unwrap();
            assert_eq!(updated.metadata.get("version"), Some("2"), "{node}");
        }
    });
}
