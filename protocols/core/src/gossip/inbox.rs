//! The receiving side of user broadcasts, and their relaying.
//!
//! # Design
//!
//! A batch is acknowledged only when the application has taken it. A slow application therefore
//! holds back the senders, and has at most one batch of each waiting for it.

use std::collections::{BTreeMap, VecDeque};

use greenroom_machine::NodeName;

use super::machine::{Gossip, MembershipEvent};
use super::member::MemberId;
use super::message::{Body, BroadcastPayload, Route};

/// What this node has received of the other members' broadcasts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Inbox<A> {
    /// Not a part of the member table, because a rejoin discards entries of members that return.
    origins: BTreeMap<NodeName, Progress>,
    /// The acknowledgments that wait for the application, oldest first.
    deferred: VecDeque<DeferredAck<A>>,
    /// The number of broadcasts that were reported to the application.
    reported: u64,
    /// The number of those that it has taken.
    handled: u64,
}

/// How far the broadcasts of one member have been reported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Progress {
    stream: u64,
    next_seq: u64,
    /// The value of [`Inbox::handled`] at which the last batch has been taken.
    handled_at: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct DeferredAck<A> {
    handled_at: u64,
    to: A,
    ack: Body<A>,
}

impl<A> Inbox<A> {
    pub(super) const fn new() -> Self {
        Self {
            origins: BTreeMap::new(),
            deferred: VecDeque::new(),
            reported: 0,
            handled: 0,
        }
    }

    pub(super) fn forget(&mut self, origin: &NodeName) {
        self.origins.remove(origin);
    }

    pub(super) fn retain(&mut self, is_known: impl Fn(&NodeName) -> bool) {
        self.origins.retain(|origin, _| is_known(origin));
    }
}

impl<A: Clone + Eq> Gossip<A> {
    /// Reports the new ones of `payloads`, which came through the address `from`.
    pub(super) fn handle_broadcasts(
        &mut self,
        from: A,
        route: Route,
        first_seq: u64,
        payloads: Vec<BroadcastPayload>,
    ) {
        // The origin repeats the batch, by when a sync has introduced it.
        let is_member = self.table.find_process(&route.origin).is_some();
        if !is_member || !route.receiver.is_same_process(&self.local_member().id) {
            return;
        }

        let known = self.inbox.origins.get(&route.origin.name).copied();
        let known = known.unwrap_or_default();
        if known.handled_at > self.inbox.handled {
            return;
        }

        // What precedes the batch has been acknowledged, or was not meant for this node.
        let mut next_seq = first_seq;
        if known.stream == route.stream {
            next_seq = next_seq.max(known.next_seq);
        }

        let repeated = usize::try_from(next_seq - first_seq).unwrap_or(usize::MAX);
        for payload in payloads.into_iter().skip(repeated) {
            let origin = route.origin.clone();
            self.emit(MembershipEvent::BroadcastReceived(origin, payload));
            self.inbox.reported += 1;
            next_seq = next_seq.saturating_add(1);
        }

        let handled_at = self.inbox.reported;
        let progress = Progress {
            stream: route.stream,
            next_seq,
            handled_at,
        };
        self.inbox
            .origins
            .insert(route.origin.name.clone(), progress);

        self.inbox.deferred.push_back(DeferredAck {
            handled_at,
            to: from,
            ack: Body::BroadcastAck { route, next_seq },
        });
        self.acknowledge_broadcasts(0);
    }

    /// Records that the application has taken `count` more broadcasts, and acknowledges the batches
    /// that are complete with them.
    pub(super) fn acknowledge_broadcasts(&mut self, count: usize) {
        self.inbox.handled += count as u64;
        let handled = self.inbox.handled;
        assert!(handled <= self.inbox.reported, "more taken than reported");

        let is_due = |deferred: &mut DeferredAck<A>| deferred.handled_at <= handled;
        while let Some(DeferredAck { to, ack, .. }) = self.inbox.deferred.pop_front_if(is_due) {
            self.send_with_updates(to, ack, Vec::new());
        }
    }

    /// Passes `body` on to the member `to`.
    pub(super) fn relay(&mut self, to: &MemberId, body: Body<A>) {
        if let Some(index) = self.table.find_process(to) {
            let address = self.table.get(index).member.address.clone();
            self.send_with_updates(address, body, Vec::new());
        }
    }
}
