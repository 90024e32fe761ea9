//! Lifeguard's dynamic suspicion timeout.

use std::time::Duration;

use greenroom_machine::NodeName;

use super::config::GossipConfig;

/// A suspicion of a member, with the nodes whose own probes of it failed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Suspicion {
    started_at: Duration,
    accusers: Vec<NodeName>,
    /// Whether another node has already declared the member down.
    is_declared_down: bool,
}

impl Suspicion {
    pub(super) const fn new(started_at: Duration) -> Self {
        Self {
            started_at,
            accusers: Vec::new(),
            is_declared_down: false,
        }
    }

    /// Records `accusers`, the nodes whose own probes of the suspected member failed. Returns
    /// `false` if none is new or the suspicion already has enough confirmations.
    pub(super) fn confirm(&mut self, accusers: &[NodeName], config: &GossipConfig) -> bool {
        let previous_len = self.accusers.len();
        for accuser in accusers {
            if self.accusers.len() <= config.indirect_checks && !self.accusers.contains(accuser) {
                self.accusers.push(accuser.clone());
            }
        }

        self.accusers.len() > previous_len
    }

    /// Records that another node declared the member down. Returns `false` if already recorded.
    pub(super) const fn mark_declared_down(&mut self) -> bool {
        !std::mem::replace(&mut self.is_declared_down, true)
    }

    pub(super) fn accusers(&self) -> &[NodeName] {
        &self.accusers
    }

    /// Returns the time until which the member can refute, in a cluster of `member_count` members.
    /// The timeout shrinks with each confirmation (Lifeguard paper, section IV.B).
    pub(super) fn deadline(&self, member_count: usize, config: &GossipConfig) -> Duration {
        let scale = (member_count.max(10) as f64).log10();
        let min_timeout =
            config.probe_interval.as_secs_f64() * f64::from(config.suspicion_mult) * scale;
        let max_timeout = min_timeout * f64::from(config.suspicion_max_timeout_mult);
        let confirmations = self.accusers.len().saturating_sub(1) as f64;

        // The suspect and the first accuser cannot provide confirmations.
        let expected = config.indirect_checks.min(member_count.saturating_sub(2));
        let fraction = if self.is_declared_down || expected == 0 {
            1.0
        } else {
            ((confirmations + 1.0).ln() / (expected as f64 + 1.0).ln()).min(1.0)
        };

        let timeout =
            Duration::try_from_secs_f64(max_timeout - (max_timeout - min_timeout) * fraction);
        self.started_at
            .saturating_add(timeout.unwrap_or(Duration::MAX))
    }
}
