//! A leader whose disk is slow, or whose node is not healthy.

use super::test_node::TestNode;
use super::*;
use crate::Health::{Healthy, Impaired, Suspect, Withdrawn};

/// Answers the latest heartbeat and accepts all entries, for followers with these healths.
fn respond(leader: &mut TestNode, healths: [Health; 2]) {
    let last_index = leader.raft.last_entry_id().index;
    for (from, health) in (1..).zip(healths) {
        let response = ImmediateMessage::HeartbeatResponse {
            round: u64::MAX,
            received_index: last_index,
            health,
            election_timeout: ms(500),
            is_damaged: false,
            repair_index: None,
        };

        leader.receive_persisted(from, 1, PersistedMessage::AppendAccepted(last_index));
        leader.receive_immediate(from, 1, response);
    }
}

fn successor(leader: &mut TestNode) -> Option<String> {
    let mut sent = leader.take_sent().into_iter();
    let transfer =
        sent.find(|(_, body)| matches!(body, Body::Immediate(ImmediateMessage::TimeoutNow(_))));
    transfer.map(|(to, _)| to)
}

fn idle_leader() -> TestNode {
    let mut leader = TestNode::leader(3);
    respond(&mut leader, [Healthy; 2]);
    leader.take_outputs();
    leader
}

fn answered(leader: &mut TestNode) -> usize {
    let proposals = |output| match output {
        Output::Apply(committed) => committed.proposals.len(),
        _ => 0,
    };
    leader.take_outputs().into_iter().map(proposals).sum()
}

#[test]
fn followers_commit_without_the_leaders_disk_up_to_the_limit() {
    let mut leader = idle_leader();
    leader.auto_persist = false;
    leader.raft.config.max_uncommitted_size = 1_000;

    let mut answers = 0;
    for id in 0..100 {
        leader.propose(id, 'a');
        let has_entry = |output: &Output<_>| {
            matches!(output, Output::Send(message) if matches!(
                &message.body,
                Body::Immediate(ImmediateMessage::AppendEntries { entries, .. })
                    if !entries.is_empty()
            ))
        };
        assert!(leader.take_outputs().iter().any(has_entry) || answers < id as usize);

        respond(&mut leader, [Healthy; 2]);
        answers += answered(&mut leader);
    }

    assert!((5..50).contains(&answers), "{answers}");
    assert_eq!(leader.raft.persisted_index(), 1);
}

#[test]
fn leader_hands_over_only_if_its_disk_is_slower_than_those_of_the_followers() {
    // The milliseconds until a commit and until the leader's own write.
    for (commit, write, is_transferred) in [
        (5, 300, true),
        (5, 5_000, true),
        (5, 40, false),
        (300, 300, false),
        (300, 600, false),
    ] {
        let mut leader = idle_leader();
        leader.auto_persist = false;

        let mut to = None;
        let end = leader.now + ms(4_000);
        while to.is_none() && leader.now < end {
            let seq = leader.raft.persisted_seq() + 1;
            let start = leader.now;
            leader.propose(seq, 'a');
            leader.input(Input::Read(0));

            for elapsed in (commit..=write.min(2_000)).step_by(5) {
                leader.now = start + ms(elapsed);
                respond(&mut leader, [Healthy; 2]);
            }

            to = successor(&mut leader);
            leader.input(Input::Persisted(seq));
        }

        assert_eq!(to.is_some(), is_transferred, "{commit} {write}");
    }
}

#[test]
fn leader_hands_over_only_to_a_voter_that_it_yields_to() {
    for (own, followers, expected) in [
        (Healthy, [Healthy, Healthy], None),
        (Suspect, [Healthy, Healthy], None),
        (Impaired, [Impaired, Suspect], None),
        (Impaired, [Suspect, Healthy], Some("n2")),
        (Withdrawn, [Withdrawn, Withdrawn], None),
        (Withdrawn, [Withdrawn, Impaired], Some("n2")),
    ] {
        let mut leader = idle_leader();
        respond(&mut leader, followers);
        leader.input(Input::SetHealth(own));
        let actual = successor(&mut leader);
        assert_eq!(actual.as_deref(), expected, "{own:?} {followers:?}");
    }
}

#[test]
fn voter_that_did_not_take_over_is_not_chosen_again_at_once() {
    let mut leader = idle_leader();
    leader.input(Input::SetHealth(Impaired));

    let mut targets = Vec::new();
    let end = leader.now + ms(5_000);
    while leader.now < end {
        respond(&mut leader, [Healthy; 2]);
        targets.extend(successor(&mut leader));
        leader.fire_timeout();
    }

    assert_eq!(targets, ["n1", "n2"]);
}

#[test]
fn transfer_waits_until_the_proposals_are_committed() {
    let mut leader = idle_leader();
    leader.auto_persist = false;
    leader.propose(1, 'a');
    leader.input(Input::TransferLeader(replica(1, 1)));
    leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(2));
    assert_eq!(successor(&mut leader), None);

    leader.receive_persisted(2, 1, PersistedMessage::AppendAccepted(2));
    assert_eq!(successor(&mut leader).as_deref(), Some("n1"));
}
