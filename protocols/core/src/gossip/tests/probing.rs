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
fn each_neighbor_is_probed_once_per_round_in_shuffled_order() {
    let mut node = TestNode::with_peers(40);
    node.run(PROBE_INTERVAL * (5 * 10 - 1));
    let probes = node.take_recipients(is_ping);
    let rounds: BTreeSet<_> = probes.chunks(10).collect();
    assert_eq!(rounds.len(), 5, "expected a new order in each round");

    let targets: BTreeSet<_> = rounds.into_iter().map(BTreeSet::from_iter).collect();
    let sizes: Vec<_> = targets.iter().map(BTreeSet::len).collect();
    assert_eq!(sizes, [10], "expected the same ten members in each round");
}

#[test]
fn each_member_is_probed_by_the_ten_that_it_probes() {
    let mut probes = BTreeSet::new();
    for local in 0..40 {
        let peers = (0..40).filter(|peer| *peer != local).map(member).collect();
        let mut node = TestNode::new(local, peers, GossipConfig::default());
        node.run(PROBE_INTERVAL * 30);
        probes.extend(node.take_recipients(is_ping).iter().map(|to| (local, *to)));
    }

    assert_eq!(probes.len(), 40 * 10);
    assert!(
        probes
            .iter()
            .all(|&(from, to)| probes.contains(&(to, from)))
    );
}

#[test]
fn phi_stays_low_for_members_that_are_not_probed() {
    let mut node = TestNode::with_peers(40);
    node.run(secs(600));
    for peer in 1..=40 {
        let phi = node.gossip.phi(node.now, &name(peer));
        assert!(phi.is_some_and(|phi| phi < 2.0), "{phi:?}");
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
    // A node that nobody answers would otherwise soon have no members left.
    let mut node = TestNode::with_config(10, GossipConfig::default().suspicion_mult(100));
    node.unresponsive = (1..=10).collect();
    node.run(PROBE_INTERVAL * 2);
    assert_eq!(node.gossip.local_health_multiplier(), 4);

    node.run(PROBE_INTERVAL * 12);
    assert_eq!(node.gossip.local_health_multiplier(), 9);

    let probes = node.gossip.stats().probes;
    while node.gossip.stats().probes == probes {
        node.run(PROBE_INTERVAL / 10);
    }

    node.take_sent();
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

#[test]
fn node_that_has_missed_a_refutation_gets_it_from_the_suspect() {
    let mut observer = TestNode::with_peers(40);
    observer.receive_update(suspect(7, 0, &[1, 2, 3, 4]));
    observer.unresponsive.insert(7);
    observer.run(observer.suspicion_remaining(7) - PROBE_INTERVAL);
    observer.take_sent();
    observer.run(PROBE_TIMEOUT);

    let mut sent = observer.take_sent().into_iter();
    let (_, last_call) = sent.find(|(to, _)| *to == 7).expect("the suspect is asked");

    let mut refuter = TestNode::new(7, vec![member(0), member(1)], GossipConfig::default());
    refuter.receive_update(suspect(7, 0, &[1]));
    refuter.run(secs(5));
    refuter.take_sent();
    refuter.receive(0, last_call.body, last_call.updates);

    for (_, answer) in refuter.take_sent() {
        observer.receive(7, answer.body, answer.updates);
    }
    assert_eq!(observer.state(7), Some(MemberState::Alive));
}
