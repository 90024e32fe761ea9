//! Any messages in any order, with any numbers, and what holds whatever is heard.

use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;

use super::driven::{Driven, at, entries, voters};
use super::*;

/// Mostly what can be, and what nobody can count on from.
fn any_number() -> impl Strategy<Value = u64> {
    prop_oneof![
        20 => 0_u64..6,
        1 => (1 << 44) - 2..(1 << 44) + 2_u64,
        1 => u64::MAX - 2..=u64::MAX,
    ]
}

fn any_position() -> impl Strategy<Value = Position> {
    (any_number(), any_number()).prop_map(|(term, index)| at(term, index))
}

fn any_entries() -> impl Strategy<Value = Vec<Arc<Entry<char>>>> {
    let one = (any_position(), 0_u32..4).prop_map(|(position, voting)| {
        let payload = Payload::Configuration(match voting {
            0 => Configuration::unknown(),
            count => voters(count),
        });
        let bytes = u32::MAX;
        Arc::new(Entry {
            position,
            bytes,
            payload,
        })
    });
    let some = (0_u64..6, 1_u64..6).prop_map(|(term, index)| entries(term, index, "abc"));
    prop_oneof![4 => some, 1 => vec(one, 0..3)]
}

fn any_chunk() -> impl Strategy<Value = Chunk> {
    let content = prop::option::of((any_number(), 0_u32..2));
    let about = (any_position(), content);
    (about, any_number(), vec(any::<u8>(), 0..4)).prop_map(|((last, content), offset, bytes)| {
        let snapshot = Snapshot {
            last,
            configuration: voters(3),
            content: content.map(|(length, sum)| Content { length, sum }),
        };
        Chunk::new(Arc::new(snapshot), offset, bytes.into())
    })
}

fn any_statement() -> impl Strategy<Value = Statement<char>> {
    // Most arbitrary positions halt the replica, which would cut the run short.
    let matched =
        prop_oneof![4 => Just((0, Some(0))), 1 => (any_number(), prop::option::of(any_number()))];
    let heartbeat = ([any_number(), any_number(), any_number()], matched);
    prop_oneof![
        (any_number(), any_position()).prop_map(|(ask, last)| Statement::PreVote { ask, last }),
        any_number().prop_map(Statement::PreVoteGranted),
        (any_position(), any_entries(), any_number()).prop_map(|(prev, entries, commit)| {
            Statement::Append {
                prev,
                entries,
                commit,
            }
        }),
        (any_position(), any_position())
            .prop_map(|(prev, hint)| Statement::Conflict { prev, hint }),
        heartbeat.prop_map(|([round, commit, revoked], (matched, matched_term))| {
            Statement::Heartbeat(Heartbeat {
                round,
                commit,
                matched,
                matched_term,
                revoked,
            })
        }),
        (any_number(), any_number())
            .prop_map(|(round, received)| Statement::Heard { round, received }),
        any_chunk().prop_map(Statement::Chunk),
        any_number().prop_map(Statement::TimeoutNow),
        Just(Statement::Outdated),
        Just(Statement::Stranger),
    ]
}

fn any_promise() -> impl Strategy<Value = Promise> {
    prop_oneof![
        (any_position(), prop::option::of(any_number()))
            .prop_map(|(last, transfer)| Promise::RequestVote { last, transfer }),
        Just(Promise::Vote),
        any_number().prop_map(Promise::Appended),
        (any_position(), any_number(), any::<bool>()).prop_map(|(last, length, has_gap)| {
            Promise::Stored {
                last,
                length,
                has_gap,
            }
        }),
    ]
}

#[derive(Debug, Clone)]
enum Step {
    Say(u32, u64, Statement<char>),
    Promise(u32, u64, Promise),
    Propose,
    Snapshot(u64),
    /// Time goes on until something is due.
    Wait,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1_u32..4, any_number(), any_statement())
            .prop_map(|(from, term, it)| Step::Say(from, term, it)),
        4 => (1_u32..4, any_number(), any_promise())
            .prop_map(|(from, term, it)| Step::Promise(from, term, it)),
        1 => Just(Step::Propose),
        1 => any_number().prop_map(Step::Snapshot),
        2 => Just(Step::Wait),
    ]
}

proptest! {
    #[test]
    fn whatever_it_hears_a_replica_counts_right_or_stops(
        begin in 0_u32..3,
        steps in vec(any_step(), 1..100),
    ) {
        let mut node = match begin {
            0 => Driven::among(3),
            1 => Driven::leading(3),
            _ => {
                let mut saved = Saved::found(cluster::LOG, replica(0, 1), voters(3));
                (saved.base, saved.ballot.term) = (at(2, 3), 2);
                Driven::with(saved)
            }
        };
        for step in steps {
            let (term, commit) = (node.raft.term(), node.raft.commit);
            match step {
                Step::Say(from, term, statement) => node.say(from, term, statement),
                Step::Promise(from, term, promise) => node.promise(from, term, promise),
                Step::Propose => node.propose(1, 'a'),
                Step::Snapshot(index) => {
                    let content = Content { length: 1, sum: 0 };
                    node.input(Input::Snapshot { index, content });
                }
                Step::Wait => node.wait(),
            }
            let raft = &node.raft;
            prop_assert!(raft.term() >= term && raft.commit >= commit);
            prop_assert!(raft.commit <= raft.last().index);
        }
    }
}
