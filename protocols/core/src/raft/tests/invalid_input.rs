//! Handling of invalid configurations, journals, requests and messages.

use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::cluster::GROUP;
use super::test_node::{TestNode, entries, entry_id, voters};
use super::*;

#[test]
fn invalid_config_errors_report_the_conflicting_values() {
    let validate = |mutate: fn(&mut RaftConfig)| {
        let mut config = RaftConfig::default();
        mutate(&mut config);
        config.validate().map_err(|error| error.to_string())
    };
    assert_eq!(validate(|_| {}), Ok(()));

    type Mutation = fn(&mut RaftConfig);

    let cases: [(Mutation, [&str; 2]); 6] = [
        (
            |config| config.election_timeout_max = Duration::MAX,
            ["election_timeout_max", "day"],
        ),
        (
            |config| config.heartbeat_interval = ms(200),
            ["200ms", "500ms"],
        ),
        (
            |config| config.election_timeout_max = ms(600),
            ["500ms", "600ms"],
        ),
        (|config| config.lease_margin = ms(460), ["500ms", "460.5ms"]),
        (
            |config| config.max_uncommitted_size = 1_000,
            ["1048576", "1000"],
        ),
        (
            |config| config.max_size_per_msg = 0,
            ["`max_size_per_msg`", "zero"],
        ),
    ];

    for (mutate, expected) in cases {
        let error = validate(mutate).unwrap_err();
        assert!(
            expected.iter().all(|fragment| error.contains(fragment)),
            "{error}"
        );
    }
}

#[test]
fn open_rejects_journal_of_another_group() {
    let state: PersistentState<char> =
        PersistentState::bootstrap(GroupId(0xbad), replica(0, 1), voters(3));
    let rng = ChaCha8Rng::seed_from_u64(0);
    let error = Raft::open(ms(0), GROUP, state, RaftConfig::default(), rng).unwrap_err();
    let expected = "cannot open replica: the journal belongs to Raft group bad, not to group 7";
    assert_eq!(error.to_string(), expected);
}

#[test]
fn log_gap_error_reports_the_indexes() {
    let mut state = PersistentState::bootstrap(GROUP, replica(0, 1), voters(3));
    let write = |seq, index| StorageWrite {
        seq,
        hard_state: None,
        chunks: Vec::new(),
        compaction: None,
        entries: entries(1, index, "ab"),
    };
    state.apply(write(1, 1)).unwrap();

    let error = state.apply(write(3, 5)).unwrap_err().to_string();
    let expected = "corrupt journal: gap between log indexes or snapshot offsets 2 and 5";
    assert_eq!(error, expected);

    // `open` detects the same gap in state recovered from disk.
    state.entries.extend(entries(1, 5, "c"));
    let rng = ChaCha8Rng::seed_from_u64(0);
    let error = Raft::open(ms(0), GROUP, state, RaftConfig::default(), rng).unwrap_err();
    assert_eq!(error.to_string(), expected);
}

#[test]
fn refused_proposal_reports_the_reason() {
    let propose = |size| Input::Propose {
        id: 1,
        size,
        command: 'a',
    };
    let mut node = TestNode::follower(3);
    assert_eq!(
        node.expect_refused(propose(1)),
        RequestError::NotLeader(None)
    );

    node.receive_append(2, 1, entry_id(0, 0), "");
    let leader = Some(replica(2, 1));
    assert_eq!(
        node.expect_refused(propose(1)),
        RequestError::NotLeader(leader)
    );

    let mut leader = TestNode::leader(3);
    let size = 2 << 20;
    let limit = 1 << 20;
    let too_large = RequestError::TooLarge { size, limit };
    assert_eq!(leader.expect_refused(propose(size)), too_large);

    // No follower acknowledges, so every proposal stays uncommitted.
    (0..63).for_each(|_| leader.input(propose(limit)));
    assert!(matches!(
        leader.expect_refused(propose(limit)),
        RequestError::UncommittedLimit { .. }
    ));
}

#[test]
fn invalid_and_concurrent_membership_changes_are_refused() {
    let duplicates = [
        (replica(1, 1), MemberKind::Voter),
        (replica(1, 2), MemberKind::Learner),
    ];
    let error = Configuration::new(duplicates).unwrap_err().to_string();
    assert_eq!(
        error,
        "invalid membership: replicas n1/1 and n1/2 are on the same node"
    );

    let error = Configuration::new([(replica(1, 1), MemberKind::Learner)]);
    assert_eq!(error, Err(ConfigurationError::NoVoter));

    let change = |count| Input::ChangeMembership {
        id: 1,
        members: voters(count),
    };
    let mut leader = TestNode::leader(3);
    assert_eq!(
        leader.expect_refused(change(2)),
        RequestError::MembershipChangeInProgress
    );

    leader.receive_persisted(1, 1, PersistedMessage::AppendAccepted(1));

    // The fourth replica has never responded, so it is not caught up even though the log is short.
    assert_eq!(
        leader.expect_refused(change(4)),
        RequestError::LearnerNotCaughtUp(replica(3, 1))
    );

    leader.input(change(2));
    assert_eq!(
        leader.expect_refused(change(3)),
        RequestError::MembershipChangeInProgress
    );
}

#[test]
fn leader_refuses_proposals_until_transfer_times_out() {
    let mut leader = TestNode::leader(3);
    let transfer_failed = |node| Output::Event(Event::TransferFailed(replica(node, 1)));
    leader.take_outputs();
    leader.input(Input::TransferLeader(replica(7, 1)));
    assert_eq!(
        leader.take_outputs(),
        [transfer_failed(7)],
        "a transfer to a non-member must fail"
    );

    leader.input(Input::TransferLeader(replica(1, 1)));
    let propose = |id| Input::Propose {
        id,
        size: 1,
        command: 'a',
    };
    let in_progress = RequestError::TransferInProgress(replica(1, 1));
    assert_eq!(leader.expect_refused(propose(1)), in_progress);

    // The followers keep acknowledging heartbeats, so the leader does not step down.
    let deadline = leader.now + RaftConfig::default().election_timeout_max;
    for round in 1.. {
        (1..3).for_each(|from| leader.receive_immediate(from, 1, heartbeat_response(round, 0)));
        if leader.now >= deadline {
            break;
        }
        leader.fire_timeout();
    }

    assert!(leader.take_outputs().contains(&transfer_failed(1)));
    leader.input(propose(2));
    assert_eq!(leader.raft.last_entry_id().index, 2, "must accept again");
}

#[test]
fn message_for_another_group_or_replica_is_ignored() {
    let mut node = TestNode::follower(3);
    for (group, to) in [(GroupId(1), replica(0, 1)), (GROUP, replica(0, 2))] {
        let body = Body::Immediate(ImmediateMessage::StaleTerm);
        node.input(Input::Received(Message {
            group,
            from: replica(1, 1),
            to,
            term: 9,
            body,
        }));
    }

    assert_eq!(node.raft.term(), 0);
}

#[test]
fn failed_write_halts_replica_and_drops_pending_messages() {
    let mut node = TestNode::follower(3);
    node.auto_persist = false;
    node.receive_append(1, 1, entry_id(0, 0), "ab");
    assert!(node.take_sent().is_empty(), "must persist before sending");

    node.input(Input::PersistFailed(1));
    let halted = Output::Event(Event::Halted(FatalError::PersistFailed(1)));
    assert_eq!(node.take_outputs(), [halted]);

    node.input(Input::Persisted(1));
    node.receive_append(1, 1, entry_id(0, 0), "ab");
    assert!(node.take_outputs().is_empty() && node.raft.poll_timeout().is_none());
}

#[test]
fn entries_conflicting_with_snapshot_halt_the_replica() {
    let mut state = PersistentState::bootstrap(GROUP, replica(0, 1), voters(3));
    state.compacted = entry_id(5, 3);

    let mut node = TestNode::from_state(state);
    node.receive_immediate(
        1,
        5,
        ImmediateMessage::AppendEntries {
            prev: entry_id(1, 1),
            entries: entries(1, 2, "abc"),
            leader_commit: 0,
        },
    );
    assert!(node.raft.is_halted());
}

#[test]
fn entries_out_of_order_are_dropped() {
    let mut node = TestNode::follower(3);
    let mut shuffled = entries(1, 1, "abc");
    shuffled.swap(0, 2);

    let prev = entry_id(0, 0);
    let leader_commit = 3;
    node.receive_immediate(
        1,
        1,
        ImmediateMessage::AppendEntries {
            prev,
            entries: shuffled,
            leader_commit,
        },
    );
    assert_eq!(
        (node.raft.last_entry_id(), node.raft.commit_index),
        (entry_id(0, 0), 0)
    );
}
