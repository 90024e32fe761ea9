//! Message delivery and stream connections between the nodes of a [`World`].

use crate::link::LinkKind;
use crate::node::{Node, NodeId, Received};
use crate::stream::StreamId;
use crate::world::{SimEvent, World};

/// Stream traffic that is buffered while a link is blocked.
#[derive(Debug)]
pub(crate) enum Blocked<M> {
    /// A connection attempt, with the boot count of the connecting node.
    Opening(u32),
    /// A stream message held back by a blocked link. It needs no stream ID: the stream may close
    /// while the link is blocked, but no new one can open.
    Message(M),
}

impl<N: Node> World<N> {
    fn is_reachable(&self, from: NodeId, to: NodeId) -> bool {
        !self.faults.iter().any(|fault| fault.blocks(from, to))
    }

    pub(crate) fn send(&mut self, from: NodeId, to: NodeId, message: N::Message) {
        let is_reachable = self.is_reachable(from, to);
        let link = self.links.get(&(from, to)).unwrap_or(&self.default_link);
        let now = self.now;
        let rng = &mut self.rng;

        match &link.kind {
            LinkKind::Datagram { loss, .. } if !is_reachable || rng.random_bool(*loss) => {
                self.counters.lost += 1;
            }
            LinkKind::Datagram { duplicates, .. } => {
                if rng.random_bool(*duplicates) {
                    self.counters.duplicated += 1;
                    let at = now + link.sample_delay(rng);
                    let duplicate = SimEvent::arrival(from, to, None, message.clone());
                    self.queue.schedule(at, duplicate);
                }

                let at = now + link.sample_delay(rng);
                self.queue
                    .schedule(at, SimEvent::arrival(from, to, None, message));
            }
            LinkKind::Stream { .. } => match self.streams.outbound(from, to) {
                None => self.counters.lost += 1,
                Some(_) if !is_reachable => {
                    let blocked = self.blocked.entry((from, to)).or_default();
                    blocked.push(Blocked::Message(message));
                }
                Some((stream, last_arrival)) => {
                    *last_arrival = (*last_arrival).max(now + link.sample_delay(rng));
                    let arrival = SimEvent::arrival(from, to, Some(stream), message);
                    self.queue.schedule(*last_arrival, arrival);
                }
            },
        }
    }

    pub(crate) fn open(&mut self, from: NodeId, to: NodeId) {
        if !self.is_reachable(from, to) || !self.is_reachable(to, from) {
            let boot_count = self.slots[from.index()].boot_count;
            let blocked = self.blocked.entry((from, to)).or_default();
            blocked.push(Blocked::Opening(boot_count));
        } else if let Some(stream) = self.streams.start_connect(from, to) {
            let link = self.links.get(&(from, to)).unwrap_or(&self.default_link);
            let at = self.now + self.rng.duration_in(&link.delay);
            self.queue
                .schedule(at, SimEvent::Opened { from, to, stream });
        }
    }

    /// Completes a connection attempt. The attempt fails if `to` is down.
    pub(crate) fn handle_opened(&mut self, from: NodeId, to: NodeId, stream: StreamId) {
        if !self.streams.mark_open(from, to, stream) {
            return;
        }

        if self.is_up(to) {
            self.schedule_received(to, Received::Opened(from));
            self.deliver(from, N::received(Received::Opened(to)));
        } else {
            self.streams.remove(from, to);
            self.deliver(from, N::received(Received::Closed(to)));
        }
    }

    /// Resets the stream between `a` and `b`, if one is open, and notifies both immediately.
    pub(crate) fn reset(&mut self, a: NodeId, b: NodeId) {
        if self.streams.remove(a, b) {
            self.coverage.add("connection reset", 1);
            self.schedule_received(a, Received::Closed(b));
            self.schedule_received(b, Received::Closed(a));
        }
    }

    /// Closes the stream between `from` and `to`, if one is open, and notifies only `to`.
    pub(crate) fn close(&mut self, from: NodeId, to: NodeId) {
        if self.streams.remove(from, to) {
            self.schedule_received(to, Received::Closed(from));
        }
    }

    /// Sends the buffered traffic of all links that are no longer blocked.
    pub(crate) fn release_blocked(&mut self) {
        let links: Vec<_> = self.blocked.keys().copied().collect();
        for (from, to) in links {
            if !self.is_reachable(from, to) {
                continue;
            }

            for blocked in self.blocked.remove(&(from, to)).into_iter().flatten() {
                match blocked {
                    Blocked::Message(message) => self.send(from, to, message),
                    Blocked::Opening(boot_count) if self.is_current_boot(from, boot_count) => {
                        self.open(from, to)
                    }
                    Blocked::Opening(_) => {}
                }
            }
        }
    }
}
