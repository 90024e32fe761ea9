//! [`ReplicaInfo`]: the state and statistics of a Raft replica, for monitoring.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use greenroom_protocols_core::raft::Raft;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::replicated_log::replica::repair::Repair;

/// The state and statistics of a replica of the built-in Raft. Counts start when the replica
/// starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReplicaInfo {
    /// The current term.
    pub term: u64,
    /// Whether this replica considers itself the leader.
    pub is_leader: bool,
    /// The index of the last entry that this replica knows to be committed.
    pub commit_index: u64,
    /// The index of the last entry that this replica has applied to its state machine.
    pub applied_index: u64,
    /// On the leader, the number of entries that each other member has not acknowledged, by node
    /// name. Empty on a follower.
    pub follower_lag: BTreeMap<String, u64>,
    /// Whether this is a leader that slows proposals down, so that a follower can catch up.
    pub is_throttling: bool,
    /// The number of terms in which this replica has been the leader or learned of one.
    pub elections: u64,
    /// Whether a file of this replica is damaged.
    ///
    /// See `docs/cluster/logs.md#damaged-files`.
    pub is_damaged: bool,
    /// The number of times that this replica has replaced a damaged state.
    pub repairs: u64,
    /// The bytes of its files that this replica has verified, counted at the end of each pass.
    pub verified_bytes: u64,
    /// A histogram of the time from submitting a journal write until it is durable. The keys are
    /// exclusive upper bounds in microseconds, which are powers of two.
    pub fsync_latency: BTreeMap<u64, LatencyBucket>,
}

/// One bucket of [`ReplicaInfo::fsync_latency`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LatencyBucket {
    /// The number of writes.
    pub count: u64,
    /// Their total latency, in microseconds.
    pub total_micros: u64,
}

/// Collects the statistics of a replica outside of its state machine, which reads no clock.
#[derive(Default)]
pub(crate) struct ReplicaStats {
    elections: u64,
    /// The latest term that is known to have had a leader.
    leader_term: u64,
    /// The sequence number and submission time of each write that is not yet durable.
    pending_writes: VecDeque<(u64, Instant)>,
    fsync_latency: BTreeMap<u64, LatencyBucket>,
}

impl ReplicaStats {
    pub(crate) fn write_submitted(&mut self, seq: u64) {
        self.pending_writes.push_back((seq, Instant::now()));
    }

    /// Records the election and the writes that have completed since the previous call.
    pub(crate) fn observe(&mut self, raft: &Raft<Bytes>) {
        if raft.leader().is_some() && raft.term() > self.leader_term {
            self.leader_term = raft.term();
            self.elections += 1;
        }

        let is_durable = |(seq, _): &mut (u64, Instant)| *seq <= raft.persisted_seq();
        while let Some((_, submitted_at)) = self.pending_writes.pop_front_if(is_durable) {
            self.record_fsync(submitted_at.elapsed());
        }
    }

    fn record_fsync(&mut self, latency: Duration) {
        let micros = u64::from(u32::try_from(latency.as_micros()).unwrap_or(u32::MAX));
        let bound = (micros + 1).next_power_of_two();
        let bucket = self.fsync_latency.entry(bound).or_default();
        bucket.count += 1;
        bucket.total_micros += micros;
    }

    pub(crate) fn info(
        &self,
        raft: &Raft<Bytes>,
        applied_index: u64,
        repair: &Repair,
    ) -> ReplicaInfo {
        let last_index = raft.last_entry_id().index;
        let follower_lag = raft
            .match_indices()
            .map(|(id, index)| (id.node.to_string(), last_index.saturating_sub(index)));

        ReplicaInfo {
            term: raft.term(),
            is_leader: raft.is_leader(),
            commit_index: raft.commit_index(),
            applied_index,
            follower_lag: follower_lag.collect(),
            is_throttling: raft.is_throttling(),
            elections: self.elections,
            is_damaged: repair.is_damaged(),
            repairs: repair.repairs,
            verified_bytes: repair.verified_bytes,
            fsync_latency: self.fsync_latency.clone(),
        }
    }
}
