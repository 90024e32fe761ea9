//! Generation changes: restarts, rejoining, name conflicts and leaving.

use super::test_node::{TestNode, member, member_id, restarted_id, restarted_member, suspect};
use super::*;

/// Returns a node that has marked the peers in `down` as down.
fn node_with_down_peers(peer_count: u64, down: &[u64]) -> TestNode {
    let mut node = TestNode::with_peers(peer_count);
    for index in down {
        node.receive_update(Update::Down(0, member_id(*index)));
    }

    node.run(secs(20));
    for index in down {
        assert_eq!(node.state(*index), Some(MemberState::Down));
    }

    node.take_sent();
    node.take_events();
    node
}

fn declared_down(generation: NodeGeneration, member_count: u32) -> Body<u64> {
    let side = Side {
        member_count,
        first_member: name(0),
    };
    Body::DeclaredDown { generation, side }
}

fn is_rejoining(event: &MembershipEvent<u64>) -> bool {
    matches!(event, MembershipEvent::Rejoining(_))
}

#[test]
fn down_is_final_for_a_generation_but_a_newer_one_can_join() {
    let mut node = node_with_down_peers(9, &[4]);
    node.receive_update(Update::Alive(7, member(4)));
    assert_eq!(node.state(4), Some(MemberState::Down));
    assert_eq!(node.take_events(), []);

    node.receive_update(Update::Alive(0, restarted_member(4)));
    assert_eq!(node.state(4), Some(MemberState::Alive));
    assert_eq!(
        node.take_events(),
        [MembershipEvent::Joined(restarted_member(4))]
    );

    // Updates about the earlier generation are ignored.
    node.receive_update(Update::Down(9, member_id(4)));
    node.receive_update(suspect(4, 9, &[1]));
    node.receive_update(Update::Left(member_id(4)));
    assert_eq!(node.state(4), Some(MemberState::Alive));
}

#[test]
fn undetected_restart_emits_down_before_joined() {
    let mut node = TestNode::with_peers(9);
    node.receive_update(suspect(5, 0, &[1]));
    node.take_events();
    node.receive_update(Update::Alive(0, restarted_member(4)));

    let expected = [
        MembershipEvent::Down(vec![member(4)]),
        MembershipEvent::Joined(restarted_member(4)),
    ];
    assert_eq!(node.take_events(), expected);
}

#[test]
fn message_from_down_member_is_answered_with_declared_down() {
    let mut node = node_with_down_peers(9, &[4]);
    let generation = member_id(0).generation;
    node.receive(4, Body::Ping { seq: 1, generation }, Vec::new());

    let (to, message) = node.take_sent().remove(0);
    assert_eq!(to, 4);
    assert_eq!(message.body, declared_down(member_id(4).generation, 9));
}

#[test]
fn node_declared_down_rejoins_with_new_generation() {
    let mut node = TestNode::with_peers(9);
    node.take_events();
    node.take_sent();

    // A declaration for another generation is ignored.
    node.receive(1, declared_down(restarted_id(0).generation, 9), Vec::new());
    assert_eq!(node.take_events(), []);

    // A single peer is not believed, since it may have missed an update.
    node.receive(2, declared_down(member_id(0).generation, 9), Vec::new());
    node.receive(2, declared_down(member_id(0).generation, 9), Vec::new());
    assert_eq!(node.take_events(), []);

    node.receive(1, declared_down(member_id(0).generation, 9), Vec::new());
    let local = node.gossip.local_member().clone();
    assert!(local.id.generation > member_id(0).generation);

    assert_eq!(node.take_events(), [MembershipEvent::Rejoining(local.id)]);
    assert_eq!(node.gossip.members().count(), 10);

    let (to, message) = node.take_sent().remove(0);
    assert!(matches!((to, message.body), (1, Body::Sync(_))));
}

#[test]
fn member_that_rejoins_without_having_been_lost_is_only_updated() {
    let mut node = TestNode::with_peers(9);
    node.receive_update(suspect(4, 0, &[1]));
    node.take_events();

    let mut rejoined = Member::clone(&member(4));
    rejoined.id.generation = NodeGeneration::new(1_001, 0, rejoined.id.generation.nonce());
    let rejoined = Arc::new(rejoined);
    node.receive_update(Update::Alive(0, Arc::clone(&rejoined)));

    let expected = [
        MembershipEvent::Updated(Arc::clone(&rejoined)),
        MembershipEvent::Refuted(rejoined),
    ];
    assert_eq!(node.take_events(), expected);
}

#[test]
fn lone_peer_declaring_a_healthy_node_down_is_told_to_rejoin() {
    let mut node = TestNode::with_peers(9);
    node.take_events();
    node.receive(4, declared_down(member_id(0).generation, 9), Vec::new());
    node.run(secs(2));
    node.take_sent();
    node.receive(4, declared_down(member_id(0).generation, 9), Vec::new());
    assert!(node.take_sent().is_empty());

    node.run(secs(2));
    node.take_sent();
    node.receive(4, declared_down(member_id(0).generation, 9), Vec::new());

    let (to, message) = node.take_sent().remove(0);
    assert_eq!(to, 4);
    assert_eq!(message.body, declared_down(member_id(4).generation, 10));
    assert_eq!(node.take_events(), []);

    // In a two-node cluster there is no third member to confirm.
    let mut node = TestNode::with_peers(1);
    node.receive(1, declared_down(member_id(0).generation, 1), Vec::new());
    assert!(node.take_events().iter().any(is_rejoining));
}

/// Connects two nodes from opposite sides of a partition, and returns the ones that rejoin.
fn heal_partition(first: u64, first_side: &[u64], second: u64, second_side: &[u64]) -> Vec<u64> {
    let node_in_partition = |local_index, reachable: &[u64], unreachable: &[u64]| {
        let all = [reachable, unreachable].concat();
        let peers = all
            .into_iter()
            .filter(|index| *index != local_index)
            .map(member);
        let mut node = TestNode::new(local_index, peers.collect(), GossipConfig::default());
        let down_updates = unreachable
            .iter()
            .map(|index| Update::Down(0, member_id(*index)))
            .collect();

        node.receive(99, Body::Gossip, down_updates);
        node.run(secs(20));
        assert_eq!(node.gossip.members().count(), reachable.len());

        node.take_sent();
        node.take_events();
        node
    };

    let mut nodes = [
        (first, node_in_partition(first, first_side, second_side)),
        (second, node_in_partition(second, second_side, first_side)),
    ];
    nodes[1].1.receive(first, Body::Gossip, Vec::new());

    for round in 0..10 {
        let [(from, sender), (_, receiver)] = &mut nodes;
        let sent = sender.take_sent().into_iter();
        for (_, message) in
            sent.filter(|(_, sent_message)| matches!(sent_message.body, Body::DeclaredDown { .. }))
        {
            assert!(round < 4, "expected the `DeclaredDown` exchange to end");
            receiver.receive(*from, message.body, Vec::new());
        }

        nodes.reverse();
    }

    let rejoined = nodes.iter_mut().filter_map(|(index, node)| {
        let has_rejoined = node.take_events().iter().any(is_rejoining);
        has_rejoined.then_some(*index)
    });
    rejoined.collect()
}

#[test]
fn only_the_smaller_partition_rejoins() {
    let minority = [0, 5, 6];
    let majority = [1, 2, 3, 4];
    for (first, second) in minority
        .iter()
        .flat_map(|first| majority.map(|second| (*first, second)))
    {
        assert_eq!(heal_partition(first, &minority, second, &majority), [first]);
        assert_eq!(heal_partition(second, &majority, first, &minority), [first]);
    }
}

#[test]
fn exactly_one_of_two_equal_partitions_rejoins() {
    let odd = [1, 3, 5];
    let even = [0, 2, 4];
    let mut rejoined = BTreeSet::new();
    for (first, second) in odd
        .iter()
        .flat_map(|first| even.map(|second| (*first, second)))
    {
        rejoined.extend(heal_partition(first, &odd, second, &even));
        rejoined.extend(heal_partition(second, &even, first, &odd));
    }

    let rejoined: Vec<_> = rejoined.into_iter().collect();
    assert!(rejoined == odd || rejoined == even, "{rejoined:?}");
}

#[test]
fn node_restarted_with_earlier_clock_supersedes_its_old_generation() {
    // The node restarted at the same address with its clock set back.
    for update in [
        Update::Alive(3, restarted_member(0)),
        Update::Down(3, restarted_id(0)),
    ] {
        let mut node = TestNode::with_peers(3);
        node.receive_update(update);
        assert!(node.gossip.local_member().id.generation > restarted_id(0).generation);
        assert!(node.take_events().iter().any(is_rejoining));
    }

    // A suspicion does not show whether it refers to this node or to another with the same name.
    let mut node = TestNode::with_peers(3);
    node.receive_update(Update::Suspect(3, restarted_id(0), vec![name(1)]));
    assert_eq!(node.gossip.local_member().id, member_id(0));

    // A peer answers a ping from the older generation with the newer generation's full entry.
    let mut second = TestNode::with_peers(3);
    second.receive_update(Update::Alive(0, restarted_member(1)));
    second.receive_update(Update::Suspect(0, restarted_id(1), vec![name(2)]));
    second.take_sent();

    let generation = member_id(0).generation;
    second.receive(1, Body::Ping { seq: 1, generation }, Vec::new());
    let (_, message) = second.take_sent().remove(0);
    assert_eq!(message.updates, [Update::Alive(0, restarted_member(1))]);
}

#[test]
fn nodes_with_conflicting_views_do_not_reply_in_a_loop() {
    let updates: [fn(u64) -> Update<u64>; 3] = [
        |index| suspect(index, 0, &[5]),
        |index| Update::Alive(0, restarted_member(index)),
        |index| Update::Down(0, member_id(index)),
    ];

    for (first, second) in updates
        .iter()
        .flat_map(|make_update| updates.map(|second| (make_update, second)))
    {
        let peers = |local_index| {
            (0..6)
                .filter(move |index| *index != local_index)
                .map(member)
                .collect()
        };

        let mut nodes = [(0, second(1)), (1, first(0))].map(|(local_index, update)| {
            let mut node = TestNode::new(local_index, peers(local_index), GossipConfig::default());
            node.receive(5, Body::Gossip, vec![update]);
            node.run(secs(5));
            node.take_sent();
            node
        });

        let seq = 1;
        let generation = member_id(1).generation;
        nodes[1].receive(0, Body::Ping { seq, generation }, Vec::new());

        let mut messages = 0;
        while let sent = nodes[1].take_sent()
            && !sent.is_empty()
        {
            let from = nodes[1].gossip.local_member().id.clone();
            let to = nodes[0].gossip.local_member().address;
            for (_, message) in sent
                .into_iter()
                .filter(|(destination, _)| *destination == to)
            {
                messages += 1;
                assert!(messages < 30, "expected the exchange to end");
                nodes[0].receive_from(from.clone(), message.body, message.updates);
            }

            nodes.reverse();
        }
    }
}

#[test]
fn restarted_member_is_probed_at_its_new_address() {
    let mut node = TestNode::with_peers(1);
    let mut moved = Member::clone(&restarted_member(1));
    moved.address = 55;
    node.receive_update(Update::Alive(0, Arc::new(moved)));
    node.take_sent();
    node.run(secs(5));
    assert!(node.take_sent().iter().all(|(to, _)| *to == 55));
}

#[test]
fn name_conflict_stops_the_older_generation() {
    let mut conflicting = Member::clone(&restarted_member(0));
    conflicting.address = 77;
    let conflicting = Arc::new(conflicting);
    let mut node = TestNode::with_peers(3);
    node.take_events();
    node.take_sent();

    let updates = vec![
        Update::Alive(0, member(8)),
        Update::Alive(0, Arc::clone(&conflicting)),
        Update::Alive(0, member(9)),
    ];
    let generation = member_id(0).generation;
    node.receive(1, Body::Ping { seq: 1, generation }, updates);
    assert_eq!(
        node.take_events(),
        [
            MembershipEvent::Joined(member(9)),
            MembershipEvent::NameConflict(conflicting)
        ]
    );

    // The stopped node produces no further output.
    assert_eq!(node.gossip.poll_timeout(), None);
    node.receive_update(Update::Alive(0, member(7)));
    node.run(secs(60));
    assert!(node.take_sent().is_empty() && node.take_events().is_empty());
}

#[test]
fn irrefutable_update_about_local_node_triggers_rejoin() {
    for update in [
        suspect(0, u32::MAX, &[1]),
        Update::Down(u32::MAX, member_id(0)),
        Update::Alive(u32::MAX, member(0)),
        Update::Left(member_id(0)),
    ] {
        let mut node = TestNode::with_peers(3);
        node.receive_update(update);
        assert!(node.gossip.local_member().id.generation > member_id(0).generation);
        assert!(node.take_events().iter().any(is_rejoining));
    }

    let mut node = TestNode::with_peers(3);
    node.receive_update(suspect(2, u32::MAX, &[1]));
    node.run(secs(60));
    assert_eq!(node.state(2), Some(MemberState::Down));
}

#[test]
fn leaving_node_announces_leave_and_then_stops() {
    let mut node = TestNode::with_peers(9);
    node.run(secs(5));
    node.take_sent();
    node.take_events();
    node.input(Input::Leave);

    for incarnation in 1..=20 {
        // Meanwhile, other updates keep arriving and one peer declares the node down.
        node.receive_update(Update::Alive(incarnation, member(2)));
        node.receive(3, declared_down(member_id(0).generation, 9), Vec::new());
        node.run(Duration::from_millis(200));
    }

    assert_eq!(node.take_events(), [MembershipEvent::LeaveCompleted]);
    let notified = node.take_sent().into_iter();
    let notified: BTreeSet<_> = notified
        .filter(|(_, message)| message.updates.contains(&Update::Left(member_id(0))))
        .map(|(to, _)| to)
        .collect();
    assert!(notified.len() >= 4, "{notified:?}");
    assert_eq!(node.gossip.poll_timeout(), None);
}

#[test]
fn left_member_is_removed_after_tombstone_timeout() {
    let config = GossipConfig {
        tombstone_timeout: secs(600),
        ..GossipConfig::default()
    };
    let mut node = TestNode::with_config(9, config);
    node.receive_update(Update::Left(member_id(4)));
    assert_eq!(node.take_events(), [MembershipEvent::Left(member(4))]);

    node.receive_update(Update::Alive(5, member(4)));
    node.receive_update(Update::Down(5, member_id(4)));
    node.run(secs(599));
    assert_eq!(node.state(4), Some(MemberState::Left));

    node.run(secs(1));
    assert_eq!(node.state(4), None);
    assert_eq!(node.take_events(), []);
}

/// A down member may restart without seeds, while all the others rejoin and discard its tombstone.
#[test]
fn members_from_before_a_rejoin_are_contacted_until_the_tombstone_timeout() {
    let rejoin = |node: &mut TestNode| {
        let local = node.gossip.local_member().id.clone();
        node.receive_update(Update::Left(local));
        assert!(node.take_events().iter().any(is_rejoining));
        (1..20).for_each(|peer| node.receive_update(Update::Alive(0, member(peer))));
    };

    let contacted_later = |node: &mut TestNode| {
        node.run(secs(900));
        node.take_sent();
        node.run(node.gossip.config.reconnect_interval);
        node.take_recipients(|body| matches!(body, Body::Sync(_)))
    };

    for rejoins in [1, 10] {
        let mut node = node_with_down_peers(20, &[20]);
        node.gossip.config.tombstone_timeout = secs(1_000);
        (0..rejoins).for_each(|_| rejoin(&mut node));
        assert_eq!(contacted_later(&mut node), [20], "{rejoins} rejoins");
        assert!(contacted_later(&mut node).is_empty());

        rejoin(&mut node);
        assert!(contacted_later(&mut node).is_empty());
    }
}
