//! [`Told`] and [`Task`]: what happens to a participant, and what it wants done.

use super::known::ParticipantRecord;
use super::message::Message;
#[cfg(doc)]
use super::participant::Participant;
use super::transaction::{Decision, TransactionId, Vote};

/// What happens to a [`Participant`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ParticipantInput<N: Ord, W> {
    /// A coordinator or another participant has sent a message.
    Received(N, Message<N, W>),
    /// This is what [`Task::Prepare`] has come to. After yes it is durable.
    Prepared(TransactionId<N>, Vote),
    /// What [`Task::Finish`] has wanted is durable.
    Finished(TransactionId<N>),
    /// Somebody who looks after it says that this is the end, since nobody else can.
    HeuristicDecision(TransactionId<N>, Decision),
}

/// What a [`Participant`] wants done.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ParticipantOutput<N: Ord, W> {
    /// To send this.
    Send(N, Message<N, W>),
    /// To do this in such a way that it can be committed or aborted later, and to write it down
    /// with the entry, in one. If that is [finished](Entry::Finished), it is committed at once. The
    /// answer is [`Told::Prepared`]; if it can't be done, nothing has to be written.
    Prepare(ParticipantRecord<N>, W),
    /// To commit or abort what was prepared, if anything was, and to write down the entry, in one.
    Finish {
        /// The entry, which tells what to do.
        record: ParticipantRecord<N>,
        /// Whether something waits for it: then [`Told::Finished`] says that it is durable.
        is_forced: bool,
    },
    /// To tell whoever looks after it that it was to commit something of which it knows nothing. It
    /// has voted for that, or its coordinator is mistaken: what was kept here is lost, or older.
    PreparedStateLost(TransactionId<N>),
}
