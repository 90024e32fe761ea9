//! Supervision strategies and child restart types.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use greenroom_resilience::backoff::{Backoff, Jitter};
use greenroom_resilience::logging;

use crate::failure::Failure;

/// The set of children that are restarted when one of them fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Scope {
    /// Only the failed child. Use this for children that do not depend on each other.
    #[default]
    OneForOne,
    /// All children. Use this for children that all depend on each other.
    OneForAll,
    /// The failed child and those started after it. Use this when each child depends on the earlier
    /// ones.
    RestForOne,
}

/// The conditions under which a supervisor restarts a child.
///
/// `stop()` or `kill()`, through a reference or by the parent, terminates a child of any restart
/// type. A child that is stopping is restarted only to finish its work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[doc(alias = "ChildSpec")]
pub enum RestartType {
    /// The child is restarted when it fails or stops itself.
    Permanent,
    /// The child is restarted only when it fails. This is the default, because an actor that stops
    /// itself does so deliberately.
    #[default]
    Transient,
    /// The child is never restarted.
    Temporary,
}

/// The action that a supervisor takes for a failure. See [`Strategy::on_failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum OnFailure {
    /// Continue with the same instance. After a panic the instance's state cannot be trusted, so
    /// the child is restarted instead.
    Resume,
    /// Start a new instance, with the same reference and mailbox.
    #[default]
    Restart,
    /// Terminate the child. A [`Pool`](crate::Pool) loses that worker, and routes its keys to the
    /// remaining ones.
    Stop,
    /// Fail the supervisor itself with the child's failure.
    ///
    /// If the supervisor is running a hook, that hook is canceled after the supervisor's stop grace
    /// period. If the hook is `started`, the supervisor's start has failed.
    Escalate,
}

type Decider = Arc<dyn Fn(&Failure) -> OnFailure + Send + Sync>;

/// The policy by which an actor supervises its children: the restart scope, restart intensity,
/// backoff, and the action for each failure.
///
/// ```
/// use std::time::Duration;
/// use greenroom::supervision::{OnFailure, Strategy};
///
/// let strategy = Strategy::rest_for_one()
///     .intensity(3, Duration::from_secs(60))
///     .on_failure(|failure| {
///         if failure.downcast_ref::<std::fmt::Error>().is_some() {
///             OnFailure::Resume
///         } else {
///             OnFailure::Restart
///         }
///     });
/// # let _ = strategy;
/// ```
#[derive(Clone)]
#[doc(alias = "SupervisorStrategy", alias = "Supervisor")]
pub struct Strategy {
    pub(super) scope: Scope,
    pub(super) intensity: Intensity,
    pub(super) reset_backoff_after: Duration,
    pub(super) backoff: Backoff,
    pub(super) independent: bool,
    /// Whether a stopping supervisor stops all children at once, instead of in reverse start order.
    pub(crate) stops_concurrently: bool,
    /// Whether the children restart with their supervisor and keep their mailboxes, instead of
    /// terminating.
    pub(crate) keeps_children: bool,
    decider: Option<Decider>,
}

/// The restart settings of one child, which take precedence over its supervisor's.
#[derive(Debug, Clone, Default)]
pub(crate) struct RestartSettings {
    pub(crate) intensity: Option<Intensity>,
    pub(crate) backoff: Option<Backoff>,
}

/// The number of restarts that are allowed within a sliding window of time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Intensity {
    pub(crate) max_restarts: u32,
    pub(crate) window: Duration,
}

impl Intensity {
    const DEFAULT: Self = Self {
        max_restarts: 5,
        window: Duration::from_secs(30),
    };

    pub(super) fn is_unlimited(self) -> bool {
        self.max_restarts == u32::MAX
    }
}

impl Strategy {
    fn new(scope: Scope) -> Self {
        Self {
            scope,
            intensity: Intensity::DEFAULT,
            reset_backoff_after: Duration::from_secs(30),
            backoff: Backoff::exponential(Duration::from_millis(20)..=Duration::from_secs(5))
                .jitter(Jitter::Equal),
            independent: false,
            stops_concurrently: false,
            keeps_children: false,
            decider: None,
        }
    }

    /// Creates a strategy that restarts only the failed child. The restart intensity is tracked per
    /// child.
    #[must_use]
    pub fn one_for_one() -> Self {
        Self::new(Scope::OneForOne)
    }

    /// Creates a variant of [`one_for_one`](Self::one_for_one) for many unrelated children.
    ///
    /// A child that exceeds the restart intensity is terminated instead of escalating, and the
    /// others keep running. When the supervisor stops, it stops all children concurrently instead
    /// of one at a time.
    #[must_use]
    pub fn independent() -> Self {
        Self {
            independent: true,
            stops_concurrently: true,
            ..Self::one_for_one()
        }
    }

    /// Creates the default strategy for top-level actors and for the workers of a pool. It restarts
    /// a failed child for as long as it takes, and never escalates.
    pub(crate) fn unlimited() -> Self {
        // Without a limit, occasional failures would otherwise raise the backoff to its maximum,
        // and the child would spend much of its time waiting.
        Self::one_for_one()
            .intensity(u32::MAX, Duration::MAX)
            .reset_backoff_after(Duration::from_secs(1))
            .stop_at_limit()
    }

    /// Creates a strategy that restarts all children when one fails. The restart intensity is
    /// shared by all children.
    ///
    /// The children stop in reverse start order, and each may finish its current message within its
    /// stop grace period. They then start one at a time in their original order, so a `started`
    /// hook that hangs blocks the later children.
    ///
    /// A handler that is waiting for an actor that is down for the same restart could never finish,
    /// so it is canceled immediately.
    ///
    /// A failure during such a group restart is handled at once. The children that the strategy
    /// names for it join those that have yet to restart, and all of them stop and start in order. A
    /// `started` hook that is waiting for the failed child is canceled, and runs again on a new
    /// instance. If that hook belonged to a first start, `spawn` waits for the new instance.
    ///
    /// If a child fails while a group restart is about to stop it, the failure is only logged. It
    /// does not reach [`on_failure`](Self::on_failure) or count toward the restart intensity.
    #[must_use]
    pub fn one_for_all() -> Self {
        Self::new(Scope::OneForAll)
    }

    /// Creates a strategy that restarts the failed child and those started after it. The restart
    /// intensity is shared by all children. Children stop and start in the same order as with
    /// [`one_for_all`](Self::one_for_all).
    #[must_use]
    pub fn rest_for_one() -> Self {
        Self::new(Scope::RestForOne)
    }

    /// Sets the restart intensity: at most `max_restarts` restarts are allowed within `window`, and
    /// the next failure escalates. A one-for-one strategy counts restarts per child. `u32::MAX`
    /// disables the limit. Restarts that fail in a row all count, even if they span more than
    /// `window`.
    ///
    /// Default: 5 restarts in 30 s. With the default backoff, a child that always fails immediately
    /// reaches this limit within a second, while one that fails occasionally never does.
    #[must_use]
    pub fn intensity(mut self, max_restarts: u32, window: Duration) -> Self {
        self.intensity = Intensity {
            max_restarts,
            window,
        };
        self
    }

    /// Sets the backoff between consecutive restarts.
    ///
    /// Default: exponential from 20 ms to 5 s with equal jitter (half fixed, half random), so that
    /// children that failed on a shared dependency do not all retry it at the same time.
    ///
    /// ```
    /// use std::time::Duration;
    /// use greenroom::supervision::{Backoff, Jitter, Strategy};
    ///
    /// let delay_range = Duration::from_secs(1)..=Duration::from_secs(60);
    /// let backoff = Backoff::exponential(delay_range).jitter(Jitter::Full);
    /// let strategy = Strategy::one_for_one().backoff(backoff);
    /// # let _ = strategy;
    /// ```
    #[must_use]
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Sets how long a child must run without failing before its backoff is reset. Default: 30 s,
    /// the same as the default intensity window.
    #[must_use]
    pub fn reset_backoff_after(mut self, period: Duration) -> Self {
        self.reset_backoff_after = period;
        self
    }

    /// Sets a function that chooses the action for each failure. Use [`Failure::downcast_ref`] to
    /// match on the error type.
    ///
    /// Default: [`OnFailure::Restart`] for every failure. That action also applies if `decider`
    /// panics.
    #[must_use]
    pub fn on_failure(
        mut self,
        decider: impl Fn(&Failure) -> OnFailure + Send + Sync + 'static,
    ) -> Self {
        self.decider = Some(Arc::new(decider));
        self
    }

    /// Makes the supervisor stop all children at once, also in a group restart. For children that
    /// are interchangeable, so that their start order has no meaning.
    pub(crate) fn stop_concurrently(mut self) -> Self {
        self.stops_concurrently = true;
        self
    }

    /// Makes the supervisor terminate a child that exceeds the intensity, instead of escalating.
    pub(crate) fn stop_at_limit(mut self) -> Self {
        self.independent = true;
        self
    }

    /// Makes the children survive a restart of their supervisor. They restart with it instead.
    pub(crate) fn keep_children(mut self) -> Self {
        self.keeps_children = true;
        self
    }

    /// Applies the restart settings of one child.
    pub(crate) fn with_settings(mut self, settings: &RestartSettings) -> Self {
        self.intensity = settings.intensity.unwrap_or(self.intensity);
        self.backoff = settings.backoff.clone().unwrap_or(self.backoff);
        self
    }

    /// Applies the default intensity if there is no limit.
    pub(crate) fn limited(mut self) -> Self {
        if self.intensity.is_unlimited() {
            self.intensity = Intensity::DEFAULT;
        }
        self
    }

    /// Returns which children are restarted when one of them fails.
    #[must_use]
    pub fn scope(&self) -> Scope {
        self.scope
    }

    /// Returns the action for `failure`, or the default action if the decider panics.
    pub(super) fn action_for(&self, failure: &Failure) -> OnFailure {
        let Some(decider) = &self.decider else {
            return OnFailure::default();
        };

        crate::failure::catch_panic(|| decider(failure)).unwrap_or_else(|panic| {
            logging::error!(
                failure = %panic,
                "supervisor's `on_failure` function panicked; defaulting to restart"
            );
            OnFailure::default()
        })
    }
}

impl Default for Strategy {
    fn default() -> Self {
        Self::one_for_one()
    }
}

impl fmt::Debug for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Strategy")
            .field("scope", &self.scope)
            .field("max_restarts", &self.intensity.max_restarts)
            .field("window", &self.intensity.window)
            .field("backoff", &self.backoff)
            .field("independent", &self.independent)
            .finish_non_exhaustive()
    }
}
