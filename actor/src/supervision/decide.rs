//! The supervision decision for a single failure.

use std::time::Duration;

use super::history::RestartHistory;
use super::strategy::{OnFailure, Strategy};
use crate::failure::Failure;

/// A supervisor's decision about a failed child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Directive {
    /// Keep the failed child's instance, with its state, and let it handle the next message.
    Resume,
    /// Restart the child, and any siblings in the strategy's [`Scope`](super::Scope).
    Restart {
        /// The backoff delay before the restart.
        delay: Duration,
    },
    /// Terminate the child.
    Stop,
    /// Fail the supervisor itself with the child's failure.
    Escalate,
}

/// Decides how `strategy` handles `failure`, and returns the directive with the updated history.
///
/// `now` is the time since any fixed origin, and `jitter` is a random number from 0 up to 1. The
/// function is pure: the same arguments produce the same result. Pass the returned history to the
/// next call.
#[must_use]
pub fn decide(
    strategy: &Strategy,
    history: RestartHistory,
    failure: &Failure,
    now: Duration,
    jitter: f64,
) -> (Directive, RestartHistory) {
    let health = InstanceHealth::after(failure);
    decide_for(health, strategy, history, failure, now, jitter)
}

/// The state in which a failure has left an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InstanceHealth {
    /// A handler returned an error, so the instance can continue.
    Resumable,
    /// The instance cannot continue, but its `stopped` hook can run.
    Stoppable,
    /// The instance panicked, timed out or did not start, so no hook may run.
    Poisoned,
    /// Like `Poisoned`, for an instance that was to replace a failed one and did not start.
    RestartFailed,
    /// The instance has not failed, but its actor was told to restart.
    ToldToRestart,
}

impl InstanceHealth {
    /// Returns the health of an instance whose handler ended with `failure`.
    pub(crate) fn after(failure: &Failure) -> Self {
        if failure.is_panic() {
            Self::Poisoned
        } else {
            Self::Resumable
        }
    }
}

/// Decides like [`decide`], for an instance that may have failed outside a handler.
pub(crate) fn decide_for(
    health: InstanceHealth,
    strategy: &Strategy,
    history: RestartHistory,
    failure: &Failure,
    now: Duration,
    jitter: f64,
) -> (Directive, RestartHistory) {
    match strategy.action_for(failure) {
        OnFailure::Resume if health == InstanceHealth::Resumable => (Directive::Resume, history),
        OnFailure::Stop => (Directive::Stop, history),
        OnFailure::Escalate => (Directive::Escalate, history),
        OnFailure::Resume | OnFailure::Restart => {
            decide_restart(health, strategy, history, now, jitter)
        }
    }
}

fn decide_restart(
    health: InstanceHealth,
    strategy: &Strategy,
    mut history: RestartHistory,
    now: Duration,
    jitter: f64,
) -> (Directive, RestartHistory) {
    // The child's uptime counts from the end of the backoff, not from the restart decision.
    let restarted_at = |at: Duration| at.saturating_add(history.previous_delay.unwrap_or_default());
    let last_restart = history.restarts.back().copied().map(restarted_at);
    if last_restart.is_some_and(|at| now.saturating_sub(at) >= strategy.reset_backoff_after) {
        history.attempt = 0;
        history.previous_delay = None;
    }

    // After a failed restart, no earlier restart leaves the window. Otherwise a child whose start
    // fails slowly would neither run nor escalate.
    let has_started = health != InstanceHealth::RestartFailed;
    let is_outside_window =
        |at: &Duration| has_started && now.saturating_sub(*at) >= strategy.intensity.window;

    // Without a limit, only the most recent restart needs to be kept.
    let unlimited = strategy.intensity.is_unlimited();
    while let Some(oldest) = history.restarts.front()
        && (unlimited || is_outside_window(oldest))
    {
        history.restarts.pop_front();
    }

    if history.restarts.len() >= strategy.intensity.max_restarts as usize {
        let directive = if strategy.independent {
            Directive::Stop
        } else {
            Directive::Escalate
        };
        return (directive, history);
    }

    let delay = strategy
        .backoff
        .delay(history.attempt, history.previous_delay, jitter);
    history.restarts.push_back(now);
    history.attempt = history.attempt.saturating_add(1);
    history.previous_delay = Some(delay);

    (Directive::Restart { delay }, history)
}

#[cfg(test)]
mod tests {
    use super::*;
    use greenroom_resilience::backoff::{Backoff, Jitter};
    use proptest::prelude::{prop_assert, proptest};

    fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    fn error() -> Failure {
        Failure::message("broken")
    }

    fn panic() -> Failure {
        Failure::from_panic(Box::new("broken"))
    }

    #[test]
    fn unlimited_intensity_always_restarts_and_keeps_one_entry() {
        let strategy = Strategy::one_for_one().intensity(u32::MAX, seconds(3_600));
        let mut history = RestartHistory::default();
        for _ in 0..10_000 {
            let (directive, next) = decide(&strategy, history, &error(), seconds(1), 0.5);
            assert!(matches!(directive, Directive::Restart { .. }));
            history = next;
        }

        assert_eq!(history.restart_count(), 1);
    }

    #[test]
    fn exceeding_intensity_escalates() {
        let strategy = Strategy::one_for_one().intensity(2, seconds(10));
        let mut history = RestartHistory::default();
        for at in [0, 1] {
            let (directive, next) = decide(&strategy, history.clone(), &error(), seconds(at), 0.5);
            assert!(
                matches!(directive, Directive::Restart { .. }),
                "{directive:?}"
            );

            history = next;
        }

        let (directive, _) = decide(&strategy, history.clone(), &error(), seconds(9), 0.5);
        assert_eq!(directive, Directive::Escalate);

        let (directive, _) = decide(&strategy, history.clone(), &error(), seconds(10), 0.5);
        assert!(
            matches!(directive, Directive::Restart { .. }),
            "the first restart should have left the window"
        );
    }

    #[test]
    fn exceeding_intensity_stops_an_independent_child() {
        let strategy = Strategy::independent().intensity(0, seconds(10));
        let (directive, _) = decide(
            &strategy,
            RestartHistory::default(),
            &error(),
            seconds(0),
            0.5,
        );
        assert_eq!(directive, Directive::Stop);
    }

    #[test]
    fn backoff_grows_and_resets_after_a_healthy_period() {
        let backoff = Backoff::exponential(seconds(1)..=seconds(60)).jitter(Jitter::None);
        let strategy = Strategy::one_for_one()
            .intensity(10, seconds(1_000))
            .reset_backoff_after(seconds(100))
            .backoff(backoff);

        let mut history = RestartHistory::default();
        let mut delays = Vec::new();
        for at in [0, 1, 3, 107] {
            let (directive, next) = decide(&strategy, history.clone(), &error(), seconds(at), 0.5);
            let Directive::Restart { delay } = directive else {
                panic!("{directive:?}")
            };

            delays.push(delay.as_secs());
            history = next;
        }

        assert_eq!(delays, [1, 2, 4, 1]);
    }

    #[test]
    fn panic_is_never_resumed() {
        let strategy = Strategy::one_for_one().on_failure(|_| OnFailure::Resume);
        let history = RestartHistory::default();
        let directive_for =
            |failure| decide(&strategy, history.clone(), &failure, seconds(0), 0.5).0;
        assert_eq!(directive_for(error()), Directive::Resume);
        assert!(matches!(directive_for(panic()), Directive::Restart { .. }));
    }

    #[test]
    fn panicking_decider_falls_back_to_restart() {
        let strategy = Strategy::one_for_one().on_failure(|_| panic!("decider failed"));
        let (directive, _) = decide(
            &strategy,
            RestartHistory::default(),
            &error(),
            seconds(0),
            0.5,
        );
        assert!(matches!(directive, Directive::Restart { .. }));
    }

    proptest! {
        #[test]
        fn restarts_per_window_never_exceed_the_limit(
            max in 0..6u32,
            window in 1..50u64,
            steps in proptest::collection::vec(0..20u64, 1..100),
        ) {
            let strategy = Strategy::one_for_one().intensity(max, seconds(window));
            let mut history = RestartHistory::default();
            let mut now = 0;
            let mut granted = Vec::new();
            for step in steps {
                now += step;
                let (directive, next) = decide(&strategy, history, &error(), seconds(now), 0.5);
                if matches!(directive, Directive::Restart { .. }) {
                    granted.push(now);
                }
                history = next;
                let in_window = granted.iter().filter(|at| now - **at < window).count();
                prop_assert!(in_window <= max as usize);
                prop_assert!(history.restart_count() <= max as usize);
            }
        }
    }
}
