//! Membership change tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use greenroom_sim::check::RegisterOp;
use greenroom_support::effort;

use super::cluster::GROUP;
use super::fault_injection::run_with_faults;
use super::test_node::{TestNode, entry_id};
use super::*;

/// The first request ID for membership changes, well above those of client operations.
const FIRST_CHANGE_ID: u64 = 1 << 40;

impl Cluster {
    /// Submits a membership change to the leader, if there is one and `members` is valid.
    fn change_membership(&mut self, id: u64, members: BTreeMap<ReplicaId, MemberKind>) {
        if let (Some(leader), Ok(members)) = (self.leader(), Configuration::new(members)) {
            let id = FIRST_CHANGE_ID + id;
            self.input(leader, Input::ChangeMembership { id, members });
        }
    }

    /// Requests a membership change or a leadership transfer, selected by `random`.
    fn random_admin_operation(&mut self, random: u64) {
        let Some(leader) = self.leader().and_then(|node| self.raft(node)) else {
            return;
        };

        let members = leader.configuration().members();
        let mut members: BTreeMap<_, _> = members.map(|(id, kind)| (id.clone(), kind)).collect();

        let node = self.nodes[(random / 8) as usize % self.nodes.len()];
        let Some(replica) = self.raft(node).map(|raft| raft.id().clone()) else {
            return;
        };

        let voters = members.values().filter(|kind| kind.is_voting());
        let voters = voters.count();
        match (members.get(&replica), random % 8) {
            (_, 0) => {
                let leader = self.leader().expect("a leader was found above");
                return self.input(leader, Input::TransferLeader(replica));
            }
            (None, 1) => drop(members.insert(replica, MemberKind::Staging)),
            (None, _) => drop(members.insert(replica, MemberKind::Learner)),
            (Some(MemberKind::Learner), _) => drop(members.insert(replica, MemberKind::Voter)),
            (Some(MemberKind::Voter), 2) if voters > 1 => {
                members.insert(replica, MemberKind::Learner);
            }
            (Some(_), 3 | 4) if voters > 1 => drop(members.remove(&replica)),
            // Demote all other voters in one change.
            (Some(MemberKind::Voter), 5) => {
                let others = members.iter_mut().filter(|(id, _)| **id != replica);
                let others = others.filter(|(_, kind)| **kind == MemberKind::Voter);
                others.for_each(|(_, kind)| *kind = MemberKind::Learner);
            }
            _ => return,
        }

        self.change_membership(random, members);
    }
}

/// Creates a damaged leader of two other voters during a joint change to `incoming`.
fn damaged_leader(incoming: [(u32, MemberKind); 2]) -> TestNode {
    let members = |members: &[(u32, MemberKind)]| {
        let members = members
            .iter()
            .map(|(node, kind)| (replica(*node, 1), *kind));
        Configuration::new(members).expect("valid membership")
    };

    let outgoing = members(&[
        (0, MemberKind::Voter),
        (1, MemberKind::Voter),
        (2, MemberKind::Voter),
    ]);
    let mut state = PersistentState::bootstrap(GROUP, replica(0, 1), outgoing.clone());
    state.hard_state.term = 1;

    state.entries = vec![Arc::new(Entry {
        id: entry_id(1, 1),
        command_size: 0,
        payload: Payload::Configuration(outgoing.enter_joint(members(&incoming))),
    })];

    let mut leader = TestNode::from_state(state);
    leader.input(Input::SetIntegrity(Integrity::Lost));
    leader.run_until_pre_candidate();
    (1..3).for_each(|from| leader.receive_immediate(from, 1, ImmediateMessage::PreVoteGranted(1)));
    (1..3).for_each(|from| leader.receive_persisted(from, 2, PersistedMessage::VoteGranted));

    leader
}

/// A damaged replica applies no entries, so it could never answer.
#[test]
fn removed_damaged_leader_refuses_reads_and_proposals() {
    let mut leader = damaged_leader([(1, MemberKind::Voter), (2, MemberKind::Voter)]);
    (1..3).for_each(|from| leader.receive_persisted(from, 2, PersistedMessage::AppendAccepted(2)));
    assert_eq!(leader.raft.configuration().kind_of(&replica(0, 1)), None);
    assert_eq!(
        leader.expect_refused(Input::Read(1)),
        RequestError::NotLeader(None)
    );

    let id = 2;
    let size = 1;
    let command = 'a';
    let error = leader.expect_refused(Input::Propose { id, size, command });
    assert_eq!(error, RequestError::NotLeader(None));
}

/// The remaining voter may need compacted entries, and a damaged leader has no snapshot to send.
#[test]
fn damaged_leader_transfers_leadership_to_caught_up_outgoing_voter() {
    let mut leader = damaged_leader([(1, MemberKind::Learner), (2, MemberKind::Voter)]);
    leader.take_outputs();
    leader.receive_persisted(1, 2, PersistedMessage::AppendAccepted(2));
    let timeout_now = Body::Immediate(ImmediateMessage::TimeoutNow(1));
    assert!(leader.take_sent().contains(&("n1".to_owned(), timeout_now)));
}

#[test]
fn removed_leader_transfers_leadership_once_removal_commits() {
    let mut leader = TestNode::leader(3);
    leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(1));
    let members = [1, 2].map(|node| (replica(node, 1), MemberKind::Voter));
    let members = Configuration::new(members).expect("valid membership");
    leader.input(Input::ChangeMembership { id: 1, members });

    let timeout_now = Body::Immediate(ImmediateMessage::TimeoutNow(1));
    for (index, transfers) in [(2, false), (3, true)] {
        leader.take_outputs();
        (1..3).for_each(|from| {
            leader.receive_persisted(from, 1, PersistedMessage::AppendAccepted(index))
        });

        let timeout_now_sent = leader
            .take_sent()
            .iter()
            .any(|(_, body)| *body == timeout_now);
        assert_eq!(timeout_now_sent, transfers, "after ack of entry {index}");
    }
}

/// The remaining voter needs the removed leader's vote, but cannot get it with a shorter log.
#[test]
fn removed_leader_campaigns_until_removal_commits() {
    for (match_index, campaigns) in [(2, true), (3, false)] {
        let mut leader = TestNode::leader(2);
        leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(1));
        let members =
            Configuration::new([(replica(1, 1), MemberKind::Voter)]).expect("valid membership");
        leader.input(Input::ChangeMembership { id: 1, members });
        (2..=match_index).for_each(|index| {
            leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(index))
        });
        leader.take_outputs();

        while leader.now < ms(10_000) {
            leader.fire_timeout();
        }

        let is_pre_vote =
            |(_, body): &_| matches!(body, Body::Immediate(ImmediateMessage::PreVote { .. }));
        assert_eq!(
            leader.take_sent().iter().any(is_pre_vote),
            campaigns,
            "after ack of entry {match_index}"
        );
    }
}

#[test]
fn membership_changes_are_safe_under_random_faults() {
    let mix = FaultMix::new(5, ms(20_000))
        .with(3, |sampler| Fault::Crash(sampler.node()))
        .with(3, |sampler| Fault::Pause(sampler.node()))
        .with(3, |sampler| Fault::Partition(sampler.partition_side()))
        .with(2, |sampler| Fault::OneWay(sampler.partition_side()))
        .with(2, |sampler| {
            Fault::Bridge(sampler.node(), sampler.partition_side())
        })
        .with(1, |sampler| Fault::TornWrite(sampler.node()))
        .with(2, |sampler| {
            Fault::SlowDisk(sampler.node(), sampler.duration(ms(0)..ms(500)))
        })
        .with(2, |sampler| {
            Fault::ClockDrift(sampler.node(), sampler.integer(-500..500))
        });

    let config = RaftConfig {
        lease_reads: true,
        ..RaftConfig::default()
    };

    let coverage = for_schedules(effort::seeds(0..60), &mix, |seed, faults| {
        let mut cluster = Cluster::new(seed, 3, &config);
        cluster.add_node(None, config.clone());
        cluster.add_node(None, config.clone());

        run_with_faults(seed, faults, cluster, |cluster, round| {
            if round % 3 == 0 {
                let random = (seed * 1_000 + round).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                cluster.random_admin_operation(random >> 40);
            }
        })
    });

    if effort::IS_FULL {
        coverage.require([("answered", 3_000), ("change", 600)]);
    }
}

fn members_with_fourth(kind: Option<MemberKind>) -> BTreeMap<ReplicaId, MemberKind> {
    let three = (0..3).map(|node| (replica(node, 1), MemberKind::Voter));
    let fourth = kind.map(|kind| (replica(3, 1), kind));
    three.chain(fourth).collect()
}

#[test]
fn staging_member_is_promoted_under_load_but_learner_is_not() {
    for_seeds(effort::seeds(0..10), |seed| {
        // With chunks this small, two newer snapshots are taken during one snapshot transfer.
        let config = RaftConfig {
            max_size_per_msg: 20,
            ..RaftConfig::default()
        };
        let mut cluster = Cluster::new(seed, 3, &config);
        cluster.add_node(None, config);
        cluster.run(ms(5_000));

        for number in 0..300 {
            if number == 50 {
                cluster.change_membership(0, members_with_fourth(Some(MemberKind::Staging)));
            }

            let leader = cluster.leader().expect("a healthy cluster has a leader");
            cluster.invoke(leader, &RegisterOp::Write(number));
            cluster.run(ms(20));
        }

        let last_index = |node| {
            cluster
                .raft(node)
                .expect("node is up")
                .last_entry_id()
                .index
        };
        assert!(
            last_index(NodeId(3)) > 200,
            "the new member must catch up under continuous writes"
        );

        let kind = |cluster: &Cluster| {
            let leader = cluster.leader().and_then(|node| cluster.raft(node));
            leader?.configuration().kind_of(&replica(3, 1))
        };
        cluster.run(ms(1_000));
        assert_eq!(kind(&cluster), Some(MemberKind::Voter));

        cluster.change_membership(1, members_with_fourth(Some(MemberKind::Learner)));
        cluster.run(ms(5_000));
        assert_eq!(kind(&cluster), Some(MemberKind::Learner));
    });
}

#[test]
fn replica_removed_while_down_is_notified_and_can_rejoin() {
    for_seeds(effort::seeds(0..10), |seed| {
        let mut cluster = Cluster::new(seed, 4, &RaftConfig::default());
        cluster.run(ms(5_000));
        cluster.world.inject(Fault::Crash(NodeId(3)));

        // Allow time for an election, in case the crashed node was the leader.
        cluster.run(ms(10_000));
        cluster.change_membership(0, members_with_fourth(None));
        cluster.run(ms(1_000));
        cluster.world.clear(&Fault::Crash(NodeId(3)));
        cluster.run(ms(20_000));
        cluster.coverage.require([("removed", 1)]);
        cluster.change_membership(1, members_with_fourth(Some(MemberKind::Staging)));
        cluster.run(ms(5_000));

        let fourth = cluster.raft(NodeId(3)).expect("node is up");
        assert_eq!(
            fourth.configuration().kind_of(fourth.id()),
            Some(MemberKind::Voter)
        );
    });
}
