//! Leader lease tests, and a checker that leases never overlap.

use std::sync::Arc;

use super::peer::PeerEvent;
use super::test_node::{TestNode, entry_id, voters};
use super::*;

/// The current lease holder and the earliest time at which its lease can expire.
#[derive(Default)]
pub(super) struct LeaseChecker(Option<(NodeId, Duration)>);

impl LeaseChecker {
    /// Records `event` from `node`, and panics if it starts a lease that overlaps another node's.
    pub(super) fn observe(&mut self, now: Duration, node: NodeId, event: &PeerEvent) {
        match event {
            PeerEvent::LeaseExtended(remaining) if !remaining.is_zero() => {
                if let Some((other, expiry)) = self.0
                    && other != node
                {
                    assert!(
                        expiry <= now,
                        "leases of {node} and {other} must not overlap at {now:?}"
                    );
                }

                // Assume the fastest clock that the tests simulate.
                self.0 = Some((node, now + remaining.mul_f64(0.999_5)));
            }
            PeerEvent::LeaseExtended(_)
            | PeerEvent::Raft(Event::SteppedDown(_) | Event::Halted(_)) => {
                self.0 = self.0.filter(|(other, _)| *other != node);
            }
            _ => {}
        }
    }
}

#[test]
fn lease_is_measured_from_heartbeat_send_time() {
    let mut leader = TestNode::leader(3);
    let expiry = leader.now + RaftConfig::default().lease_duration();
    leader.now += ms(200);

    let round = 1;
    let received_index = 0;
    leader.receive_immediate(1, 1, heartbeat_response(round, received_index));

    let extended = Output::Event(Event::LeaseExtended(expiry));
    assert!(leader.take_outputs().contains(&extended));
}

#[test]
fn lease_read_does_not_wait_for_heartbeat_round() {
    for lease_reads in [false, true] {
        let mut leader = TestNode::leader(3);
        leader.raft.config.lease_reads = lease_reads;
        leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(1));

        let round = 1;
        let received_index = 1;
        leader.receive_immediate(1, 1, heartbeat_response(round, received_index));
        leader.take_outputs();
        leader.input(Input::Read(9));

        let ready = Output::ReadsReady(vec![9]);
        assert_eq!(leader.take_outputs().contains(&ready), lease_reads);
    }
}

#[test]
fn lease_and_heartbeats_follow_the_shortest_election_timeout() {
    let mut leader = TestNode::leader(3);
    let response = ImmediateMessage::HeartbeatResponse {
        round: 1,
        received_index: 0,
        health: Health::Healthy,
        election_timeout: ms(100),
        is_damaged: false,
        repair_index: None,
    };

    leader.receive_immediate(1, 1, response);
    let expiry = leader.now + leader.raft.config.lease_for(ms(100));
    let extended = Output::Event(Event::LeaseExtended(expiry));
    assert!(leader.take_outputs().contains(&extended));

    for _ in 0..2 {
        assert_eq!(leader.raft.poll_timeout(), Some(leader.now + ms(10)));
        leader.fire_timeout();
    }
}

#[test]
fn restarted_replica_keeps_the_promise_of_its_previous_timeout() {
    let mut node = TestNode::follower(3);
    node.raft.extend_startup_grace(ms(0), ms(10_000));
    node.receive_append(1, 1, EntryId::default(), "a");

    let last_entry = node.raft.last_entry_id();
    for (now, is_granted) in [(9_999, false), (10_000, true)] {
        node.now = ms(now);
        node.take_outputs();

        node.receive_immediate(
            2,
            1,
            ImmediateMessage::PreVote {
                round: 1,
                last_entry,
            },
        );
        assert_eq!(!node.take_sent().is_empty(), is_granted, "{now}");
    }

    assert_eq!(node.raft.poll_timeout(), Some(ms(10_000)));
}

#[test]
fn sole_voter_campaigns_at_once_unless_its_configuration_is_uncommitted() {
    let mut shrinking = TestNode::follower(2);
    shrinking.raft.log.push(Arc::new(Entry {
        id: entry_id(1, 1),
        command_size: 0,
        payload: Payload::Configuration(voters(1)),
    }));

    for (mut node, is_alone) in [(TestNode::follower(1), true), (shrinking, false)] {
        node.raft.extend_startup_grace(ms(0), ms(10_000));
        assert_eq!(node.raft.poll_timeout() == Some(ms(0)), is_alone);
    }
}

/// A sole voter campaigns at once after a restart, so its acknowledgments promise nothing.
#[test]
fn leader_has_no_lease_while_another_replica_can_be_the_sole_voter() {
    let mut leader = TestNode::leader(2);
    let accept = |leader: &mut TestNode, index| {
        leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(index));
    };

    let mut round = 1;
    let mut renews = |leader: &mut TestNode| {
        round += 1;
        leader.raft.broadcast_heartbeat(leader.now);
        leader.receive_immediate(1, 1, heartbeat_response(round, 1));

        let expiry = leader.now + RaftConfig::default().lease_duration();
        let extended = Output::Event(Event::LeaseExtended(expiry));
        leader.take_outputs().contains(&extended)
    };

    accept(&mut leader, 1);
    let members = Configuration::new([(replica(1, 1), MemberKind::Voter)]).expect("has a voter");
    leader.input(Input::ChangeMembership { id: 1, members });
    assert!(renews(&mut leader));

    accept(&mut leader, 2);
    let ended = Output::Event(Event::LeaseExtended(leader.now));
    assert!(leader.take_outputs().contains(&ended));
    assert!(!renews(&mut leader));

    // The sole voter can acknowledge heartbeats before it has stored this entry.
    let joint = leader.raft.configuration().enter_joint(voters(2));
    leader.raft.append_entry(0, Payload::Configuration(joint));
    assert!(!renews(&mut leader));

    accept(&mut leader, 4);
    assert!(renews(&mut leader));
}
