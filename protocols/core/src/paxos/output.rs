//! [`Outbox`]: what a node wants done, and what has to wait for the journal.

use std::collections::{BTreeMap, VecDeque};

use super::machine::Output;
use super::message::{ImmediateMessage, Message, PersistedMessage};
use super::storage::AcceptorState;

/// What a node wants done.
///
/// It is the only way out, and the type of what is said decides which door it takes: a
/// [`Statement`] leaves at once, a [`Promise`] once the journal holds all that the node has
/// promised and accepted.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct OutputQueue<N, V> {
    local_id: N,
    queue: VecDeque<Output<N, V>>,
    /// What the node says to itself: it is a member like the others.
    loopback: VecDeque<Message<N, V>>,
    /// The last promise to each node. One before it may as well have been lost on its way.
    awaiting_persist: BTreeMap<N, PersistedMessage<N, V>>,
    /// What the journal holds, and what it is about to.
    persisted: AcceptorState<N, V>,
    inflight_write: Option<AcceptorState<N, V>>,
}

impl<N: Ord + Clone, V: Clone + Eq> OutputQueue<N, V> {
    /// That of a node whose journal holds this.
    pub(super) const fn new(local_id: N, persisted: AcceptorState<N, V>) -> Self {
        Self {
            local_id,
            queue: VecDeque::new(),
            loopback: VecDeque::new(),
            awaiting_persist: BTreeMap::new(),
            persisted,
            inflight_write: None,
        }
    }

    pub(super) fn send(&mut self, to: N, message: ImmediateMessage<N, V>) {
        self.route(to, Message::Immediate(message));
    }

    pub(super) fn send_after_persist(&mut self, to: N, message: PersistedMessage<N, V>) {
        self.awaiting_persist.insert(to, message);
    }

    pub(super) fn emit_chosen(&mut self, value: V) {
        self.queue.push_back(Output::Chosen(value));
    }

    /// Lets promises go, if the journal holds what they rest on, or has that written. One write is
    /// under way at a time, and what changes meanwhile goes with the next one.
    pub(super) fn flush(&mut self, state: &AcceptorState<N, V>) {
        if self.inflight_write.is_some() {
            return;
        }
        if self.persisted != *state {
            self.inflight_write = Some(state.clone());
            self.queue.push_back(Output::Persist(state.clone()));
            return;
        }
        for (to, message) in std::mem::take(&mut self.awaiting_persist) {
            self.route(to, Message::AfterPersist(message));
        }
    }

    fn route(&mut self, to: N, message: Message<N, V>) {
        if to == self.local_id {
            self.loopback.push_back(message);
        } else {
            self.queue.push_back(Output::Send(to, message));
        }
    }

    /// What the node has said to itself.
    pub(super) fn poll_loopback(&mut self) -> Option<Message<N, V>> {
        self.loopback.pop_front()
    }

    /// What was to be written is durable.
    pub(super) fn handle_persisted(&mut self) {
        if let Some(written) = self.inflight_write.take() {
            self.persisted = written;
        }
    }

    pub(super) fn poll(&mut self) -> Option<Output<N, V>> {
        self.queue.pop_front()
    }
}
