//! [`DiskMonitor`]: finds that the leader's disk is much slower than those of its followers.
//!
//! # Design
//!
//! The leader times one entry after the other, until it is committed and until it is in its own
//! journal. The comparison needs no threshold for a kind of disk, and finds nothing if all disks
//! are slow. With equal disks, the leader takes at most twice as long as the commit, because the
//! entry can wait for one earlier write.

use std::time::Duration;

use super::config::RaftConfig;

/// How many times longer than the commit the leader's own write must take.
const SLOWDOWN: u32 = 4;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct DiskMonitor {
    sample: Option<Sample>,
    /// The total time of the consecutive slow samples before it.
    slow_for: Duration,
}

/// An entry that is not in the leader's journal yet.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Sample {
    index: u64,
    started_at: Duration,
    commit_time: Option<Duration>,
}

/// The progress of the leader's log.
#[derive(Clone, Copy)]
pub(super) struct LogIndexes {
    pub(super) persisted: u64,
    pub(super) committed: u64,
    pub(super) last: u64,
}

impl DiskMonitor {
    /// Takes the leader's indexes, and returns whether its writes have been slow for a whole
    /// election timeout. A write that is shorter than a heartbeat interval is never slow.
    pub(super) fn is_slow(
        &mut self,
        now: Duration,
        indexes: LogIndexes,
        config: &RaftConfig,
    ) -> bool {
        let LogIndexes {
            persisted,
            committed,
            last,
        } = indexes;

        let mut pending = Duration::ZERO;
        if let Some(sample) = &mut self.sample {
            let elapsed = now.saturating_sub(sample.started_at);
            if committed >= sample.index {
                sample.commit_time.get_or_insert(elapsed);
            }

            let is_slow = sample.commit_time.is_some_and(|commit_time| {
                let limit = commit_time.saturating_mul(SLOWDOWN);
                elapsed > limit.max(config.heartbeat_interval)
            });

            if persisted >= sample.index {
                self.slow_for = if is_slow {
                    self.slow_for.saturating_add(elapsed)
                } else {
                    Duration::ZERO
                };
                self.sample = None;
            } else if is_slow {
                pending = elapsed;
            }
        }

        // An entry that is committed already would seem to have taken no time.
        if self.sample.is_none() && last > persisted.max(committed) {
            self.sample = Some(Sample {
                index: last,
                started_at: now,
                commit_time: None,
            });
        }

        self.slow_for.saturating_add(pending) >= config.election_timeout_max
    }
}
