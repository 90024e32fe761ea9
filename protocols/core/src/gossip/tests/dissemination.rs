//! Dissemination of updates: retransmit limits, ordering and delivery.

use super::test_node::{TestNode, member, member_id};
use super::*;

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
        let updates = [Update::Alive(1, member(2)), Update::Alive(1, member(3))];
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
        subjects.extend(updates.map(|update| update.subject().clone()));
    }

    let expected = [7, 6, 5, 7, 8, 8, 6, 5].map(member_id);
    assert_eq!(subjects[..8], expected);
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
