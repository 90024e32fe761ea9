//! The outputs of a replica, and the queue that holds messages back until writes are durable.

use std::collections::VecDeque;
use std::mem::take;

use super::message::{Body, Digest, MemberId, Message};
use super::record::{Entry, Record};

/// The number of records or messages that may wait for a slow disk. Beyond it, the replica ignores
/// its peers, which send their messages again.
const MAX_BACKLOG: usize = 4_096;

/// An output of a [`Replica`](super::Replica).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Sends a message to a member. It may be lost, duplicated or reordered.
    Send(MemberId, Message),
    /// Writes the records atomically and in order. Confirm with
    /// [`Input::Persisted`](super::Input::Persisted), or stop the replica if the write fails.
    Persist(Vec<Record>),
    /// Reports an event.
    Event(Event),
}

/// An event of a [`Replica`](super::Replica), for logs and metrics.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event {
    /// The request with this sequence number and digest was executed. A restart repeats the
    /// requests since the last snapshot.
    Executed(u64, Digest),
    /// The replica has left its view, and asks for this one.
    ViewChangeStarted(u64),
    /// The replica has entered this view.
    ViewEntered(u64),
    /// The checkpoint at this sequence number has become stable.
    CheckpointStable(u64),
    /// The replica has installed the snapshot at this sequence number from its peers.
    StateTransferred(u64),
    /// The replica's state at this sequence number differs from that of a correct replica. The
    /// service or its snapshot is not deterministic, or this replica is faulty.
    Diverged(u64),
    /// A message that no correct member sends was dropped, for this reason.
    Rejected(&'static str),
    /// The service has failed with this error. The replica does nothing more.
    Halted(String),
}

#[derive(Debug, Default)]
pub(super) struct OutputQueue {
    ready: VecDeque<Output>,
    unwritten: Vec<Record>,
    /// The messages that wait for `unwritten`, and for the write in flight.
    held: Vec<(MemberId, Body)>,
    /// The messages that wait only for the write in flight, if there is one.
    in_flight: Option<Vec<(MemberId, Body)>>,
}

impl OutputQueue {
    pub(super) fn persist(&mut self, entry: Entry) {
        self.unwritten.push(Record(entry));
    }

    /// Sends `body` once all earlier records are durable.
    pub(super) fn send(&mut self, to: MemberId, body: Body) {
        self.held.push((to, body));
    }

    pub(super) fn send_now(&mut self, to: MemberId, body: Body) {
        self.ready.push_back(Output::Send(to, Message(body)));
    }

    pub(super) fn emit(&mut self, event: Event) {
        self.ready.push_back(Output::Event(event));
    }

    /// Returns the messages that waited for the completed write.
    pub(super) fn complete_write(&mut self) -> Vec<(MemberId, Body)> {
        self.in_flight.take().unwrap_or_default()
    }

    pub(super) const fn is_backlogged(&self) -> bool {
        self.unwritten.len() + self.held.len() >= MAX_BACKLOG
    }

    pub(super) fn pop(&mut self) -> Option<Output> {
        if self.ready.is_empty() && self.in_flight.is_none() {
            if !self.unwritten.is_empty() {
                self.in_flight = Some(take(&mut self.held));
                return Some(Output::Persist(take(&mut self.unwritten)));
            }

            let sends = self.held.drain(..);
            self.ready
                .extend(sends.map(|(to, body)| Output::Send(to, Message(body))));
        }

        self.ready.pop_front()
    }
}
