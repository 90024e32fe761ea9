//! Refused messages, invalid configuration and limits.

use super::test_node::{TestNode, member, member_id, message, restarted_member};
use super::*;

fn expect_refused(node: &mut TestNode, message: Message<u64>) -> RejectReason {
    node.take_sent();
    let refused_before = node.gossip.stats().refused_messages;
    node.input(Input::Received { from: 55, message });
    assert_eq!(node.gossip.stats().refused_messages, refused_before + 1);

    let response = node.take_sent().remove(0);
    let (55, Body::Refused(reason)) = (response.0, response.1.body) else {
        panic!("expected a refusal addressed to the sender");
    };

    assert_eq!(
        node.take_events().pop(),
        Some(MembershipEvent::Refused(55, reason.to_string()))
    );

    reason
}

#[test]
fn ineligible_node_is_refused_with_the_reason() {
    let config = GossipConfig {
        cluster_name: "shop".to_owned(),
        max_members: 4,
        ..GossipConfig::default()
    };
    let mut node = TestNode::with_config(3, config);
    let non_member = message(5, Body::Gossip);
    let reason = expect_refused(&mut node, non_member.clone());
    assert_eq!(reason, RejectReason::ClusterMismatch("shop".to_owned()));

    let version = 9;
    let reason = expect_refused(
        &mut node,
        Message {
            version,
            ..non_member.clone()
        },
    );
    assert_eq!(reason, RejectReason::VersionMismatch(PROTOCOL_VERSION));

    let cluster = "shop".into();
    let reason = expect_refused(
        &mut node,
        Message {
            cluster,
            ..non_member
        },
    );
    assert_eq!(reason, RejectReason::ClusterFull(4));
    assert_eq!(node.gossip.members().count(), 4);

    // A restarted member is accepted even though the cluster is full.
    let cluster = "shop".into();
    let mut restarted = Message {
        cluster,
        ..message(3, Body::Gossip)
    };
    restarted.from = restarted_member(3).id.clone();
    restarted.updates = vec![Update::Alive(0, restarted_member(3))];
    node.take_events();
    node.input(Input::Received {
        from: 3,
        message: restarted,
    });

    let joined = MembershipEvent::Joined(restarted_member(3));
    assert_eq!(
        node.take_events(),
        [MembershipEvent::Down(vec![member(3)]), joined]
    );
}

#[test]
fn refusal_is_reported_and_not_answered() {
    let mut node = TestNode::with_peers(3);
    node.take_sent();
    node.take_events();

    let reason = RejectReason::ClusterMismatch("other".to_owned());
    node.receive(
        7,
        Body::Refused(reason.clone()),
        vec![Update::Alive(0, member(9))],
    );
    assert_eq!(
        node.take_events(),
        [MembershipEvent::Refused(7, reason.to_string())]
    );
    assert!(node.take_sent().is_empty());
    assert_eq!(node.state(9), None);
}

#[test]
fn invalid_config_is_rejected() {
    let validate = |mutate: fn(&mut GossipConfig)| {
        let mut config = GossipConfig::default();
        mutate(&mut config);
        config.validate().map_err(|error| error.to_string())
    };
    assert_eq!(validate(|_| {}), Ok(()));

    let error = validate(|invalid| invalid.max_piggyback_bytes = 0).unwrap_err();
    assert_eq!(
        error,
        "invalid gossip configuration: `max_piggyback_bytes`: must be greater than zero"
    );

    let error = validate(|invalid| invalid.probe_interval = invalid.probe_timeout).unwrap_err();
    assert!(error.contains("500ms"), "{error}");

    let error = validate(|invalid| invalid.tombstone_timeout = secs(100)).unwrap_err();
    assert!(error.contains("100s") && error.contains("120s"), "{error}");
    assert_eq!(
        validate(|invalid| invalid.tombstone_timeout = Duration::MAX),
        Ok(())
    );

    for mutate in [
        (|invalid| invalid.probe_timeout = Duration::MAX) as fn(&mut GossipConfig),
        |invalid| invalid.probe_interval = Duration::MAX,
        |invalid| invalid.gossip_interval = Duration::MAX,
        |invalid| invalid.suspicion_max_timeout_mult = u32::MAX,
    ] {
        validate(mutate).unwrap_err();
    }
}

#[test]
fn newer_protocol_version_is_refused_even_with_unknown_body() {
    let mut bytes = message(5, Body::Gossip).encode();
    let body = bytes.len() - 2;
    bytes[0] = PROTOCOL_VERSION + 1;
    bytes[body] = 99;

    let mut node = TestNode::with_peers(3);
    let reason = expect_refused(
        &mut node,
        Message::decode(&bytes).expect("the header of another version decodes"),
    );
    assert_eq!(reason, RejectReason::VersionMismatch(PROTOCOL_VERSION));

    bytes[0] = PROTOCOL_VERSION;
    Message::<u64>::decode(&bytes).expect_err("an unknown body is invalid in the current version");
}

#[test]
fn tombstones_are_evicted_to_admit_new_members() {
    let max_members = 5;
    let mut node = TestNode::with_config(
        3,
        GossipConfig {
            max_members,
            ..GossipConfig::default()
        },
    );

    for index in 4..40 {
        node.receive_update(Update::Alive(0, member(index)));
        assert_eq!(node.state(index), Some(MemberState::Alive));
        node.receive_update(Update::Left(member_id(index)));
    }

    // Only the most recent tombstones remain.
    assert_eq!(
        [node.state(39), node.state(10)],
        [Some(MemberState::Left), None]
    );
}

#[test]
fn maximum_config_values_do_not_overflow() {
    let config = GossipConfig {
        tombstone_timeout: Duration::MAX,
        reconnect_interval: Duration::MAX,
        retransmit_mult: u32::MAX,
        ..GossipConfig::default()
    };

    let mut node = TestNode::with_config(3, config);
    node.receive_update(Update::Left(member_id(2)));
    node.run(secs(100));
    assert_eq!(node.state(2), Some(MemberState::Left));
}
