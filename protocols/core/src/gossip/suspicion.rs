//! [`Suspicion`]: how long a member has to contradict.

use std::time::Duration;

use greenroom_machine::NodeName;

use super::config::GossipConfig;

/// A member that did not answer, and those who found so by themselves.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Suspicion {
    started_at: Duration,
    accusers: Vec<NodeName>,
    /// Whether it is down to somebody already.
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

    /// Others suspect it too. False if that was known, or there were enough of them.
    pub(super) fn confirm(&mut self, accusers: &[NodeName], config: &GossipConfig) -> bool {
        let previous_len = self.accusers.len();
        for accuser in accusers {
            if self.accusers.len() <= config.indirect_checks && !self.accusers.contains(accuser) {
                self.accusers.push(accuser.clone());
            }
        }
        self.accusers.len() > previous_len
    }

    /// It is down to somebody already. False if that was known.
    pub(super) const fn mark_declared_down(&mut self) -> bool {
        !std::mem::replace(&mut self.is_declared_down, true)
    }

    pub(super) fn accusers(&self) -> &[NodeName] {
        &self.accusers
    }

    /// Until when it can contradict, among so many nodes: the longer, the fewer suspect it. From
    /// the paper on Lifeguard, section IV.B.
    pub(super) fn deadline(&self, member_count: usize, config: &GossipConfig) -> Duration {
        let scale = (member_count.max(10) as f64).log10();
        let min_timeout =
            config.probe_interval.as_secs_f64() * f64::from(config.suspicion_mult) * scale;
        let max_timeout = min_timeout * f64::from(config.suspicion_max_timeout_mult);
        let confirmations = self.accusers.len().saturating_sub(1) as f64;
        // Neither the suspect nor the first accuser can confirm it.
        let expected = config.indirect_checks.min(member_count.saturating_sub(2));
        let fraction = match expected {
            _ if self.is_declared_down => 1.0,
            0 => 1.0,
            _ => ((confirmations + 1.0).ln() / (expected as f64 + 1.0).ln()).min(1.0),
        };
        let timeout =
            Duration::try_from_secs_f64(max_timeout - (max_timeout - min_timeout) * fraction);
        self.started_at
            .saturating_add(timeout.unwrap_or(Duration::MAX))
    }
}
