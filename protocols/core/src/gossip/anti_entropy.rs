//! Anti-entropy: finds and repairs differences between the member tables of two nodes.
//!
//! Uses range-based set reconciliation (Meyer, 2023). The nodes compare digests of the whole table,
//! then digests of the subranges that differ, and finally exchange the entries of small ranges.
//! Every probe ack carries the digest of the whole table, which reveals when a sync is needed. One
//! difference among 10,000 members costs four small messages.
//!
//! # Design
//!
//! Other SWIM implementations exchange their full state about twice a minute. An eight-byte digest
//! in each ack is cheaper, and repairs a missed update in about a second.

use std::ops::Range as PositionRange;
use std::time::Duration;

use greenroom_machine::NodeName;

use super::machine::Gossip;
use super::member_table::MemberTable;
use super::message::{Body, RangeSummary, SyncRange, Update};

/// The number of subranges that anti-entropy splits a range of member names into. Also the most
/// members that a range may have to be sent in full instead.
const BRANCHING_FACTOR: usize = 16;

/// The approximate encoded size of a range in bytes, excluding its end name.
const RANGE_OVERHEAD: usize = 12;

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn start_sync(&mut self, to: A) {
        self.send(to, self.first_sync());
    }

    /// Returns the message that starts a sync: the digest of all members.
    pub(super) fn first_sync(&self) -> Body<A> {
        Body::Sync(vec![SyncRange {
            end: None,
            summary: RangeSummary::Digest(self.table.digest()),
        }])
    }

    /// Applies the entries in a peer's `ranges` and replies with the remaining differences.
    pub(super) fn handle_sync(&mut self, now: Duration, from: A, ranges: Vec<SyncRange<A>>) {
        for range in &ranges {
            if let RangeSummary::Full(members) = &range.summary {
                for update in members {
                    self.apply_update(now, update.clone());
                }
            }
        }

        let mut reply = SyncReplyBuilder {
            table: &self.table,
            cursor: 0,
            remaining_bytes: self.config.max_piggyback_bytes,
            ranges: Vec::new(),
            updates: Vec::new(),
        };

        for range in ranges {
            if reply.remaining_bytes > 0 {
                reply.add_range(range);
            }
        }

        reply.finish();
        let SyncReplyBuilder {
            ranges, updates, ..
        } = reply;

        let is_in_sync = ranges
            .iter()
            .all(|range| range.summary == RangeSummary::InSync);
        if !is_in_sync {
            self.send_with_updates(from, Body::Sync(ranges), updates);
        } else if !updates.is_empty() {
            self.send_with_updates(from, Body::Gossip, updates);
        }
    }
}

/// A builder for the reply to a `Body::Sync`.
struct SyncReplyBuilder<'a, A> {
    table: &'a MemberTable<A>,
    /// The position in the name-ordered member table up to which the sync reply is built.
    cursor: usize,
    /// The approximate number of bytes left in the sync reply. Name ranges that do not fit are
    /// merged into one and compared in the next exchange.
    remaining_bytes: usize,
    ranges: Vec<SyncRange<A>>,
    updates: Vec<Update<A>>,
}

impl<A: Clone + Eq> SyncReplyBuilder<'_, A> {
    fn add_range(&mut self, range: SyncRange<A>) {
        let end_name = range.end;
        let end = self.table.position(end_name.as_ref()).max(self.cursor);
        let span = self.cursor..end;
        self.cursor = end;

        match range.summary {
            RangeSummary::InSync => self.push(end_name, RangeSummary::InSync),
            RangeSummary::Full(remote) => self.push_missing_updates(span, end_name, &remote),
            RangeSummary::Digest(remote) => {
                let digest = self.table.range_digest(span.clone());
                if digest == remote {
                    self.push(end_name, RangeSummary::InSync);
                } else if let Some(updates) = self.full_summary(span.clone()) {
                    self.push(end_name, RangeSummary::Full(updates));
                } else {
                    self.split(&span, end_name);
                }
            }
        }
    }

    /// Completes the sync reply with a single digest of the members that it does not cover yet.
    fn finish(&mut self) {
        if self.ranges.last().is_none_or(|last| last.end.is_some()) {
            let rest = self.cursor..self.table.known_count();
            self.push(None, RangeSummary::Digest(self.table.range_digest(rest)));
        }
    }

    /// Returns an update for every member at the name-order positions `span`, if there are few
    /// enough and they fit in the sync reply.
    fn full_summary(&self, span: PositionRange<usize>) -> Option<Vec<Update<A>>> {
        if span.len() > BRANCHING_FACTOR {
            return None;
        }

        let is_single = span.len() <= 1;
        let updates: Vec<_> = self
            .table
            .slice(span)
            .map(|entry| entry.to_update())
            .collect();
        let size: usize = updates.iter().map(Update::size).sum();
        (is_single || size <= self.remaining_bytes).then_some(updates)
    }

    fn push(&mut self, end_name: Option<NodeName>, summary: RangeSummary<A>) {
        let size = match &summary {
            RangeSummary::InSync => 0,
            RangeSummary::Digest(_) => {
                RANGE_OVERHEAD + end_name.as_ref().map_or(0, |name| name.as_str().len())
            }
            RangeSummary::Full(updates) => {
                RANGE_OVERHEAD + updates.iter().map(Update::size).sum::<usize>()
            }
        };
        self.remaining_bytes = self.remaining_bytes.saturating_sub(size);

        match self.ranges.last_mut() {
            Some(last)
                if last.summary == RangeSummary::InSync && summary == RangeSummary::InSync =>
            {
                last.end = end_name
            }
            _ => self.ranges.push(SyncRange {
                end: end_name,
                summary,
            }),
        }
    }

    fn name_at(&self, position: usize) -> Option<NodeName> {
        let mut entries = self.table.slice(position..self.table.known_count());
        entries.next().map(|entry| entry.member.id.name.clone())
    }

    fn split(&mut self, span: &PositionRange<usize>, mut end_name: Option<NodeName>) {
        let size = span.len().div_ceil(BRANCHING_FACTOR);
        for start in span.clone().step_by(size) {
            let end = (start + size).min(span.end);
            let digest = RangeSummary::Digest(self.table.range_digest(start..end));
            let end_name = if end == span.end {
                end_name.take()
            } else {
                self.name_at(end)
            };
            self.push(end_name, digest);
        }
    }

    /// Adds to the sync reply the member updates that the peer lacks. `span` holds the members'
    /// positions in name order, and `remote` is the peer's full list of the same name range.
    fn push_missing_updates(
        &mut self,
        span: PositionRange<usize>,
        end_name: Option<NodeName>,
        remote: &[Update<A>],
    ) {
        for (position, entry) in span.clone().zip(self.table.slice(span.clone())) {
            if self.remaining_bytes == 0 {
                self.cursor = position;
                self.push(self.name_at(position), RangeSummary::InSync);
                return;
            }

            let name = &entry.member.id.name;
            let known = remote.iter().find(|update| update.subject().name == *name);
            let update = entry.to_update();
            let is_missing = match known {
                Some(known) => *known != update,
                // A tombstone cannot introduce a member to the peer.
                None => entry.state().is_active(),
            };

            if is_missing {
                self.remaining_bytes = self.remaining_bytes.saturating_sub(update.size());
                self.updates.push(update);
            }
        }

        self.push(end_name, RangeSummary::InSync);
    }
}
