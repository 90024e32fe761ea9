//! Property test: invariants that hold for arbitrary messages in any order.

use std::sync::Arc;

use greenroom_support::effort;
use proptest::collection::vec;
use proptest::prelude::*;

use super::test_node::{TestNode, entries, entry_id, voters};
use super::*;

/// Generates mostly small numbers, and some near the validation limit or `u64::MAX`.
fn any_number() -> impl Strategy<Value = u64> {
    prop_oneof![
        20 => 0_u64..6,
        1 => (1 << 44) - 2..(1 << 44) + 2_u64,
        1 => u64::MAX - 2..=u64::MAX,
    ]
}

fn any_entry_id() -> impl Strategy<Value = EntryId> {
    (any_number(), any_number()).prop_map(|(term, index)| entry_id(term, index))
}

fn any_entries() -> impl Strategy<Value = Vec<Arc<Entry<char>>>> {
    let configuration_entry = (any_entry_id(), 0_u32..4).prop_map(|(id, voter_count)| {
        let payload = Payload::Configuration(match voter_count {
            0 => Configuration::empty(),
            count => voters(count),
        });

        let command_size = u32::MAX;
        Arc::new(Entry {
            id,
            command_size,
            payload,
        })
    });

    let command_entries =
        (0_u64..6, 1_u64..6).prop_map(|(term, index)| entries(term, index, "abc"));
    prop_oneof![4 => command_entries, 1 => vec(configuration_entry, 0..3)]
}

fn any_chunk() -> impl Strategy<Value = SnapshotChunk> {
    let digest = (any_number(), 0_u32..2);
    let meta = (any_entry_id(), digest);
    (meta, any_number(), vec(any::<u8>(), 0..4)).prop_map(
        |((last_included, (length, checksum)), offset, bytes)| {
            let snapshot = SnapshotMeta {
                last_included,
                configuration: voters(3),
                digest: SnapshotDigest { length, checksum },
            };
            SnapshotChunk::new(Arc::new(snapshot), offset, bytes.into())
        },
    )
}

fn any_immediate_message() -> impl Strategy<Value = ImmediateMessage<char>> {
    // Most arbitrary match indexes halt the replica, which would cut the run short.
    let matched =
        prop_oneof![4 => Just((0, Some(0))), 1 => (any_number(), prop::option::of(any_number()))];
    let heartbeat = ([any_number(), any_number(), any_number()], matched);
    prop_oneof![
        (any_number(), any_entry_id())
            .prop_map(|(round, last_entry)| ImmediateMessage::PreVote { round, last_entry }),
        any_number().prop_map(ImmediateMessage::PreVoteGranted),
        (any_entry_id(), any_entries(), any_number()).prop_map(|(prev, entries, leader_commit)| {
            ImmediateMessage::AppendEntries {
                prev,
                entries,
                leader_commit,
            }
        }),
        (any_entry_id(), any_entry_id())
            .prop_map(|(prev, hint)| ImmediateMessage::AppendRejected { prev, hint }),
        heartbeat.prop_map(
            |([round, leader_commit, revoked_transfer], (match_index, match_term))| {
                ImmediateMessage::Heartbeat(Heartbeat {
                    round,
                    leader_commit,
                    match_index,
                    match_term: match_term.and_then(std::num::NonZeroU64::new),
                    revoked_transfer,
                    is_damaged: false,
                })
            }
        ),
        [any_number(), any_number(), any_number()].prop_map(|[round, received_index, time]| {
            ImmediateMessage::HeartbeatResponse {
                round,
                received_index,
                health: Health::Healthy,
                election_timeout: Duration::from_secs(time),
                is_damaged: false,
                repair_index: (time % 2 == 0).then_some(received_index),
            }
        }),
        any_chunk().prop_map(ImmediateMessage::InstallSnapshot),
        any_number().prop_map(ImmediateMessage::TimeoutNow),
        Just(ImmediateMessage::StaleTerm),
        Just(ImmediateMessage::NotAMember),
    ]
}

fn any_persisted_message() -> impl Strategy<Value = PersistedMessage> {
    prop_oneof![
        (any_entry_id(), prop::option::of(any_number())).prop_map(|(last_entry, transfer_seq)| {
            PersistedMessage::RequestVote {
                last_entry,
                transfer_seq,
            }
        }),
        Just(PersistedMessage::VoteGranted),
        any_number().prop_map(PersistedMessage::AppendAccepted),
        (any_entry_id(), any_number(), any::<bool>()).prop_map(
            |(last_included, length, has_gap)| {
                PersistedMessage::InstallSnapshotResponse {
                    last_included,
                    length,
                    has_gap,
                }
            }
        ),
    ]
}

#[derive(Debug, Clone)]
enum Step {
    Immediate(u32, u64, ImmediateMessage<char>),
    AfterPersist(u32, u64, PersistedMessage),
    Propose,
    Snapshot(u64),
    /// Advances time to the next deadline.
    FireTimeout,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1_u32..4, any_number(), any_immediate_message())
            .prop_map(|(from, term, message)| Step::Immediate(from, term, message)),
        4 => (1_u32..4, any_number(), any_persisted_message())
            .prop_map(|(from, term, message)| Step::AfterPersist(from, term, message)),
        1 => Just(Step::Propose),
        1 => any_number().prop_map(Step::Snapshot),
        2 => Just(Step::FireTimeout),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(effort::cases(256)))]

    #[test]
    fn term_and_commit_index_never_regress_under_arbitrary_messages(
        scenario in 0_u32..3,
        steps in vec(any_step(), 1..100),
    ) {
        let mut node = match scenario {
            0 => TestNode::follower(3),
            1 => TestNode::leader(3),
            _ => {
                let mut state =
                    PersistentState::bootstrap(cluster::GROUP, replica(0, 1), voters(3));
                (state.compacted, state.hard_state.term) = (entry_id(2, 3), 2);
                TestNode::from_state(state)
            }
        };
        for step in steps {
            let (term, commit_index) = (node.raft.term(), node.raft.commit_index);
            match step {
                Step::Immediate(from, term, message) => node.receive_immediate(from, term, message),
                Step::AfterPersist(from, term, message) => {
                    node.receive_persisted(from, term, message);
                }
                Step::Propose => node.propose(1, 'a'),
                Step::Snapshot(index) => {
                    let digest = SnapshotDigest { length: 1, checksum: 0 };
                    node.input(Input::SnapshotTaken { index, digest });
                }
                Step::FireTimeout => node.fire_timeout(),
            }
            let raft = &node.raft;
            prop_assert!(raft.term() >= term && raft.commit_index >= commit_index);
            prop_assert!(raft.commit_index <= raft.last_entry_id().index);
        }
    }
}
