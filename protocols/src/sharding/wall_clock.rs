//! Compares the wall clocks of the nodes, through their lease renewals.
//!
//! # Design
//!
//! The coordinator continues the wall time of each node with its own monotonic clock. Each grant
//! has the median time, if most nodes agree on it. A node continues that in the same way, so it
//! notices a step of its wall clock at the first reading, before a timer can fire.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// How long the coordinator reuses the median, which takes a sort of all nodes.
const MEDIAN_LIFETIME: Duration = Duration::from_millis(50);

/// Returns the milliseconds since the Unix epoch.
pub(super) fn to_millis(time: SystemTime) -> i64 {
    match time.duration_since(UNIX_EPOCH) {
        Ok(since) => millis(since),
        Err(before) => -millis(before.duration()),
    }
}

fn millis(duration: Duration) -> i64 {
    duration.as_millis().try_into().unwrap_or(i64::MAX)
}

/// What a coordinator has heard from the nodes.
#[derive(Debug)]
pub(super) struct Reports {
    started_at: Instant,
    nodes: BTreeMap<String, Report>,
    median: Option<Median>,
}

/// The last renewal of a node.
#[derive(Debug)]
struct Report {
    received_at: Instant,
    /// The wall time that the node's clock implies for [`Reports::started_at`].
    origin: i64,
}

#[derive(Debug, Clone, Copy)]
struct Median {
    computed_at: Instant,
    /// The median of the origins, or `None` if most nodes do not agree on it.
    origin: Option<i64>,
}

impl Reports {
    pub(super) fn new() -> Self {
        Self {
            started_at: Instant::now(),
            nodes: BTreeMap::new(),
            median: None,
        }
    }

    pub(super) fn record(&mut self, node: &str, wall_time: i64) {
        let origin = wall_time.saturating_sub(millis(self.started_at.elapsed()));
        let report = Report {
            received_at: Instant::now(),
            origin,
        };
        let is_new = self.nodes.insert(node.to_owned(), report).is_none();

        // The first grant of a node may already give it shards with timers, so a failed search for
        // the median is repeated at once.
        if is_new && self.median.is_some_and(|median| median.origin.is_none()) {
            self.median = None;
        }
    }

    /// Returns for how long the coordinator has had no renewal from `node`.
    pub(super) fn silence(&self, node: &str) -> Duration {
        let report = self.nodes.get(node);
        report
            .map_or(self.started_at, |report| report.received_at)
            .elapsed()
    }

    /// Returns the median time, as of the last [`update`](Self::update).
    pub(super) fn time(&self) -> Option<i64> {
        let elapsed = millis(self.started_at.elapsed());
        Some(self.median?.origin?.saturating_add(elapsed))
    }

    /// Finds the median, if most of `node_count` nodes are within `limit` of it. Forgets the nodes
    /// that have been silent for a `lease`. Returns `false` if the last result is still recent.
    pub(super) fn update(
        &mut self,
        node_count: impl FnOnce() -> usize,
        limit: Duration,
        lease: Duration,
    ) -> bool {
        let is_recent = self
            .median
            .is_some_and(|median| median.computed_at.elapsed() < MEDIAN_LIFETIME);
        if is_recent {
            return false;
        }

        self.nodes
            .retain(|_, report| report.received_at.elapsed() < lease);
        let mut origins: Vec<_> = self.nodes.values().map(|report| report.origin).collect();
        origins.sort_unstable();

        let origin = origins.get(origins.len() / 2).copied().filter(|median| {
            let agrees = |origin: &&i64| u128::from(origin.abs_diff(*median)) <= limit.as_millis();
            origins.iter().filter(agrees).count() * 2 > node_count().max(origins.len())
        });
        self.median = Some(Median {
            computed_at: Instant::now(),
            origin,
        });

        true
    }

    /// Returns the difference between the earliest and the latest clock.
    pub(super) fn spread(&self) -> Duration {
        let origins = || self.nodes.values().map(|report| report.origin);
        let bounds = origins().min().zip(origins().max());
        Duration::from_millis(bounds.map_or(0, |(min, max)| min.abs_diff(max)))
    }
}

/// The time of most nodes, as a grant has reported it.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClusterTime {
    pub(super) millis: i64,
    pub(super) received_at: Instant,
    /// The time since the renewal was sent. The grant can be that old.
    pub(super) uncertainty: Duration,
}

impl ClusterTime {
    /// Returns the milliseconds by which `local` is certainly ahead, or behind if negative.
    pub(super) fn offset(&self, local: SystemTime) -> i64 {
        let earliest = self
            .millis
            .saturating_add(millis(self.received_at.elapsed()));
        let offset = to_millis(local).saturating_sub(earliest);

        // The true time can be up to `uncertainty` later than `earliest`, which explains that much
        // of a positive offset.
        offset - offset.clamp(0, millis(self.uncertainty))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn median_needs_a_majority_of_all_nodes() {
        for (offsets, node_count, expected) in [
            (&[0, 9_000, 10][..], 3, Some(10)),
            (&[0, -9_000, -9_010], 3, Some(-9_000)),
            (&[0, 9_000], 2, None),
            (&[0], 3, None),
            (&[i64::MIN, 0, i64::MAX], 3, None),
        ] {
            let mut reports = Reports::new();
            let second = Duration::from_secs(1);
            for (node, offset) in offsets.iter().enumerate() {
                reports.record(&node.to_string(), *offset);
                reports.update(|| node_count, second, 60 * second);
            }
            assert_eq!(reports.time(), expected);
        }
    }
}
