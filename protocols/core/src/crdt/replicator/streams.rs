//! The acknowledged stream of records to each peer, with one chunk in flight.

use std::time::Duration;

use greenroom_machine::NodeName;

use super::machine::{Output, Replicator};
use super::message::{Batch, Body, Chunk, Message};
use super::value::Value;

/// The streams to and from one session of a peer.
pub(super) struct Peer<K> {
    session: u64,
    /// The log position up to which changes were sent or are in `backlog`. `None` at first.
    cursor: Option<u64>,
    /// The keys whose whole values must be sent before the log.
    backlog: Vec<K>,
    outgoing: Option<Outgoing>,
    incoming: Incoming,
    /// The log position up to which the peer has stored all changes, except those that it sent.
    pub(super) acked: u64,
    /// The highest of this node's sync requests that the peer has answered.
    pub(super) synced: u64,
    /// The highest sync request that this node has sent to the peer.
    sync_sent: u64,
    /// The peer's sync request that awaits an answer, or 0.
    sync_requested: u64,
}

struct Outgoing {
    transfer: u64,
    bytes: Vec<u8>,
    /// The number of bytes that were acknowledged.
    offset: usize,
    /// When the chunk at `offset` was last sent.
    sent_at: Duration,
    /// The value of [`Peer::acked`] once the transfer is complete.
    position: u64,
}

#[derive(Default)]
struct Incoming {
    transfer: u64,
    state: IncomingState,
    bytes: Vec<u8>,
}

#[derive(Default, PartialEq, Eq)]
enum IncomingState {
    #[default]
    Partial,
    Merged,
    Rejected,
}

impl<K> Peer<K> {
    fn new(session: u64) -> Self {
        Self {
            session,
            cursor: None,
            backlog: Vec::new(),
            outgoing: None,
            incoming: Incoming::default(),
            acked: 0,
            synced: 0,
            sync_sent: 0,
            sync_requested: 0,
        }
    }
}

impl<K: Clone + Ord, T: Value> Replicator<K, T> {
    fn message(&self, to: &NodeName, body: Body) -> Output<K> {
        let message = Message {
            from: self.replica.nonce(),
            to: self.peers.get(to).map(|peer| peer.session),
            body,
        };
        Output::Send(to.clone(), message)
    }

    fn send(&mut self, to: &NodeName, body: Body) {
        self.outputs.push_back(self.message(to, body));
    }

    pub(super) fn receive(&mut self, from: &NodeName, message: Message) {
        if !self.members.contains(from) {
            return;
        }

        let mut is_known = self.peers.get(from).map(|peer| peer.session) == Some(message.from);
        if !is_known && let Body::Hello(kind) = &message.body {
            let own = (self.codec.kind)();
            if *kind != own {
                self.report(format!(
                    "{from} replicates {kind}, but this node replicates {own}; use the same type \
                     on all nodes"
                ));
                return;
            }

            // A stale message can cause this too. It is safe, because everything is sent again.
            self.peers.insert(from.clone(), Peer::new(message.from));
            is_known = true;
        }

        let is_current = is_known && message.to == Some(self.replica.nonce());
        let Some(peer) = self.peers.get_mut(from).filter(|_| is_current) else {
            self.send(from, Body::Hello((self.codec.kind)()));
            return;
        };

        match message.body {
            Body::Hello(_) => {}
            Body::Sync(number) => peer.sync_requested = peer.sync_requested.max(number),
            Body::Chunk(chunk) => self.receive_chunk(from, &chunk),
            Body::Ack { transfer, received } => {
                let outgoing = peer.outgoing.as_mut();
                let Some(outgoing) = outgoing.filter(|sent| sent.transfer == transfer) else {
                    return;
                };

                if received >= outgoing.bytes.len() {
                    peer.acked = outgoing.position;
                    peer.outgoing = None;
                } else if received > outgoing.offset || (received == 0 && outgoing.offset > 0) {
                    // An acknowledgment of 0 bytes means that the peer has dropped the earlier
                    // chunks.
                    outgoing.offset = received;
                    self.send_chunk(from);
                }
            }
        }
    }

    fn receive_chunk(&mut self, from: &NodeName, chunk: &Chunk) {
        match self.reassemble(from, chunk) {
            Ok(None) => {}
            Ok(Some(received)) => {
                let transfer = chunk.transfer;
                let ack = self.message(from, Body::Ack { transfer, received });
                self.output_once_stored(ack);
            }
            Err(error) => self.report(format!(
                "rejected data from {from}, and accepts no more from it until one of the two \
                 nodes restarts: {error}"
            )),
        }
    }

    /// Adds a chunk, and merges its transfer if it is complete. Returns the length to acknowledge.
    fn reassemble(&mut self, from: &NodeName, chunk: &Chunk) -> Result<Option<usize>, String> {
        let Some(peer) = self.peers.get_mut(from) else {
            return Ok(None);
        };

        let incoming = &mut peer.incoming;
        if chunk.transfer > incoming.transfer {
            *incoming = Incoming::default();
            incoming.transfer = chunk.transfer;
        }

        if chunk.transfer < incoming.transfer {
            return Ok(None);
        }

        match incoming.state {
            IncomingState::Rejected => return Ok(None),
            IncomingState::Merged => return Ok(Some(chunk.total)),
            IncomingState::Partial => {}
        }

        let total = chunk.total;
        let limit = self.config.max_transfer_bytes;
        if total > limit {
            incoming.state = IncomingState::Rejected;
            return Err(format!(
                "a transfer has {total} bytes, limit {limit}: raise `max_transfer_bytes`"
            ));
        }

        if chunk.offset == incoming.bytes.len() {
            incoming.bytes.extend_from_slice(&chunk.bytes);
        }

        if incoming.bytes.len() < total {
            return Ok(Some(incoming.bytes.len()));
        }

        // Skipping a transfer would lose updates, so one that cannot be decoded blocks the stream.
        incoming.state = IncomingState::Rejected;
        let bytes = std::mem::take(&mut incoming.bytes);
        let (batch, records) = self.codec.decode_batch(&bytes)?;
        incoming.state = IncomingState::Merged;
        peer.synced = peer.synced.max(batch.sync);

        let origin = Some(peer.session);
        for (record, bytes) in records.into_iter().zip(batch.records) {
            self.merge(record.0, bytes, origin);
        }

        Ok(Some(total))
    }

    fn send_chunk(&mut self, to: &NodeName) {
        let peer = self.peers.get_mut(to);
        let Some(outgoing) = peer.and_then(|peer| peer.outgoing.as_mut()) else {
            return;
        };

        outgoing.sent_at = self.now;

        let offset = outgoing.offset;
        let total = outgoing.bytes.len();
        let end = total.min(offset + self.config.chunk_bytes);
        let chunk = Chunk {
            transfer: outgoing.transfer,
            offset,
            total,
            bytes: outgoing.bytes[offset..end].to_vec().into(),
        };

        self.send(to, Body::Chunk(chunk));
    }

    /// Repeats the messages that are unanswered.
    pub(super) fn retransmit(&mut self) {
        for node in self.members.clone() {
            let Some(peer) = self.peers.get_mut(&node) else {
                self.send(&node, Body::Hello((self.codec.kind)()));
                continue;
            };

            // An unanswered sync request counts as lost, so that the next flush sends it again.
            peer.sync_sent = peer.synced;

            let is_due =
                |sent: &Outgoing| sent.sent_at + self.config.retransmit_interval <= self.now;
            if peer.outgoing.as_ref().is_some_and(is_due) {
                self.send_chunk(&node);
            }
        }
    }

    /// Sends new sync requests, and starts a transfer to each idle peer that needs one.
    pub(super) fn flush_streams(&mut self) {
        let head = self.log.head();
        let last_sync = self.last_sync;
        let has_work = |peer: &Peer<K>| {
            let has_data = peer.acked < head || peer.sync_requested > 0;
            peer.sync_sent < last_sync || (has_data && peer.outgoing.is_none())
        };

        let nodes: Vec<_> = self
            .peers
            .iter()
            .filter(|(node, peer)| has_work(peer) && self.members.contains(node))
            .map(|(node, _)| node.clone())
            .collect();

        for node in nodes {
            let mut peer = self.peers.remove(&node).expect("the peer was just listed");
            let needs_sync = peer.sync_sent < last_sync;
            peer.sync_sent = last_sync;

            let is_idle = peer.outgoing.is_none();
            if is_idle && let Err(error) = self.start_transfer(&mut peer) {
                self.report(error);
            }

            self.peers.insert(node.clone(), peer);
            if needs_sync {
                self.send(&node, Body::Sync(last_sync));
            }

            if is_idle {
                self.send_chunk(&node);
            }
        }
    }

    fn start_transfer(&mut self, peer: &mut Peer<K>) -> Result<(), String> {
        let mut batch = Batch::default();
        let head = self.log.head();
        if peer.backlog.is_empty() {
            match peer.cursor.and_then(|at| self.log.since(at, peer.session)) {
                Some(deltas) => batch.records = deltas,
                None => {
                    let changed = self
                        .entries
                        .iter()
                        .filter(|(_, entry)| Some(entry.changed_at) > peer.cursor);
                    peer.backlog = changed.map(|(key, _)| key.clone()).collect();
                    batch.records.push(self.encode_roster());
                }
            }

            peer.cursor = Some(head);
        }

        let mut size = 0;
        while size < self.config.chunk_bytes
            && let Some(key) = peer.backlog.last()
        {
            let record = match self.encode_value(key) {
                Ok(record) => record,
                Err(error) => {
                    // The whole stream starts again, so that no value is skipped.
                    peer.cursor = None;
                    peer.backlog.clear();
                    return Err(error);
                }
            };

            peer.backlog.pop();
            self.stats.full_states_sent += 1;
            size += record.len();
            batch.records.push(record);
        }

        let position = match peer.cursor {
            Some(cursor) if peer.backlog.is_empty() => cursor,
            _ => peer.acked,
        };

        if position == head {
            batch.sync = std::mem::take(&mut peer.sync_requested);
        }

        if batch.records.is_empty() && batch.sync == 0 {
            peer.acked = position;
            return Ok(());
        }

        self.last_transfer += 1;
        peer.outgoing = Some(Outgoing {
            transfer: self.last_transfer,
            bytes: batch.encode(),
            offset: 0,
            sent_at: self.now,
            position,
        });

        Ok(())
    }
}
