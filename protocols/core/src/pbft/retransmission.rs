//! Recovery from message loss: the queries of a replica, and its answers to those of its peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::authenticator::{Verdict, ensure};
use super::message::{
    Body, MemberId, Phase, PrePrepare, Progress, Query, Signed, Timestamp, Wanted,
};
use super::replica::{Replica, Service};

/// The most sequence numbers that one answer covers.
pub(super) const MAX_RESPONSE_SLOTS: usize = 32;

/// The most queries for log entries that are answered per peer, kind and tick.
const MAX_LOG_QUERIES: u32 = 2;

/// The most chunks that are sent per peer and tick.
const MAX_CHUNK_QUERIES: u32 = 64;

#[derive(Debug)]
pub(super) struct Queries {
    pub(super) next_tick: Duration,
    /// The replica that is asked for chunks.
    pub(super) state_source: MemberId,
    /// Whether nothing was executed between the last two ticks.
    pub(super) is_stalled: bool,
    executed_at_tick: u64,
    timestamp: Timestamp,
    /// For each peer and kind of query: the latest timestamp, and the count since the last tick.
    received: BTreeMap<(MemberId, u8), (Timestamp, u32)>,
}

impl Queries {
    pub(super) const fn new(id: MemberId, session: u64) -> Self {
        Self {
            next_tick: Duration::ZERO,
            // The first replica other than this one.
            state_source: MemberId(if id.0 == 0 { 1 } else { 0 }),
            is_stalled: true,
            executed_at_tick: 0,
            timestamp: Timestamp::new(session),
            received: BTreeMap::new(),
        }
    }

    /// Returns whether to answer `query`. A replayed query does not use up its signer's quota.
    fn admit(&mut self, query: &Signed<Query>) -> bool {
        let (kind, quota) = match query.body.wanted {
            Wanted::Progress(_) => (0, MAX_LOG_QUERIES),
            Wanted::Requests(..) => (1, MAX_LOG_QUERIES),
            Wanted::Chunk { .. } => (2, MAX_CHUNK_QUERIES),
        };

        let entry = self.received.entry((query.signer, kind));
        let (latest, count) = entry.or_insert_with(|| (Timestamp::new(0), 0));
        if query.body.timestamp <= *latest {
            return false;
        }

        *latest = query.body.timestamp;
        *count = count.saturating_add(1);
        *count <= quota
    }
}

impl<S: Service> Replica<S> {
    pub(super) fn sign_query(&mut self, wanted: Wanted) -> Body {
        let timestamp = self.queries.timestamp.advance();
        Body::Query(self.auth.sign(Query { timestamp, wanted }))
    }

    pub(super) fn tick(&mut self) {
        let id = self.auth.id;
        let config = &self.auth.config;
        let queries = &mut self.queries;

        queries.is_stalled = queries.executed_at_tick == self.executed;
        queries.executed_at_tick = self.executed;

        for (_, count) in queries.received.values_mut() {
            *count = 0;
        }

        // Rotate the source, in case the current one is faulty or lacks the snapshot.
        let next = |source: MemberId| MemberId((source.0 + 1) % config.replicas);
        queries.state_source = next(queries.state_source);
        if queries.state_source == id {
            queries.state_source = next(id);
        }

        // A client that omits the primary must not be able to cause a view change. The timeout is
        // at least two ticks, so the first tick leaves the primary at least one to order it.
        let primary = config.primary(self.view);
        if self.is_active && primary != id {
            for pending in &self.pending {
                let request = Body::Request(Arc::clone(&pending.request));
                self.outputs.send(primary, request);
            }
        }

        self.broadcast_progress();
        self.fetch_chunk();

        // A new stable checkpoint may have made missing requests unnecessary.
        self.try_start_view();
        self.fetch_requests();
    }

    pub(super) fn broadcast_progress(&mut self) {
        let query = self.sign_query(Wanted::Progress(Progress {
            view: self.view,
            is_active: self.is_active,
            stable: self.low_watermark(),
            executed: self.executed,
        }));
        self.broadcast(&query);
    }

    pub(super) fn on_query(&mut self, query: &Signed<Query>) -> Verdict {
        if let Wanted::Requests(recipient, _) = query.body.wanted {
            // Recording the timestamp of another replica's query would make the query for this
            // replica look like a replay.
            let is_recipient = recipient == self.auth.id;
            ensure(is_recipient, "the query is for another replica")?;
        }

        self.auth.verify(query)?;
        if query.signer == self.auth.id || !self.queries.admit(query) {
            return Ok(());
        }

        let answers = match &query.body.wanted {
            Wanted::Progress(peer) => self.messages_after(peer),
            Wanted::Requests(_, wanted) => wanted
                .iter()
                .take(MAX_RESPONSE_SLOTS)
                .filter_map(|(seq, digest)| self.find_request(*seq, *digest))
                .cloned()
                .map(Body::Fetched)
                .collect(),
            Wanted::Chunk { seq, index } => {
                Vec::from_iter(self.chunk(*seq, *index).map(Body::Chunk))
            }
        };

        for answer in answers {
            self.outputs.send(query.signer, answer);
        }

        Ok(())
    }

    /// Returns the messages that a replica with the progress `peer` may lack.
    fn messages_after(&self, peer: &Progress) -> Vec<Body> {
        let id = self.auth.id;
        let mut messages = Vec::new();
        if peer.stable < self.low_watermark() {
            messages.extend(self.stable.clone().map(Body::Stable));
        }

        if !self.is_active && peer.view <= self.view {
            messages.extend(self.view_changes.get(&id).cloned().map(Body::ViewChange));
        } else if peer.view < self.view || (peer.view == self.view && !peer.is_active) {
            messages.extend(self.new_view.clone().map(Body::NewView));
        }

        let is_same_view = self.is_active && peer.view == self.view;
        let mut remaining = MAX_RESPONSE_SLOTS;
        for (&seq, slot) in self.slots.range(peer.stable.saturating_add(1)..) {
            let own = slot.votes.iter().filter(|vote| vote.signer == id);
            let checkpoint = own.clone().find(|own| own.body.phase == Phase::Checkpoint);
            messages.extend(checkpoint.cloned().map(Body::Vote));

            if seq <= peer.executed || remaining == 0 {
                continue;
            }

            remaining -= 1;
            if let Some(committed) = &slot.committed {
                messages.push(Body::Committed(Arc::clone(committed)));
            } else if let Some(accepted) = &slot.accepted
                && is_same_view
                && accepted.vote.view == self.view
            {
                if self.is_primary() {
                    let view = self.view;
                    let request = accepted.request.clone();
                    let message = self.auth.sign(PrePrepare { view, seq, request });
                    messages.push(Body::PrePrepare(message));
                }

                let votes = own.filter(|vote| vote.body.view == self.view);
                messages.extend(votes.cloned().map(Body::Vote));
            }
        }

        messages
    }
}
