//! The output queue, which holds back messages until the acceptor state is durable.

use std::collections::{BTreeMap, VecDeque};

use super::acceptor_state::AcceptorState;
use super::machine::Output;
use super::message::{ImmediateMessage, Message, PersistedMessage};

/// The queue through which all outputs of a node pass.
///
/// The message type enforces persist-before-send: an [`ImmediateMessage`] is queued at once, and a
/// [`PersistedMessage`] only when the current acceptor state is durable.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct OutputQueue<N, V> {
    local_id: N,
    queue: VecDeque<Output<N, V>>,
    /// Messages from this node to itself, which it handles like those from any other member.
    loopback: VecDeque<Message<N, V>>,
    /// The latest held-back message for each node. Overwriting one is equivalent to message loss.
    awaiting_persist: BTreeMap<N, PersistedMessage<N, V>>,
    /// The acceptor state that is known to be durable.
    persisted: AcceptorState<N, V>,
    inflight_write: Option<AcceptorState<N, V>>,
}

impl<N: Ord + Clone, V: Clone + Eq> OutputQueue<N, V> {
    /// Creates the queue for a node whose journal contains `persisted`.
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

    /// Releases the held-back messages if `state` is durable, and otherwise requests a write. At
    /// most one write is in flight; changes made in the meantime are batched into the next one.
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

    /// Returns the next message that this node sent to itself.
    pub(super) fn poll_loopback(&mut self) -> Option<Message<N, V>> {
        self.loopback.pop_front()
    }

    /// Marks the in-flight write as durable.
    pub(super) fn handle_persisted(&mut self) {
        if let Some(written) = self.inflight_write.take() {
            self.persisted = written;
        }
    }

    pub(super) fn poll(&mut self) -> Option<Output<N, V>> {
        self.queue.pop_front()
    }
}
