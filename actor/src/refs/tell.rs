//! The [`Tell`] future, which enqueues a message and waits for capacity if the mailbox is full.

use std::fmt;
use std::future::Future;
use std::mem::ManuallyDrop;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::task::AtomicWaker;
use greenroom_resilience::Criticality;
use tokio::time::Instant;

use super::current_actor;
use super::delivery_traits::{AnyActor, Deliver, Route, Router, Undelivered};
use super::error::{SendError, TrySendError};
use super::wait::WaitGuard;
use crate::environment::Environment;
use crate::mailbox::{Attachment, Envelope, RefusalReason, Refused, Reservation, StartDecision};
use crate::time::{TimerCallback, TimerDriver, TimerId, instant_after, saturating_instant_add};

/// The number of times a tell yields and retries on a full mailbox before it joins the wait queue.
///
/// A cross-thread wakeup takes as long as handling hundreds of messages, so yielding is cheaper if
/// the actor keeps up. If the actor is slower, the yields add a few microseconds to each wait.
const MAX_YIELDS: u8 = 8;

/// The future returned by [`ActorRef::tell`](crate::ActorRef::tell).
///
/// Resolves once the message is enqueued, or fails with a [`SendError`].
///
/// # Panics
///
/// Panics if polled after completion.
///
/// # Cancel safety
///
/// If the future is dropped before it completes, the message is not enqueued and any reserved slot
/// is released.
#[must_use = "a tell does nothing unless awaited"]
pub struct Tell<'a, M> {
    route: Route<'a, M>,
    message: Option<M>,
    /// State that few tells need: a custom timeout, a deadline, or an entry in the wait queue.
    // `Drop` takes it, so drop glue for this field would only add a call to every tell.
    extras: ManuallyDrop<Option<Box<Extras<M>>>>,
}

struct Extras<M> {
    /// The router that selected the receiving actor, if the tell was sent to a pool.
    router: Option<Arc<dyn Router<M>>>,
    wait: WaitState,
}

/// A tell's send options and the state of its wait for mailbox capacity. Separate from [`Extras`]
/// because it does not depend on the message type.
struct WaitState {
    /// `None` for the default timeout of the system.
    timeout: Option<Duration>,
    deadline: Option<Duration>,
    criticality: Option<Criticality>,
    /// The time at which the mailbox was first found full. The timeout is measured from here.
    waiting_since: Option<Instant>,
    yields: u8,
    reservation: Reservation,
    timer: Option<(TimerId, Arc<TimeoutSignal>)>,
    wait_guard: Option<WaitGuard>,
}

impl<M> Default for Extras<M> {
    fn default() -> Self {
        Self {
            router: None,
            wait: WaitState::default(),
        }
    }
}

impl Default for WaitState {
    fn default() -> Self {
        Self {
            timeout: None,
            deadline: None,
            criticality: None,
            waiting_since: None,
            yields: 0,
            reservation: Reservation::Idle,
            timer: None,
            wait_guard: None,
        }
    }
}

impl<'a, M: Send + 'static> Tell<'a, M> {
    pub(crate) fn new(route: Route<'a, M>, message: M) -> Self {
        Self {
            route,
            message: Some(message),
            extras: ManuallyDrop::new(None),
        }
    }

    /// Sets how long to wait for mailbox capacity. A zero timeout fails with
    /// [`SendError::ZeroTimeout`].
    ///
    /// Default: the system's [default timeout](crate::SystemBuilder::default_timeout).
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.extras_mut().wait.timeout = Some(timeout);
        self
    }

    /// Discards the message if its handler has not started within `deadline` after it was enqueued.
    ///
    /// Unlike an ask, a tell has no deadline by default, so that cleanup work still runs after the
    /// caller has given up.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.extras_mut().wait.deadline = Some(deadline);
        self
    }

    /// Sets the message's criticality, which a mailbox uses for [load
    /// shedding](crate::MailboxConfig::shed). Default: critical.
    pub fn criticality(mut self, criticality: Criticality) -> Self {
        self.extras_mut().wait.criticality = Some(criticality);
        self
    }

    /// Enqueues the message without waiting, like [`try_tell`](crate::ActorRef::try_tell). Call it
    /// instead of awaiting the tell, from sync or async code. The deadline and the criticality
    /// apply, and the timeout is ignored.
    ///
    /// # Errors
    ///
    /// Returns a [`TrySendError`], which contains the message, if the mailbox is full or the actor
    /// has stopped.
    ///
    /// # Panics
    ///
    /// Panics if the tell has already been polled to completion.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Gauge;
    /// # #[actor] impl Gauge { #[message] fn sample(&mut self, _value: u32) {} }
    /// fn report(gauge: &ActorRef<GaugeMsg>, value: u32) {
    ///     if let Err(error) = gauge.sample(value).try_send() {
    ///         eprintln!("skipped a sample: {error}");
    ///     }
    /// }
    /// ```
    pub fn try_send(mut self) -> Result<(), TrySendError<M>> {
        Ok(self.push_now()?)
    }

    pub(super) fn environment(&self) -> &Arc<Environment> {
        self.route.environment()
    }

    #[inline(never)]
    fn extras_mut(&mut self) -> &mut Extras<M> {
        self.extras.get_or_insert_default()
    }

    /// Enqueues the message or fails, without waiting.
    pub(super) fn push_now(&mut self) -> Result<(), Undelivered<M>> {
        let message = self.take_message().expect("`Tell` used after completion");
        let attachment = self
            .extras
            .as_ref()
            .and_then(|extras| extras.wait.attachment());

        self.route.resolve(&message);
        self.route.push(Envelope {
            message,
            attachment,
        })
    }

    /// Releases the reservation and returns the message if it has not been enqueued.
    pub(super) fn take_message(&mut self) -> Option<M> {
        if let Some(extras) = &mut *self.extras {
            self.route.release(&mut extras.wait.reservation);
        }
        self.message.take()
    }

    /// Yields and retries up to `MAX_YIELDS` times, then joins the mailbox's wait queue.
    fn poll_capacity(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), SendError<M>>> {
        let wait = &mut self.extras.get_or_insert_default().wait;
        ready!(wait.poll_backoff(&self.route.environment().timer_driver, cx));
        self.poll_reservation(cx)
    }

    fn poll_reservation(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), SendError<M>>> {
        let target = &*self.route;
        let extras = self.extras.get_or_insert_default();
        match target.poll_reserve(&mut extras.wait.reservation, cx) {
            Poll::Pending => {
                let timed_out = extras.wait.poll_timeout(&**target, cx).is_ready();
                if timed_out {
                    // Leave the wait queue now, because the caller may not drop this future.
                    target.release(&mut extras.wait.reservation);
                    return Poll::Ready(Err(self.fail(SendError::Timeout)));
                }

                extras.wait.register_wait(Arc::clone(target) as _);
                Poll::Pending
            }
            Poll::Ready(reserved) => {
                let message = self.message.take().expect("`Tell` polled after completion");
                let envelope = Envelope {
                    message,
                    attachment: extras.wait.attachment(),
                };
                let result = match reserved {
                    Ok(()) => target.push_reserved(&mut extras.wait.reservation, envelope),
                    Err(reason) => Err(Refused { envelope, reason }.into()),
                };

                match result {
                    Ok(()) => Poll::Ready(Ok(())),
                    Err(undelivered) => self.handle_undelivered(undelivered, cx),
                }
            }
        }
    }

    #[inline(never)]
    fn poll_slow(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), SendError<M>>> {
        let mut attachment = None;
        if let Some(extras) = &*self.extras {
            if extras.wait.reservation != Reservation::Idle {
                return self.poll_reservation(cx);
            }

            if extras.wait.timeout == Some(Duration::ZERO) {
                return Poll::Ready(Err(self.fail(SendError::ZeroTimeout)));
            }

            attachment = extras.wait.attachment();
        }

        let message = self.message.take().expect("`Tell` polled after completion");
        let router = self.route.resolve(&message);
        let envelope = Envelope {
            message,
            attachment,
        };

        match self.route.push_cooperative(envelope) {
            Ok(()) => Poll::Ready(Ok(())),
            Err(undelivered) => {
                if router.is_some() {
                    self.extras_mut().router = router;
                }
                self.handle_undelivered(undelivered, cx)
            }
        }
    }

    /// Handles a failed push: waits, yields or reroutes if possible, and otherwise returns the
    /// error.
    #[cold]
    #[inline(never)]
    fn handle_undelivered(
        &mut self,
        undelivered: Undelivered<M>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), SendError<M>>> {
        match undelivered {
            Undelivered::Refused(Refused {
                envelope,
                reason: RefusalReason::Full { may_wait: true },
            }) => {
                if current_actor::is(&**self.route) {
                    return Poll::Ready(Err(SendError::SelfFull(envelope.message)));
                }

                self.message = Some(envelope.message);
                self.poll_capacity(cx)
            }
            Undelivered::Refused(Refused {
                envelope,
                reason: RefusalReason::MustYield,
            }) => {
                self.message = Some(envelope.message);
                self.extras_mut();
                // Always returns `Pending`. The next poll retries the push.
                let driver = &self.route.environment().timer_driver;
                driver.poll_yield_locally(cx).map(Ok)
            }
            Undelivered::Refused(Refused {
                envelope,
                reason: RefusalReason::Stopped,
            }) if self.try_reroute(&envelope.message) => {
                self.message = Some(envelope.message);
                self.poll_slow(cx)
            }
            other => Poll::Ready(Err(other.into())),
        }
    }

    /// Selects another pool worker for `message` after the previous one has stopped. Returns
    /// `false` if the tell has no router or the router is closed.
    fn try_reroute(&mut self, message: &M) -> bool {
        let Some(extras) = &mut *self.extras else {
            return false;
        };

        extras.wait.wait_guard = None;
        extras
            .router
            .as_ref()
            .is_some_and(|router| self.route.reroute(&**router, message))
    }

    pub(super) fn fail(&mut self, make_error: fn(M) -> SendError<M>) -> SendError<M> {
        self.message.take().map_or(SendError::Lost, make_error)
    }
}

impl<M> Extras<M> {
    /// Releases the reservation and cancels the timer.
    #[cold]
    #[inline(never)]
    #[expect(
        clippy::boxed_local,
        reason = "keeps the deallocation out of every caller"
    )]
    fn release(mut self: Box<Self>, target: &dyn Deliver<M>) {
        if self.wait.reservation != Reservation::Idle {
            target.release(&mut self.wait.reservation);
        }

        if let Some((id, _)) = self.wait.timer.take() {
            target.environment().timer_driver.cancel(id);
        }
    }
}

impl WaitState {
    /// Yields to other tasks, unless the sender has already done so [`MAX_YIELDS`] times.
    fn poll_backoff(&mut self, driver: &TimerDriver, cx: &mut Context<'_>) -> Poll<()> {
        self.waiting_since.get_or_insert_with(Instant::now);
        if self.yields >= MAX_YIELDS {
            return Poll::Ready(());
        }

        self.yields += 1;
        driver.poll_yield_locally(cx)
    }

    /// Records that the current actor, if any, is waiting for `target`.
    fn register_wait(&mut self, target: Arc<dyn AnyActor>) {
        if self.wait_guard.is_none() {
            self.wait_guard =
                current_actor::get().map(|waiter| WaitGuard::register(waiter, target, None));
        }
    }

    fn attachment(&self) -> Option<Arc<dyn Attachment>> {
        if self.deadline.is_none() && self.criticality.is_none() {
            return None;
        }

        Some(Arc::new(TellAttachment {
            start_deadline: self.deadline.map(instant_after),
            criticality: self.criticality.unwrap_or_default(),
        }))
    }

    fn poll_timeout(&mut self, target: &dyn AnyActor, cx: &Context<'_>) -> Poll<()> {
        let environment = target.environment();
        let timeout = self.timeout.unwrap_or(environment.default_timeout);
        let since = self.waiting_since;
        let (_, signal) = self.timer.get_or_insert_with(|| {
            let signal = Arc::new(TimeoutSignal::default());
            let since = since.unwrap_or_else(Instant::now);
            let expires_at = saturating_instant_add(since, timeout);
            let driver = &environment.timer_driver;
            let id = driver.schedule(expires_at, Arc::clone(&signal) as _);
            (id, signal)
        });

        signal.waker.register(cx.waker());
        if signal.fired.load(Ordering::Acquire) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

/// A timer callback that wakes a waiting tell when its timeout expires.
#[derive(Default)]
struct TimeoutSignal {
    fired: AtomicBool,
    waker: AtomicWaker,
}

impl TimerCallback for TimeoutSignal {
    fn fire(self: Arc<Self>) {
        self.fired.store(true, Ordering::Release);
        self.waker.wake();
    }
}

/// The metadata that is queued with a tell that has a deadline or an explicit criticality (its
/// priority for load shedding).
struct TellAttachment {
    start_deadline: Option<Instant>,
    criticality: Criticality,
}

impl Attachment for TellAttachment {
    fn on_start(&self, _instance: u32) -> StartDecision {
        match self.start_deadline {
            Some(deadline) if Instant::now() >= deadline => StartDecision::Expired,
            _ => StartDecision::Proceed,
        }
    }

    #[cfg(feature = "remote")]
    fn start_deadline(&self) -> Option<Instant> {
        self.start_deadline
    }

    fn criticality(&self) -> Criticality {
        self.criticality
    }
}

// The message is never pinned.
impl<M> Unpin for Tell<'_, M> {}

impl<M: Send + 'static> Future for Tell<'_, M> {
    type Output = Result<(), SendError<M>>;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        // Fast path for nearly all tells: default options and a mailbox with capacity.
        if this.extras.is_none()
            && let Route::Borrowed(target) = &this.route
            && let Some(message) = this.message.take()
        {
            return match target.tell(message) {
                Ok(()) => Poll::Ready(Ok(())),
                Err(undelivered) => this.handle_undelivered(undelivered, cx),
            };
        }

        this.poll_slow(cx)
    }
}

impl<M> Drop for Tell<'_, M> {
    #[inline]
    fn drop(&mut self) {
        if let Some(extras) = self.extras.take() {
            extras.release(&**self.route);
        }
    }
}

impl<M> fmt::Debug for Tell<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tell")
            .field("target", &self.route.path())
            .finish_non_exhaustive()
    }
}
