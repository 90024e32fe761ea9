//! [`Scoped`]: sets the current deadline while a future is polled.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use pin_project::pin_project;

use super::Deadline;

thread_local! {
    // Const-initialized and without a destructor, so a read is a single load, never allocates and
    // works during thread teardown.
    static CURRENT: Cell<Option<ScopeDeadline>> = const { Cell::new(None) };
    // The same without the timeouts of pipelines.
    static EXPLICIT: Cell<Option<Deadline>> = const { Cell::new(None) };
}

/// The deadline that applies to the running code, and whether an enclosing pipeline enforces it.
#[derive(Debug, Clone, Copy)]
struct ScopeDeadline {
    deadline: Deadline,
    enforcement: Enforcement,
}

/// Whether an enclosing pipeline enforces a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Enforcement {
    /// An enclosing pipeline cancels the work at the deadline and reports the timeout.
    Enforced,
    /// A pipeline that runs in this scope must enforce the deadline itself.
    Unenforced,
}

/// The way a deadline scope changes the deadline that it inherits: by shortening or removing it.
#[derive(Debug, Clone, Copy)]
enum ScopeAction {
    Tighten(Deadline),
    Clear,
}

/// A guard that restores the thread's previous deadline when dropped, including during a panic.
#[derive(Debug)]
#[must_use = "the scope ends as soon as the guard is dropped"]
pub(crate) struct ScopeGuard {
    previous: Option<ScopeDeadline>,
}

impl ScopeGuard {
    fn new(action: ScopeAction) -> Self {
        match action {
            ScopeAction::Tighten(deadline) => Self::tighten(deadline, Enforcement::Unenforced),
            ScopeAction::Clear => Self {
                previous: CURRENT.take(),
            },
        }
    }

    #[inline]
    fn tighten(deadline: Deadline, enforcement: Enforcement) -> Self {
        let previous = CURRENT.get();
        if previous.is_none_or(|previous| deadline < previous.deadline) {
            CURRENT.set(Some(ScopeDeadline {
                deadline,
                enforcement,
            }));
        }
        Self { previous }
    }
}

impl Drop for ScopeGuard {
    #[inline]
    fn drop(&mut self) {
        CURRENT.set(self.previous);
    }
}

/// A scope that the user has entered, as opposed to the timeout of a pipeline.
struct ExplicitScopeGuard {
    _scope: ScopeGuard,
    previous: Option<Deadline>,
}

impl ExplicitScopeGuard {
    fn new(action: ScopeAction) -> Self {
        let previous = EXPLICIT.get();
        EXPLICIT.set(match action {
            ScopeAction::Tighten(deadline) => Some(previous.unwrap_or(deadline).earlier(deadline)),
            ScopeAction::Clear => None,
        });

        Self {
            _scope: ScopeGuard::new(action),
            previous,
        }
    }
}

impl Drop for ExplicitScopeGuard {
    fn drop(&mut self) {
        EXPLICIT.set(self.previous);
    }
}

impl Deadline {
    /// Returns the deadline of the current scope, or `None` if there is none.
    ///
    /// This costs one thread-local read. The deadline may already have expired; check
    /// [`is_expired`](Self::is_expired).
    #[must_use]
    #[inline]
    pub fn current() -> Option<Self> {
        CURRENT.get().map(|scope| scope.deadline)
    }

    /// Returns the earliest deadline that was set with [`scope`](Self::scope) or
    /// [`sync_scope`](Self::sync_scope). Unlike [`current`](Self::current), this ignores the
    /// timeouts of enclosing pipelines, which only limit how long their callers wait.
    ///
    /// ```
    /// # use greenroom_resilience::Deadline;
    /// # use std::time::Duration;
    /// let deadline = Deadline::after(Duration::from_secs(1));
    /// assert_eq!(deadline.sync_scope(Deadline::explicit), Some(deadline));
    /// ```
    #[must_use]
    pub fn explicit() -> Option<Self> {
        EXPLICIT.get()
    }

    /// Returns the current deadline, unless an enclosing pipeline already enforces it. An inner
    /// timer for the same instant would fire first and keep that pipeline from reporting the
    /// timeout.
    pub(crate) fn current_unenforced() -> Option<Self> {
        CURRENT
            .get()
            .filter(|scope| scope.enforcement == Enforcement::Unenforced)
            .map(|scope| scope.deadline)
    }

    /// Runs `future` with this deadline.
    ///
    /// While the future is polled, [`current`](Self::current) returns the earlier of this deadline
    /// and the enclosing one, so a nested scope can never extend the deadline. The enclosing
    /// deadline is read at each poll, not when `scope` is called. A scope that is spawned as a task
    /// therefore has only its own deadline.
    ///
    /// The future is not canceled when the deadline expires; see the [module documentation](super).
    ///
    /// # Cancel safety
    ///
    /// The returned future is cancel safe if `future` is. If it is dropped before completion, the
    /// destructors run outside the scope.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::Deadline;
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() {
    /// let near = Deadline::after(Duration::from_secs(1));
    /// let far = Deadline::after(Duration::from_secs(60));
    ///
    /// near.scope(async {
    ///     assert_eq!(Deadline::current(), Some(near));
    ///     far.scope(async { assert_eq!(Deadline::current(), Some(near)) }).await;
    ///
    ///     let spawned = tokio::spawn(async { Deadline::current() });
    ///     assert_eq!(spawned.await.unwrap(), None);
    /// })
    /// .await;
    /// assert_eq!(Deadline::current(), None);
    /// # }
    /// ```
    pub fn scope<F: Future>(self, future: F) -> Scoped<F> {
        Scoped {
            future,
            action: ScopeAction::Tighten(self),
        }
    }

    /// Runs the closure `f` with this deadline, or with the enclosing deadline if that is earlier.
    /// This is the synchronous form of [`scope`](Self::scope).
    ///
    /// A future that `f` returns does not inherit the deadline, because it is polled after the
    /// scope has ended.
    ///
    /// # Panics
    ///
    /// Propagates a panic from `f`, after restoring the previous deadline.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::Deadline;
    ///
    /// let deadline = Deadline::after(Duration::from_secs(1));
    /// let inside = deadline.sync_scope(Deadline::current);
    /// assert_eq!(inside, Some(deadline));
    /// assert_eq!(Deadline::current(), None);
    /// ```
    pub fn sync_scope<R>(self, f: impl FnOnce() -> R) -> R {
        let _guard = ExplicitScopeGuard::new(ScopeAction::Tighten(self));
        f()
    }

    /// Makes this the thread's current deadline, unless the current one is at least as early. The
    /// caller must cancel the work when it expires, because nested pipelines set no timer for it.
    /// The guard must be dropped within the same poll.
    #[inline]
    pub(crate) fn enter_enforced(self) -> ScopeGuard {
        ScopeGuard::tighten(self, Enforcement::Enforced)
    }

    /// Marks the current deadline as not enforced until the guard is dropped, so that nested
    /// pipelines enforce it themselves. This is for blocking work, which no enclosing pipeline can
    /// cancel.
    pub(crate) fn enter_unenforced() -> ScopeGuard {
        let unenforced = Self::current().map(|deadline| ScopeDeadline {
            deadline,
            enforcement: Enforcement::Unenforced,
        });
        ScopeGuard {
            previous: CURRENT.replace(unenforced),
        }
    }
}

/// Runs `future` without a deadline, regardless of any enclosing scope.
///
/// Use this for work that must happen even if the caller has given up, such as a compensation, the
/// release of a resource or a reply. A spawned task does not need it, because it inherits no
/// deadline.
///
/// # Cancel safety
///
/// The returned future is cancel safe if `future` is. Dropping the caller also drops `future`, so
/// spawn work that must run to completion.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::{Deadline, deadline};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() {
/// let limit = Deadline::after(Duration::from_secs(1));
/// limit
///     .scope(async {
///         deadline::none(async { assert_eq!(Deadline::current(), None) }).await;
///         assert_eq!(Deadline::current(), Some(limit));
///     })
///     .await;
/// # }
/// ```
pub fn none<F: Future>(future: F) -> Scoped<F> {
    Scoped {
        future,
        action: ScopeAction::Clear,
    }
}

/// The future returned by [`Deadline::scope`] and [`none`].
///
/// It stores the inner future inline. Each poll costs at most two thread-local writes.
///
/// # Cancel safety
///
/// This future is cancel safe if the inner future is.
///
/// # Panics
///
/// Propagates a panic from the inner future, for example if it is polled after completion. The
/// thread's previous deadline is restored first.
#[pin_project]
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct Scoped<F> {
    #[pin]
    future: F,
    action: ScopeAction,
}

impl<F: Future> Future for Scoped<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let _guard = ExplicitScopeGuard::new(*this.action);
        this.future.poll(cx)
    }
}
