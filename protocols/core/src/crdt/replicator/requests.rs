//! Reads and writes, and the quorums that they wait for.

use std::time::Duration;

use greenroom_machine::NodeName;
use thiserror::Error;

use super::machine::{Entry, Output, Replicator};
use super::streams::Peer;
use super::value::Value;
use crate::crdt::{CounterOverflow, Writer};

/// The most requests in progress. It bounds the memory that they use while a quorum is unreachable.
const MAX_REQUESTS: usize = 4096;

/// The nodes that take part in a read or a write. Unreachable nodes count until they are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CrdtConsistency {
    /// Only this node, so the request succeeds during a partition.
    Local,
    /// More than half of the nodes, including this one, and more than half of the
    /// [voters](super::ReplicatorConfig::initial_nodes).
    Majority,
    /// All nodes, and more than half of the voters even if those were removed.
    All,
}

/// An error from a read or a write of replicated data.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum ReplicatorError {
    /// Too few nodes responded in time. A write was applied locally and still spreads to the other
    /// nodes, so repeating an increment would count it twice.
    #[error(
        "timed out with {responded} of the {required} required nodes; a write was applied locally \
         and is still being replicated"
    )]
    Timeout {
        /// The number of nodes that responded, including this one. If only voters were missing,
        /// both fields count only voters.
        responded: usize,
        /// The number of nodes that the consistency level requires.
        required: usize,
    },
    /// Refused: the delta is too large. Nothing was changed.
    #[error("the update has {size} bytes, limit {limit}: split it or raise `max_update_bytes`")]
    TooLarge {
        /// The encoded size of the delta, in bytes.
        size: usize,
        /// The value of `max_update_bytes`.
        limit: usize,
    },
    /// Refused: the update cannot be encoded or decoded, or it overflows a counter. Nothing was
    /// changed.
    #[error("invalid update: {0}")]
    Invalid(String),
    /// Refused: too many requests are in progress. Nothing was changed, so retry later.
    #[error("too many requests are waiting for other nodes or for the disk; retry later")]
    Overloaded,
    /// Refused: this node does not know the voters, so it cannot recognize a quorum. Nothing was
    /// changed, so retry later.
    #[error("cannot form a quorum because the voters are unknown: {0}")]
    VotersUnknown(String),
    /// The replicator has stopped or did not respond. A write may or may not have been applied.
    #[error("the replicator has stopped or did not respond")]
    Unavailable,
}

pub(super) struct Request {
    id: u64,
    pub(super) deadline: Duration,
    consistency: CrdtConsistency,
    awaits: Awaits,
}

#[derive(Clone, Copy)]
pub(super) enum Awaits {
    /// Acknowledgments up to this log position.
    Acks(u64),
    /// Answers to the sync request with this number.
    Sync(u64),
}

impl Awaits {
    const fn is_met_by<K>(self, peer: &Peer<K>) -> bool {
        match self {
            Self::Acks(position) => peer.acked >= position,
            Self::Sync(number) => peer.synced >= number,
        }
    }
}

impl<K: Clone + Ord, T: Value> Replicator<K, T> {
    pub(super) fn start_update(
        &mut self,
        id: u64,
        key: K,
        op: T::Op,
        consistency: CrdtConsistency,
    ) {
        // An update that has timed out is no longer a request, but still waits for a stalled disk.
        let admitted = if self.disk.unwritten_updates >= 2 * MAX_REQUESTS {
            Err(ReplicatorError::Overloaded)
        } else if self.config.is_durable() || consistency != CrdtConsistency::Local {
            self.check_capacity(consistency)
        } else {
            Ok(())
        };

        match admitted.and_then(|()| self.apply(key, op, consistency)) {
            // An update without effect waits too, because the earlier update that made it redundant
            // may not be stored yet.
            Ok(()) => self.enqueue(id, consistency, Awaits::Acks(self.log.head())),
            Err(error) => self.outputs.push_back(Output::Done(id, Err(error))),
        }
    }

    pub(super) fn start_read(&mut self, id: u64, consistency: CrdtConsistency) {
        if consistency == CrdtConsistency::Local {
            self.outputs.push_back(Output::Done(id, Ok(())));
            return;
        }
        if let Err(error) = self.check_capacity(consistency) {
            self.outputs.push_back(Output::Done(id, Err(error)));
            return;
        }

        self.last_sync += 1;
        self.enqueue(id, consistency, Awaits::Sync(self.last_sync));
    }

    /// Checks that there is room for another request that waits for other nodes or for the disk.
    fn check_capacity(&self, consistency: CrdtConsistency) -> Result<(), ReplicatorError> {
        // Local writes have their own limit, so that they succeed while no quorum is reachable.
        let is_local = consistency == CrdtConsistency::Local;
        let is_similar =
            |request: &&Request| (request.consistency == CrdtConsistency::Local) == is_local;

        let is_full = self.requests.len() >= MAX_REQUESTS
            && self.requests.iter().filter(is_similar).count() >= MAX_REQUESTS;
        if is_full {
            Err(ReplicatorError::Overloaded)
        } else {
            Ok(())
        }
    }

    fn apply(
        &mut self,
        key: K,
        op: T::Op,
        consistency: CrdtConsistency,
    ) -> Result<(), ReplicatorError> {
        let writer = Writer {
            replica: self.replica.clone(),
            unix_millis: self.unix_millis(),
        };

        let empty = Entry::default();
        let entry = self.entries.get(&key).unwrap_or(&empty);
        let delta = entry
            .value
            .delta(op, &writer)
            .map_err(|CounterOverflow| ReplicatorError::Invalid(CounterOverflow.to_string()))?;

        let bytes = self
            .codec
            .encode_content(entry.content(key, delta))
            .map_err(ReplicatorError::Invalid)?;
        let size = bytes.len();
        let limit = self.config.max_update_bytes;
        if size > limit {
            return Err(ReplicatorError::TooLarge { size, limit });
        }

        // Merges the delta as the other nodes will decode it.
        let record = (self.codec.decode)(&bytes).map_err(ReplicatorError::Invalid)?;
        let head = self.log.head();
        self.merge(record.0, bytes.clone(), None);

        if self.log.head() == head && consistency != CrdtConsistency::Local {
            // A peer does not acknowledge the records that it sent itself, and it may not have
            // stored them yet. This record makes it acknowledge.
            self.append(bytes, None);
        }

        if self.config.is_durable() && self.log.head() > head {
            self.disk.unwritten_updates += 1;
        }

        self.stats.updates += 1;
        Ok(())
    }

    fn enqueue(&mut self, id: u64, consistency: CrdtConsistency, awaits: Awaits) {
        self.requests.push_back(Request {
            id,
            deadline: self.now + self.config.request_timeout,
            consistency,
            awaits,
        });
    }

    /// Returns whether `awaits` has arrived from as many nodes as `consistency` requires.
    pub(super) fn quorum(
        &self,
        consistency: CrdtConsistency,
        awaits: Awaits,
    ) -> Result<(), ReplicatorError> {
        let is_met_locally = match awaits {
            Awaits::Acks(position) => self.is_stored(position),
            Awaits::Sync(_) => true,
        };

        let mut responded = if is_met_locally { 1 } else { 0 };
        let mut required = 1;
        if consistency != CrdtConsistency::Local {
            let nodes = self.nodes();
            let peers = nodes.iter().filter_map(|node| self.peers.get(*node));
            responded += peers.filter(|peer| awaits.is_met_by(peer)).count();
            required = match consistency {
                CrdtConsistency::All => nodes.len(),
                _ => nodes.len() / 2 + 1,
            };
        }

        if is_met_locally && responded >= required {
            Ok(())
        } else {
            Err(ReplicatorError::Timeout {
                responded,
                required,
            })
        }
    }

    /// Returns whether `request` has its quorum, and that includes a majority of the voters.
    ///
    /// A majority of the nodes is not enough. The sides of a partition can count different nodes,
    /// because a node that starts on one side is unknown on the other.
    fn outcome(&self, request: &Request) -> Result<(), ReplicatorError> {
        self.quorum(request.consistency, request.awaits)?;
        if request.consistency == CrdtConsistency::Local || self.voters.is_empty() {
            return Ok(());
        }

        let has_responded = |voter: &&NodeName| {
            let peer = self.peers.get(*voter);
            *voter == self.replica.node() || peer.is_some_and(|peer| request.awaits.is_met_by(peer))
        };

        let responded = self.voters.iter().filter(has_responded).count();
        let required = self.voters.len() / 2 + 1;
        if responded >= required {
            Ok(())
        } else {
            Err(ReplicatorError::Timeout {
                responded,
                required,
            })
        }
    }

    pub(super) fn finish_requests(&mut self) {
        // Requests of one kind finish in order, so each kind is checked up to its first failure.
        // A kind is a consistency level, combined with whether the request is a read.
        let mut is_blocked = [[false; 2]; 3];
        let mut requests = std::mem::take(&mut self.requests);
        requests.retain(|request| {
            let is_read = matches!(request.awaits, Awaits::Sync(_));
            let is_blocked = &mut is_blocked[request.consistency as usize][usize::from(is_read)];
            *is_blocked = *is_blocked || self.outcome(request).is_err();

            if !*is_blocked {
                self.outputs.push_back(Output::Done(request.id, Ok(())));
            }
            *is_blocked
        });

        self.requests = requests;
    }

    pub(super) fn expire_requests(&mut self) {
        let now = self.now;
        while let Some(request) = self.requests.pop_front_if(|first| first.deadline <= now) {
            let result = self.outcome(&request);
            if result.is_err() {
                self.stats.timeouts += 1;
            }
            self.outputs.push_back(Output::Done(request.id, result));
        }
    }
}
