//! [`GlobalRateLimitConfig`]: a cluster-wide limit, and its behavior under partition.

use std::time::Duration;

use super::RENEW_INTERVAL;
use crate::config_error::ConfigError;

/// The number of renewals whose permits must fit in the burst. Half of the burst is reserved for
/// idle nodes, and the rest must hold both the current batches and the next ones.
const MIN_BURST_RENEWALS: u128 = 5;

/// The configuration of a cluster-wide rate limit. Use the same one on all nodes. While they
/// differ, the rate of the cluster is the mean of their rates.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct GlobalRateLimitConfig {
    pub(super) permits: u32,
    pub(super) period: Duration,
    pub(super) burst: u32,
    pub(super) max_cost: u32,
    pub(super) min_nodes: u32,
    pub(super) reclaim_after: Duration,
}

impl GlobalRateLimitConfig {
    /// Creates a limit of `permits` per second for all nodes together.
    pub const fn per_second(permits: u32) -> Self {
        Self::per(permits, Duration::from_secs(1))
    }

    /// Creates a limit of `permits` per `period` for all nodes together.
    pub const fn per(permits: u32, period: Duration) -> Self {
        Self {
            permits,
            period,
            burst: permits,
            max_cost: 1,
            min_nodes: 1,
            reclaim_after: Duration::from_secs(60),
        }
    }

    /// Sets the number of unused permits that the cluster saves up. It must be at least the permits
    /// of 500 ms. Default: the permits of one period, as for a local token bucket.
    pub const fn burst(mut self, burst: u32) -> Self {
        self.burst = burst;
        self
    }

    /// Sets the highest cost of one call, in permits. Each node keeps this many permits in addition
    /// to the burst, so that nodes cannot block each other with partial amounts. Default: 1.
    pub const fn max_cost(mut self, max_cost: u32) -> Self {
        self.max_cost = max_cost;
        self
    }

    /// Sets the smallest number of nodes among which the limit is divided, however few a node knows
    /// of. If it is at least the number of running nodes, no partition or restart raises the rate
    /// above the limit, but the share of each missing node is unused. Default: 1, so that a cluster
    /// of any size can use the whole limit.
    pub const fn min_nodes(mut self, min_nodes: u32) -> Self {
        self.min_nodes = min_nodes;
        self
    }

    /// Sets how long the share of an unreachable node stays reserved for it. After that, the nodes
    /// that reach the cluster's leader divide it among themselves. The others admit nothing, unless
    /// [`min_nodes`](Self::min_nodes) keeps their shares for them.
    ///
    /// A value below 1 s acts as 1 s, and `Duration::MAX` reserves the share until the node
    /// returns. Default: 60 s, which outlasts a restart or a brief partition.
    pub const fn reclaim_after(mut self, reclaim_after: Duration) -> Self {
        self.reclaim_after = reclaim_after;
        self
    }

    /// Checks that this configuration is valid.
    ///
    /// # Errors
    ///
    /// Returns an error if a setting other than `reclaim_after` is zero, or the burst is too small.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let refuse = |key, reason: &str| Err(ConfigError::new("global rate limit", key, reason));
        let settings = [
            ("permits", self.permits == 0),
            ("period", self.period.is_zero()),
            ("max_cost", self.max_cost == 0),
            ("min_nodes", self.min_nodes == 0),
        ];

        if let Some((name, _)) = settings.into_iter().find(|(_, is_zero)| *is_zero) {
            return refuse(name, "must be greater than zero");
        }

        let leased_nanos =
            u128::from(self.permits) * RENEW_INTERVAL.as_nanos() * MIN_BURST_RENEWALS;
        let leased = leased_nanos.div_ceil(self.period.as_nanos());
        let burst = self.burst;
        let minimum = leased.max(self.max_cost.into());
        if u128::from(burst) < minimum {
            let reason = format!(
                "{burst} does not cover `max_cost` and the permits of 500 ms; raise it to at least \
                 {minimum}"
            );
            return refuse("burst", &reason);
        }

        Ok(())
    }
}
