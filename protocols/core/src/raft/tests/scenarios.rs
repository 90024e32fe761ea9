//! Regression tests, many of them for bugs reported in other Raft implementations.

use greenroom_sim::check::RegisterOp;
use greenroom_support::effort;

use super::cluster::GROUP;
use super::test_node::{TestNode, entries, entry_id, voters};
use super::*;

/// hashicorp/raft#695: heartbeats took a fast path around the main state machine, and made a
/// follower commit entries that the leader did not have.
#[test]
fn heartbeat_commits_only_entries_received_from_current_leader() {
    let heartbeat = |leader_commit| {
        ImmediateMessage::Heartbeat(Heartbeat {
            round: 1,
            leader_commit,
            match_index: 0,
            match_term: None,
            revoked_transfer: 0,
            is_damaged: false,
        })
    };

    let mut node = TestNode::follower(3);
    // A former leader left three entries that conflict with the new leader's log.
    node.receive_append(1, 1, entry_id(0, 0), "xyz");
    node.receive_immediate(2, 2, heartbeat(3));
    assert_eq!(node.raft.commit_index, 0);

    node.receive_append(2, 2, entry_id(0, 0), "a");
    node.receive_immediate(2, 2, heartbeat(3));
    assert_eq!(node.raft.commit_index, 1);

    // A heartbeat from an earlier term commits nothing.
    node.take_sent();
    node.receive_immediate(1, 1, heartbeat(3));
    assert_eq!(node.raft.commit_index, 1);

    let stale_term = Body::Immediate(ImmediateMessage::StaleTerm);
    assert_eq!(node.take_sent(), [("n1".to_owned(), stale_term)]);
}

/// databendlabs/openraft#1802: match indexes were not sorted, so a minority could commit an entry.
#[test]
fn entry_commits_on_majority_regardless_of_ack_order() {
    for first in 1..5 {
        for second in (1..5).filter(|second| *second != first) {
            let mut leader = TestNode::leader(5);
            (0..5).for_each(|id| leader.propose(id, 'a'));
            leader.receive_persisted(first, 1, PersistedMessage::AppendAccepted(6));
            assert_eq!(leader.raft.commit_index, 0, "two of five must not commit");

            leader.receive_persisted(second, 1, PersistedMessage::AppendAccepted(4));
            assert_eq!(leader.raft.commit_index, 4);

            leader.receive_persisted(first, 1, PersistedMessage::AppendAccepted(2));
            assert_eq!(leader.raft.commit_index, 4);
        }
    }
}

/// databendlabs/openraft#1795: an unreadable entry was mistaken for the start of the log.
#[test]
fn follower_behind_compaction_point_gets_snapshot() {
    let mut leader = TestNode::leader(3);
    leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(1));

    for index in 2..5 {
        leader.propose(index, 'a');
        leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(index));
        let digest = SnapshotDigest {
            length: 1,
            checksum: 0,
        };
        leader.input(Input::SnapshotTaken { index, digest });
    }

    // Replica 2 has received nothing, which the leader detects after 500 ms.
    for round in 1..12 {
        let received_index = 4;
        leader.receive_immediate(1, 1, heartbeat_response(round, received_index));
        leader.fire_timeout();
    }

    let requested = leader
        .take_outputs()
        .into_iter()
        .find_map(|output| match output {
            Output::LoadSnapshotChunk(request) => Some(request.snapshot.last_included),
            _ => None,
        });
    assert_eq!(requested, Some(entry_id(1, 4)));
}

/// Such a follower used to be sent a snapshot. A damaged leader has none to send.
#[test]
fn follower_at_compaction_point_gets_entries_not_snapshot() {
    let mut state = PersistentState::bootstrap(GROUP, replica(0, 1), voters(3));
    state.compacted = entry_id(1, 3);
    state.entries = entries(1, 4, "ab");

    let mut leader = TestNode::from_state(state);
    leader.run_until_pre_candidate();
    leader.receive_immediate(1, 0, ImmediateMessage::PreVoteGranted(1));
    leader.receive_persisted(1, 1, PersistedMessage::VoteGranted);
    leader.take_outputs();

    let prev = entry_id(1, 5);
    let hint = entry_id(1, 3);
    leader.receive_immediate(2, 1, ImmediateMessage::AppendRejected { prev, hint });

    match &leader.take_sent()[..] {
        [(to, Body::Immediate(ImmediateMessage::AppendEntries { prev, .. }))] => {
            assert_eq!((&to[..], *prev), ("n2", hint));
        }
        others => panic!("{others:?}"),
    }
}

/// databendlabs/openraft#1828: a learner added to an idle cluster while unreachable never received
/// any entries.
#[test]
fn learner_added_while_partitioned_catches_up_in_idle_cluster() {
    for_seeds(effort::seeds(0..10), |seed| {
        let config = RaftConfig::default();
        let mut cluster = Cluster::new(seed, 3, &config);
        cluster.add_node(None, config);
        cluster.expect_progress();

        let late = NodeId(3);
        cluster.world.inject(Fault::Partition([late].into()));
        let members = (0..3).map(|node| (replica(node, 1), MemberKind::Voter));
        let members = members.chain([(replica(3, 1), MemberKind::Learner)]);
        let members = Configuration::new(members).expect("valid membership");
        let leader = cluster.leader().expect("a leader is elected");
        let id = 1 << 40;
        cluster.input(leader, Input::ChangeMembership { id, members });
        cluster.run(ms(60_000));
        assert_eq!(cluster.raft(late).map(|raft| raft.commit_index), Some(0));

        cluster.world.heal();

        // Allow for several retransmissions, 500 ms apart.
        cluster.run(ms(5_000));
        let commits = [leader, late].map(|node| cluster.raft(node).map(|raft| raft.commit_index));
        assert_eq!(commits[0], commits[1]);
    });
}

/// databendlabs/databend#16175: a rejection with a higher term was counted as a vote.
#[test]
fn higher_term_response_is_not_counted_as_vote() {
    let mut node = TestNode::follower(3);
    node.run_until_pre_candidate();
    node.receive_immediate(1, 0, ImmediateMessage::PreVoteGranted(1));
    assert_eq!(node.raft.term(), 1);

    node.receive_persisted(1, 2, PersistedMessage::VoteGranted);
    node.receive_immediate(2, 2, ImmediateMessage::StaleTerm);
    assert!(!node.raft.is_leader());
    assert_eq!(node.raft.term(), 2);
}

/// A vote arrives after the next election has started.
#[test]
fn vote_of_an_earlier_term_does_not_count() {
    let mut node = TestNode::follower(3);
    for term in 0..2 {
        node.run_until_pre_candidate();
        node.receive_immediate(1, term, ImmediateMessage::PreVoteGranted(term + 1));
    }

    node.receive_persisted(1, 1, PersistedMessage::VoteGranted);
    assert!(!node.raft.is_leader());

    node.receive_persisted(1, 2, PersistedMessage::VoteGranted);
    assert!(node.raft.is_leader());
}

/// eBay/NuRaft#531: two leaders in one term went unnoticed.
#[test]
fn second_leader_in_a_term_halts_the_replica() {
    let mut node = TestNode::follower(3);
    node.receive_append(1, 1, entry_id(0, 0), "a");
    node.take_outputs();
    node.receive_append(2, 1, entry_id(0, 0), "b");

    let error = FatalError::SafetyViolation(replica(2, 1));
    assert_eq!(node.take_outputs(), [Output::Event(Event::Halted(error))]);
}

/// etcd-io/etcd#20418: after a pause, a leader matched old heartbeat responses to a new ReadIndex
/// request and served a stale read.
#[test]
fn paused_leader_does_not_confirm_reads_with_stale_heartbeats() {
    for_seeds(effort::seeds(0..30), |seed| {
        let mut cluster = Cluster::new(seed, 3, &RaftConfig::default());
        cluster.expect_progress();
        let old_leader = cluster.leader().expect("a leader is elected");

        // Pause the leader while heartbeat responses are in flight, so that they queue up.
        cluster.invoke(old_leader, &RegisterOp::Read);
        cluster.run(ms(seed % 8));
        cluster.world.inject(Fault::Pause(old_leader));
        cluster.run(ms(3_000));
        cluster.nodes.clone().into_iter().for_each(|node| {
            (0..8).for_each(|_| cluster.generate_load(node, 1));
        });
        cluster.run(ms(500));

        // These reads queue up behind the stale heartbeat responses.
        for _ in 0..8 {
            cluster.invoke(old_leader, &RegisterOp::Read);
        }

        cluster.world.clear(&Fault::Pause(old_leader));
        cluster.expect_progress();
        cluster.check_linearizable();
    });
}

/// etcd-io/etcd#14140: acknowledged writes were lost in a power failure.
#[test]
fn votes_and_acks_are_sent_only_after_persisting() {
    let mut node = TestNode::follower(3);
    node.auto_persist = false;

    let last_entry = entry_id(0, 0);
    let transfer_seq = None;
    node.receive_persisted(
        1,
        1,
        PersistedMessage::RequestVote {
            last_entry,
            transfer_seq,
        },
    );

    node.receive_append(1, 1, entry_id(0, 0), "a");
    assert!(
        node.take_sent().is_empty(),
        "the vote and the ack must wait for the journal"
    );

    node.input(Input::Persisted(1));
    node.input(Input::Persisted(2));
    let expected = [
        PersistedMessage::VoteGranted,
        PersistedMessage::AppendAccepted(1),
    ];
    let expected = expected.map(|message| ("n1".to_owned(), Body::AfterPersist(message)));
    assert_eq!(node.take_sent(), expected);
}

/// deventlab/d-engine#381: a partitioned leader served reads from its local state.
#[test]
fn leader_without_quorum_does_not_serve_reads() {
    let mut leader = TestNode::leader(3);
    leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(1));
    leader.input(Input::Read(9));
    assert!(!leader.take_outputs().contains(&Output::ReadsReady(vec![9])));

    leader.now += RaftConfig::default().election_timeout_max;
    leader.raft.handle_timeout(leader.now);
    leader.input(Input::Persisted(0));
    assert!(leader.take_outputs().contains(&Output::Unknown(vec![9])));
}

/// The node may have acknowledged a heartbeat just before restarting, and the leader's lease
/// depends on that acknowledgment.
#[test]
fn restarted_node_ignores_vote_requests_until_election_timeout() {
    let heartbeat = ImmediateMessage::Heartbeat(Heartbeat {
        round: 1,
        leader_commit: 0,
        match_index: 0,
        match_term: None,
        revoked_transfer: 0,
        is_damaged: false,
    });

    let request_vote = |transfer_seq| PersistedMessage::RequestVote {
        last_entry: entry_id(0, 0),
        transfer_seq,
    };
    let mut node = TestNode::follower(3);
    let grace_end = RaftConfig::default().election_timeout_min;
    node.now = grace_end - ms(1);
    node.receive_persisted(2, 1, request_vote(None));
    assert_eq!(node.raft.term(), 0);

    // This heartbeat may predate the restart, so the transfer may have been revoked since.
    node.receive_immediate(1, 1, heartbeat.clone());
    node.receive_persisted(2, 2, request_vote(Some(1)));
    assert_eq!(node.raft.term(), 1);

    node.now = grace_end;
    node.receive_immediate(1, 1, heartbeat);
    node.receive_persisted(2, 2, request_vote(Some(1)));
    assert_eq!(node.raft.term(), 2);

    let mut node = TestNode::follower(3);
    node.now = grace_end;
    node.receive_persisted(2, 1, request_vote(None));
    assert_eq!(node.raft.term(), 1);
}

/// A `TimeoutNow` arrives late, when the leader has aborted the transfer and resumed its lease.
#[test]
fn aborted_transfer_does_not_trigger_election() {
    let mut node = TestNode::follower(3);
    node.receive_append(1, 1, entry_id(0, 0), "a");

    let heartbeat = |revoked_transfer| {
        ImmediateMessage::Heartbeat(Heartbeat {
            round: 1,
            leader_commit: 0,
            match_index: 0,
            match_term: None,
            revoked_transfer,
            is_damaged: false,
        })
    };

    let request_vote = |transfer_seq| PersistedMessage::RequestVote {
        last_entry: entry_id(1, 1),
        transfer_seq,
    };
    node.receive_persisted(2, 2, request_vote(Some(1)));
    assert_eq!(node.raft.term(), 1, "must wait for a heartbeat first");

    node.receive_immediate(1, 1, heartbeat(1));
    node.receive_persisted(2, 2, request_vote(Some(1)));
    node.receive_immediate(1, 1, ImmediateMessage::TimeoutNow(1));
    node.receive_persisted(2, 2, request_vote(None));
    assert_eq!(node.raft.term(), 1);

    node.receive_persisted(2, 2, request_vote(Some(2)));
    assert_eq!(node.raft.term(), 2);
}

/// Ongaro's thesis, figure 3.7: an entry from an earlier term can be overwritten even though a
/// majority has it.
#[test]
fn entry_of_an_earlier_term_is_not_committed_by_counting() {
    let mut state = PersistentState::bootstrap(GROUP, replica(0, 1), voters(5));
    state.entries = entries(2, 1, "ab");
    state.hard_state.term = 3;

    let mut leader = TestNode::from_state(state);
    leader.run_until_pre_candidate();
    (1..5).for_each(|from| leader.receive_immediate(from, 3, ImmediateMessage::PreVoteGranted(1)));
    (1..5).for_each(|from| leader.receive_persisted(from, 4, PersistedMessage::VoteGranted));
    (1..4).for_each(|from| leader.receive_persisted(from, 4, PersistedMessage::AppendAccepted(2)));
    assert_eq!(leader.raft.commit_index, 0);

    (1..3).for_each(|from| leader.receive_persisted(from, 4, PersistedMessage::AppendAccepted(3)));
    assert_eq!(leader.raft.commit_index, 3);
}

/// A replica that briefly loses contact with the leader must not depose it.
#[test]
fn follower_with_live_leader_ignores_higher_term_vote_request() {
    let mut node = TestNode::follower(3);
    node.receive_append(1, 1, entry_id(0, 0), "a");
    node.take_sent();

    let last_entry = entry_id(6, 9);
    let transfer_seq = None;
    node.receive_persisted(
        2,
        7,
        PersistedMessage::RequestVote {
            last_entry,
            transfer_seq,
        },
    );
    assert_eq!(node.raft.term(), 1);

    let sent = node.take_sent();
    assert!(
        !sent.contains(&(
            "n2".to_owned(),
            Body::AfterPersist(PersistedMessage::VoteGranted)
        )),
        "{sent:?}"
    );
}

/// Covers divergent logs of equal length (thesis, 3.5), which random faults rarely produce.
#[test]
fn append_with_mismatched_prev_term_is_rejected() {
    let mut follower = TestNode::follower(3);
    follower.receive_append(1, 1, entry_id(0, 0), "ab");
    follower.receive_append(2, 3, entry_id(2, 2), "c");
    assert_eq!(follower.raft.last_entry_id(), entry_id(1, 2));

    follower.receive_append(2, 3, entry_id(1, 1), "xy");
    assert_eq!(follower.raft.last_entry_id(), entry_id(3, 3));
}

#[test]
fn follower_halts_if_it_lacks_an_entry_that_it_acknowledged() {
    for (match_index, match_term, halts, commit_index) in [
        (3, Some(1), false, 3),
        (4, Some(2), true, 0),
        (4, None, true, 0),
        (3, Some(2), true, 0),
        (3, None, false, 0),
    ] {
        let mut node = TestNode::follower(3);
        node.receive_append(1, 1, entry_id(0, 0), "xyz");

        let heartbeat = Heartbeat {
            round: 1,
            leader_commit: match_index,
            match_index,
            match_term: match_term.and_then(std::num::NonZeroU64::new),
            revoked_transfer: 0,
            is_damaged: false,
        };
        node.receive_immediate(2, 2, ImmediateMessage::Heartbeat(heartbeat));

        let halted = Output::Event(Event::Halted(FatalError::JournalRolledBack(match_index)));
        assert_eq!(
            node.take_outputs().contains(&halted),
            halts,
            "{heartbeat:?}"
        );
        assert_eq!(node.raft.commit_index, commit_index, "{heartbeat:?}");
    }
}
