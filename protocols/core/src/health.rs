//! [`Health`]: whether a node can do its work, and [`HealthTracker`], which derives it from checks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The most times that the recovery duration of a node that keeps failing is doubled.
const MAX_DOUBLINGS: u32 = 6;

/// Whether a node can do its work. Raft, the other elections and the shard coordinator compare it
/// between nodes, so a problem that all of them have moves nothing. The variants are ordered from
/// the worst to the best.
///
/// ```
/// use greenroom_protocols_core::Health;
///
/// assert!(Health::Impaired.yields_to(Health::Healthy));
/// assert!(!Health::Impaired.yields_to(Health::Suspect));
/// ```
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Health {
    /// The node is stopping, drained or isolated. It gives its work to any node that is not.
    Withdrawn,
    /// The node has a lasting problem. It gives its work to healthy nodes.
    Impaired,
    /// The node has just begun to have a problem, or has just recovered from one. It keeps the work
    /// that it has, and takes none from an impaired node.
    Suspect,
    /// The node has no known problem.
    #[default]
    Healthy,
}

impl Health {
    /// Returns whether a node with this health gives its work to a node with the `other`.
    #[must_use]
    pub fn yields_to(self, other: Self) -> bool {
        match self {
            Self::Withdrawn => other != Self::Withdrawn,
            Self::Impaired => other == Self::Healthy,
            Self::Suspect | Self::Healthy => false,
        }
    }
}

/// Derives the [`Health`] of a node from the results of periodic checks.
///
/// The time of failed checks fills a leaky bucket, which passed ones drain at half that rate, so
/// an intermittent problem counts too. The recovery duration doubles with each relapse, as in the
/// route flap damping of BGP (RFC 2439), until the relapses are [forgotten](Self::forget_relapses).
///
/// ```
/// use std::time::Duration;
/// use greenroom_protocols_core::{Health, HealthTracker};
///
/// let second = Duration::from_secs(1);
/// let mut tracker = HealthTracker::new(2 * second, 5 * second);
/// assert_eq!(tracker.record(second, false), Health::Suspect);
/// assert_eq!(tracker.record(second, false), Health::Impaired);
/// assert_eq!(tracker.record(second, true), Health::Suspect);
/// assert_eq!(tracker.record(4 * second, true), Health::Healthy);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthTracker {
    failure_duration: Duration,
    recovery_duration: Duration,
    /// The level of the bucket, up to `failure_duration`.
    failed_for: Duration,
    /// The time since the last failed check.
    passed_for: Duration,
    /// Whether the node has been impaired since it was last healthy.
    is_recovering: bool,
    /// The number of recent impairments.
    impairments: u32,
}

impl HealthTracker {
    /// Creates the tracker of a healthy node. The node is impaired once checks have failed for
    /// `failure_duration`, and healthy again once all have passed for `recovery_duration`.
    #[must_use]
    pub const fn new(failure_duration: Duration, recovery_duration: Duration) -> Self {
        Self {
            failure_duration,
            recovery_duration,
            failed_for: Duration::ZERO,
            passed_for: Duration::ZERO,
            is_recovering: false,
            impairments: 0,
        }
    }

    /// Treats the latest impairment as the first, which undoes the doubling of the recovery
    /// duration.
    ///
    /// Call it while no node is healthy. The longer wait keeps work on nodes that are more
    /// reliable. Without any, it would only leave an impaired node with none to yield to.
    pub fn forget_relapses(&mut self) {
        self.impairments = self.impairments.min(1);
    }

    /// Records whether the checks that cover the last `elapsed` have passed, and returns the
    /// health. It is never [`Withdrawn`](Health::Withdrawn).
    pub fn record(&mut self, elapsed: Duration, has_passed: bool) -> Health {
        if !has_passed {
            self.passed_for = Duration::ZERO;
            self.failed_for = self
                .failed_for
                .saturating_add(elapsed)
                .min(self.failure_duration);

            if self.failed_for < self.failure_duration {
                return Health::Suspect;
            }

            if !self.is_recovering {
                self.is_recovering = true;
                self.impairments += 1;
            }
            return Health::Impaired;
        }

        self.passed_for = self.passed_for.saturating_add(elapsed);
        self.failed_for = self.failed_for.saturating_sub(elapsed / 2);

        let doubled = |times: u32| {
            self.recovery_duration
                .saturating_mul(1 << times.min(MAX_DOUBLINGS))
        };
        if self.passed_for >= doubled(self.impairments.saturating_sub(1)) {
            self.is_recovering = false;
        }

        // After the checks have passed for this long, the next impairment is not a relapse.
        if self.passed_for >= doubled(self.impairments).saturating_mul(4) {
            self.impairments = 0;
        }

        if self.is_recovering || !self.failed_for.is_zero() {
            Health::Suspect
        } else {
            Health::Healthy
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::ms;

    /// Records one check per second, and returns the first letter of each health. A check fails at
    /// `x`. At `f`, it passes after the relapses are forgotten.
    fn track(checks: &str) -> String {
        let mut tracker = HealthTracker::new(ms(2_000), ms(5_000));
        let letter = |check| {
            if check == 'f' {
                tracker.forget_relapses();
            }

            match tracker.record(ms(1_000), check != 'x') {
                Health::Healthy => 'H',
                Health::Suspect => 's',
                _ => 'I',
            }
        };
        checks.chars().map(letter).collect()
    }

    #[test]
    fn health_follows_the_checks_with_hysteresis() {
        for (checks, expected) in [
            // A single failure moves nothing.
            (".x...", "HssHH"),
            ("xxx......", "sIIssssHH"),
            // An intermittent problem adds up.
            ("x.x.x.x", "ssssIsI"),
            // A failure during the recovery starts it again.
            ("xx....x.....", "sIsssssssssH"),
            // A relapse doubles the wait.
            ("xx.....xx..........", "sIssssHsIsssssssssH"),
            // Forgetting it leaves the usual wait, or ends one that has lasted longer.
            ("xx.....xxf....", "sIssssHsIssssH"),
            ("xx.....xx......f", "sIssssHsIssssssH"),
        ] {
            assert_eq!(track(checks), expected, "{checks}");
        }
    }

    #[test]
    fn wait_is_bounded_and_a_long_healthy_time_resets_it() {
        let wait = |health: String| health.rsplit('I').next().unwrap().find('H').unwrap() + 1;
        let relapses = (0..10).map(|n| format!("xx{}", ".".repeat(5 << n.min(6))));
        let relapses: String = relapses.collect();
        assert_eq!(wait(track(&relapses)), 320);

        let healthy = ".".repeat(1_000);
        assert_eq!(wait(track(&format!("{relapses}{healthy}xx......"))), 5);
    }
}
