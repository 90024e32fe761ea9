//! Direct probes, indirect probes and local health.

use super::test_node::{
    TestNode, is_ping, member, member_id, restarted_id, restarted_member, suspect,
};
use super::*;

const PROBE_INTERVAL: Duration = secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

const fn is_ping_req(body: &Body<u64>) -> bool {
    matches!(body, Body::PingReq { .. })
}

/// Makes `target` unresponsive, runs until it is probed, and returns the probe's sequence number.
fn run_until_probe_of(node: &mut TestNode, target: u64) -> u32 {
    node.unresponsive.insert(target);
    for _ in 0..100 {
        node.take_sent();
        node.run(PROBE_INTERVAL);

        for (to, message) in node.take_sent() {
            if let Body::Ping { seq, .. } = message.body
                && to == target
            {
                return seq;
            }
        }
    }

    panic!("expected member {target} to be probed");
}

#[test]
fn each_member_is_probed_once_per_round_in_shuffled_order() {
    let mut node = TestNode::with_peers(40);
    node.run(PROBE_INTERVAL * (5 * 40 - 1));
    let probes = node.take_recipients(is_ping);
    let rounds: BTreeSet<_> = probes.chunks(40).collect();
    assert_eq!(rounds.len(), 5, "expected a new order in each round");

    for round in rounds {
        let mut round = round.to_vec();
        round.sort_unstable();
        assert_eq!(round, (1..=40).collect::<Vec<_>>());
    }
}

#[test]
fn restarted_member_is_probed_once_per_round() {
    let mut node = TestNode::with_peers(10);
    node.receive_update(Update::Alive(0, restarted_member(4)));
    node.run(PROBE_INTERVAL * 9 + PROBE_TIMEOUT);

    let mut round = node.take_recipients(is_ping);
    round.sort_unstable();
    assert_eq!(round, (1..=10).collect::<Vec<_>>());
}

#[test]
fn missed_ack_triggers_indirect_probes_and_one_ack_suffices() {
    let mut node = TestNode::with_peers(10);
    let seq = run_until_probe_of(&mut node, 4);
    node.run(PROBE_TIMEOUT);

    let helpers = node.take_sent();
    let helpers: BTreeSet<_> = helpers
        .into_iter()
        .filter(|(_, message)| is_ping_req(&message.body))
        .map(|(to, message)| {
            let generation = member_id(4).generation;
            let expected = Body::PingReq {
                seq,
                address: 4,
                generation,
            };
            assert_eq!(message.body, expected);

            to
        })
        .collect();
    assert_eq!(helpers.len(), 3);
    assert!(!helpers.contains(&4) && !helpers.contains(&0));

    let digest = node.gossip.table.digest();
    node.receive(
        *helpers.first().unwrap(),
        Body::Ack { seq, digest },
        Vec::new(),
    );
    node.run(PROBE_INTERVAL);
    assert_eq!(node.state(4), Some(MemberState::Alive));
    assert_eq!(node.gossip.stats().failed_probes, 0);
}

#[test]
fn unresponsive_member_is_suspected_after_the_probe_interval() {
    let mut node = TestNode::with_peers(10);
    run_until_probe_of(&mut node, 4);
    node.take_events();
    node.run(PROBE_INTERVAL);
    assert_eq!(node.take_events(), [MembershipEvent::Suspect(member(4))]);

    // Every indirect prober returned a nack, so local health is unaffected.
    assert_eq!(node.gossip.local_health_multiplier(), 1);
}

#[test]
fn missing_nacks_raise_local_health_multiplier_and_acks_lower_it() {
    let mut node = TestNode::with_peers(10);
    node.unresponsive = (1..=10).collect();
    node.run(PROBE_INTERVAL * 2);
    assert_eq!(node.gossip.local_health_multiplier(), 4);

    node.run(PROBE_INTERVAL * 12);
    assert_eq!(node.gossip.local_health_multiplier(), 9);

    node.take_sent();
    while node.take_recipients(is_ping).is_empty() {
        node.run(PROBE_INTERVAL / 10);
    }

    node.run(PROBE_TIMEOUT * 8);
    assert!(node.take_recipients(is_ping_req).is_empty());

    node.run(PROBE_TIMEOUT);
    assert_eq!(node.take_recipients(is_ping_req).len(), 3);

    node.unresponsive.clear();
    node.run(PROBE_INTERVAL * 100);
    assert_eq!(node.gossip.local_health_multiplier(), 1);
}

#[test]
fn ping_req_is_answered_with_ack_or_nack() {
    let mut node = TestNode::with_peers(3);
    node.unresponsive.insert(2);

    let ping_req = |seq, target| Body::PingReq {
        seq,
        address: target,
        generation: member_id(target).generation,
    };
    node.take_sent();
    node.receive(1, ping_req(77, 2), Vec::new());

    let [(2, message)] = &node.take_sent()[..] else {
        panic!("expected exactly one message, addressed to the target");
    };
    let Body::Ping { seq, generation } = message.body else {
        panic!("{message:?}");
    };

    assert_eq!(generation, member_id(2).generation);
    node.receive(2, Body::Ack { seq, digest: 0 }, Vec::new());
    let digest = node.gossip.table.digest();
    let (to, message) = node.take_sent().remove(0);
    assert_eq!((to, message.body), (1, Body::Ack { seq: 77, digest }));

    node.receive(1, ping_req(78, 2), Vec::new());
    let is_nack = |body: &Body<u64>| *body == Body::Nack(78);
    node.run(PROBE_TIMEOUT * 3 / 4);
    assert!(node.take_recipients(is_nack).is_empty());

    node.run(PROBE_TIMEOUT / 4);
    assert_eq!(node.take_recipients(is_nack), [1]);
}

#[test]
fn only_the_addressed_generation_acks_a_ping() {
    let mut node = TestNode::with_peers(3);
    node.take_sent();

    let seq = 5;
    let local_generation = member_id(0).generation;
    node.receive(
        1,
        Body::Ping {
            seq,
            generation: local_generation,
        },
        Vec::new(),
    );

    let is_ack = |body: &Body<u64>| matches!(body, Body::Ack { .. });
    assert_eq!(node.take_recipients(is_ack), [1]);

    // The ping is for another node that had this address, or for another generation of this node.
    for generation in [member_id(3).generation, restarted_id(0).generation] {
        node.receive(1, Body::Ping { seq, generation }, Vec::new());
        let (to, message) = node.take_sent().remove(0);
        assert_eq!((to, message.body), (1, Body::Gossip));
        assert_eq!(message.updates, [Update::Alive(0, member(0))]);
    }
}

#[test]
fn ping_to_a_suspect_carries_the_suspicion() {
    let mut node = TestNode::with_peers(10);
    let peers = (1..=10).filter(|target| *target != 4);
    peers.for_each(|target| node.receive_update(Update::Alive(1, member(target))));
    node.receive_update(suspect(4, 0, &[2]));
    node.take_sent();
    node.run(PROBE_INTERVAL * 10);

    let pings = node.take_sent().into_iter();
    let mut pings = pings.filter(|(to, message)| *to == 4 && is_ping(&message.body));
    let (_, ping) = pings.next().expect("every member is probed in each round");
    assert_eq!(ping.updates, [suspect(4, 0, &[2])]);
}

#[test]
fn gossip_targets_are_uniform_despite_many_tombstones() {
    let mut node = TestNode::with_peers(100);
    (20..=80).for_each(|target| node.receive_update(Update::Left(member_id(target))));
    node.run(secs(20));
    node.take_sent();

    let mut gossip_counts = vec![0; 101];
    for incarnation in 1..=200 {
        node.receive_update(Update::Alive(incarnation, member(1)));
        node.run(secs(2));
        let sent = node.take_recipients(|body| *body == Body::Gossip);
        sent.into_iter()
            .for_each(|to| gossip_counts[to as usize] += 1);
    }

    let max = gossip_counts.iter().max().unwrap();
    let total = gossip_counts.iter().sum::<i32>();
    assert!(*max < total / 15, "{max} of {total}: {gossip_counts:?}");
}
