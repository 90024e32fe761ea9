//! [`Input`] and [`Output`]: what happens to a coordinator, and what it wants done.

use std::collections::BTreeMap;

#[cfg(doc)]
use super::coordinator::Coordinator;
use super::log::CoordinatorRecord;
use super::message::Message;
use super::transaction::CommitError;

/// What happens to a [`Coordinator`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CoordinatorInput<N: Ord, W> {
    /// Somebody wants each of these to do its part, or none. The answer is [`Output::Decided`],
    /// with this id.
    Begin {
        /// For the answer.
        id: u64,
        /// See [`Terms::age`](super::Terms::age).
        conflict_retries: u32,
        /// What each participant is to do.
        operations: BTreeMap<N, W>,
    },
    /// A participant has sent a message.
    Received(N, Message<N, W>),
    /// The record of this number is durable.
    Persisted(u64),
}

/// What a [`Coordinator`] wants done or known.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CoordinatorOutput<N: Ord, W> {
    /// To send this.
    Send(N, Message<N, W>),
    /// To write this down after those before it. What is *forced* has to be durable before anything
    /// else comes of it: then [`Input::Persisted`] says so. The others may wait for the next one.
    Persist {
        /// Counts the records, from 1.
        seq: u64,
        /// The record.
        record: CoordinatorRecord<N>,
        /// Whether something waits for it.
        is_forced: bool,
    },
    /// What was [begun](Input::Begin) with this id is committed, or aborted for this reason. Under
    /// presumed abort all have committed it by then, but who is silent for long.
    Decided(u64, Result<(), CommitError<N>>),
}
