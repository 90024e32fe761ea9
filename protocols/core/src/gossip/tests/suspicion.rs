//! Suspicion timeouts and refutation.

use super::test_node::{TestNode, member, member_id, suspect};
use super::*;

/// The suspicion timeout in a 10-node cluster with three confirmations.
const MIN_TIMEOUT: Duration = secs(4);
/// The suspicion timeout in a 10-node cluster with no confirmations.
const MAX_TIMEOUT: Duration = secs(24);

#[test]
fn suspicion_timeout_shrinks_with_each_confirmation() {
    let mut node = TestNode::with_peers(9);
    let mut timeouts = Vec::new();
    for accusers in [&[1][..], &[1], &[1, 2], &[2], &[3], &[5], &[6, 7]] {
        node.receive_update(suspect(4, 0, accusers));
        timeouts.push(node.suspicion_remaining(4));
    }

    // Lifeguard's formula: max - (max - min) * log(confirmations + 1) / log(expected + 1).
    let timeout_for = |confirmations: f64| {
        MAX_TIMEOUT - (MAX_TIMEOUT - MIN_TIMEOUT).mul_f64((confirmations + 1.0).ln() / 4_f64.ln())
    };
    let [none, one, two, three] = [0.0, 1.0, 2.0, 3.0].map(timeout_for);
    assert_eq!(timeouts, [none, none, one, one, two, three, three]);
    assert_eq!((none, three), (MAX_TIMEOUT, MIN_TIMEOUT));
}

#[test]
fn suspicion_timeout_grows_with_cluster_size_and_is_minimal_for_two() {
    let timeout_for = |peer_count| {
        let mut node = TestNode::with_peers(peer_count);
        node.receive_update(suspect(1, 0, &[2]));
        node.suspicion_remaining(1)
    };
    assert_eq!(timeout_for(99), MAX_TIMEOUT * 2);
    assert_eq!(timeout_for(999), MAX_TIMEOUT * 3);

    // With two members, no other node can confirm the suspicion.
    assert_eq!(timeout_for(1), MIN_TIMEOUT);

    // There are more accusers than members, because some have since departed.
    let mut node = TestNode::with_peers(2);
    node.receive_update(suspect(1, 0, &[2, 3, 4, 5]));
    assert_eq!(node.suspicion_remaining(1), MIN_TIMEOUT);
}

#[test]
fn higher_incarnation_resets_suspicion_confirmations() {
    let mut node = TestNode::with_peers(9);
    node.receive_update(suspect(4, 0, &[1, 2, 3, 5]));
    node.take_events();
    node.run(MIN_TIMEOUT - secs(1));

    // The member refuted the suspicion, this node missed that, and another probe failed.
    node.receive_update(suspect(4, 1, &[6]));
    assert_eq!(node.suspicion_remaining(4), MAX_TIMEOUT);
    assert_eq!(node.take_events(), []);

    node.receive_update(suspect(4, 0, &[7]));
    assert_eq!(node.suspicion_remaining(4), MAX_TIMEOUT);
}

#[test]
fn only_a_higher_incarnation_refutes_a_suspicion() {
    let mut node = TestNode::with_peers(9);
    node.receive_update(suspect(4, 3, &[1]));
    node.take_events();
    node.receive_update(Update::Alive(3, member(4)));
    assert_eq!(node.state(4), Some(MemberState::Suspect));

    node.receive_update(Update::Alive(4, member(4)));
    assert_eq!(node.state(4), Some(MemberState::Alive));
    assert_eq!(node.take_events(), [MembershipEvent::Refuted(member(4))]);

    node.receive_update(suspect(4, 3, &[1]));
    assert_eq!(node.state(4), Some(MemberState::Alive));

    node.run(MAX_TIMEOUT * 2);
    assert_eq!(node.state(4), Some(MemberState::Alive));
}

#[test]
fn member_reported_down_can_still_refute_locally() {
    let mut node = TestNode::with_peers(9);
    node.receive_update(Update::Down(0, member_id(4)));
    assert_eq!(node.state(4), Some(MemberState::Suspect));
    assert_eq!(node.suspicion_remaining(4), MIN_TIMEOUT);

    node.receive_update(Update::Alive(1, member(4)));
    assert_eq!(node.state(4), Some(MemberState::Alive));

    node.receive_update(Update::Down(1, member_id(4)));
    node.run(MIN_TIMEOUT);
    assert_eq!(node.state(4), Some(MemberState::Down));
}

#[test]
fn down_update_applies_at_once_after_minimum_suspicion_timeout() {
    let mut node = TestNode::with_peers(9);
    node.receive_update(suspect(4, 0, &[1]));
    node.run(MIN_TIMEOUT);
    assert_eq!(node.state(4), Some(MemberState::Suspect));

    node.receive_update(Update::Down(0, member_id(4)));
    node.run(Duration::ZERO);
    assert_eq!(node.state(4), Some(MemberState::Down));
}

#[test]
fn suspected_node_refutes_and_degrades_its_local_health() {
    let mut node = TestNode::with_peers(9);
    node.receive_update(suspect(0, 0, &[1]));
    assert_eq!(node.gossip.incarnation(&name(0)), Some(1));
    assert_eq!(node.gossip.local_health_multiplier(), 2);

    // Incarnation 0 has already been refuted.
    node.receive_update(suspect(0, 0, &[2]));
    node.receive_update(Update::Down(0, member_id(0)));
    assert_eq!(node.gossip.incarnation(&name(0)), Some(1));

    node.receive_update(Update::Down(4, member_id(0)));
    assert_eq!(node.gossip.incarnation(&name(0)), Some(5));
    assert_eq!(node.gossip.stats().refutations, 2);

    node.take_sent();
    node.run(secs(1));
    let gossiped = node.take_sent().into_iter();
    let gossiped =
        gossiped.filter(|(_, message)| message.updates.contains(&Update::Alive(5, member(0))));
    assert!(gossiped.count() >= 3);
}

#[test]
fn request_from_a_suspect_is_answered_with_the_suspicion() {
    let mut node = TestNode::with_peers(9);
    node.receive_update(suspect(4, 0, &[1]));
    node.take_sent();

    let seq = 1;
    let generation = member_id(0).generation;
    let ping = || Body::Ping { seq, generation };
    node.receive(4, ping(), Vec::new());

    let (to, message) = node.take_sent().remove(0);
    assert_eq!((to, message.updates), (4, vec![suspect(4, 0, &[1])]));

    node.take_sent();
    node.receive(4, ping(), vec![Update::Alive(1, member(4))]);
    assert_eq!(node.take_sent().len(), 1);
}

#[test]
fn digest_covers_suspicions_and_is_stable_across_nodes() {
    let mut node = TestNode::with_peers(9);
    node.run(secs(5));
    let digest = node.gossip.table.digest();
    node.receive_update(suspect(4, 0, &[1]));
    assert_ne!(node.gossip.table.digest(), digest);

    node.receive_update(Update::Alive(1, member(4)));
    node.receive_update(suspect(4, 1, &[1]));
    let refutation = Update::Alive(2, member(4));
    node.receive_update(refutation.clone());

    let mut other = TestNode::with_peers(9);
    other.receive_update(refutation);
    let digests = [node, other].map(|replica| replica.gossip.table.digest());

    // The digest must not depend on the node, platform or compiler version.
    assert_eq!(digests, [12_978_678_740_893_788_660; 2]);
}

#[test]
fn concurrent_failures_are_batched_into_one_down_event() {
    let mut node = TestNode::with_peers(30);
    let confirmed = |index| suspect(index, 0, &[20, 21, 22, 23]);
    for index in [3, 5, 8] {
        node.receive_update(confirmed(index));
        node.run(Duration::from_millis(400));
    }

    node.take_events();
    node.run(secs(7));
    assert_eq!(
        node.take_events(),
        [MembershipEvent::Down([3, 5, 8].map(member).to_vec())]
    );

    // The batch does not wait for a suspicion with a much longer timeout.
    node.receive_update(confirmed(9));
    node.run(secs(1));
    node.receive_update(suspect(10, 0, &[20]));
    node.take_events();
    node.run(secs(7));

    let is_down = |event: &MembershipEvent<_>| *event == MembershipEvent::Down(vec![member(9)]);
    assert!(node.take_events().iter().any(is_down));
    assert_eq!(node.state(10), Some(MemberState::Suspect));
}
