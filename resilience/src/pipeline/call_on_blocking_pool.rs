//! [`Pipeline::call_blocking`]: runs each attempt on tokio's blocking thread pool.
//!
//! # Design
//!
//! A thread cannot be canceled, so it can outlive its attempt. An attempt that is dropped early
//! therefore gives its thread new permits, beyond the limits if necessary. A call drops its
//! attempts before it releases its own permits, so no other call is admitted in between. The call
//! itself needs no special handling, and every policy records a timeout when it occurs.

use std::future::{Future, pending, poll_fn};
use std::panic::resume_unwind;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard as AsyncMutexGuard};
use tokio::task::{JoinError, spawn_blocking};
use tracing::Span;

use super::attempt::MakeAttempt;
use super::call_builder::CallBuilder;
use super::call_future::CallFuture;
use super::classifier::Classify;
use super::error::{CallError, RejectReason};
use super::execution::WaitMode;
use super::nesting::{self, AttemptScope};
use super::pipeline::{Pipeline, PolicySource, Shared};
use super::policy_state::Policy;
use crate::adaptive;
use crate::bulkhead::RawPermit;
use crate::call_effect::Outcome;
use crate::deadline::Deadline;

impl Pipeline {
    /// Executes a blocking call through the policies, from async code. Each attempt runs
    /// `operation` on tokio's blocking thread pool, with the attempt's [`Deadline`] and the
    /// caller's tracing span.
    ///
    /// A timeout ends the attempt immediately, but cannot stop its thread. Until `operation`
    /// returns, the thread counts against the bulkhead, the adaptive concurrency limit and the load
    /// shedder. See `docs/resilience/blocking.md` in the repository for retries and hedging.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] with the last attempt's error or a policy's rejection, or with
    /// [`RejectReason::RuntimeShutdown`] if the runtime no longer starts blocking tasks.
    ///
    /// # Panics
    ///
    /// Resumes a panic from `operation`, unless its attempt was already canceled. Panics if an
    /// attempt starts outside a tokio runtime; use [`call_sync`](Self::call_sync) there.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, an attempt that is still waiting for a thread never runs. A
    /// running attempt continues and keeps its permits, and its result is discarded.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::{BulkheadConfig, Pipeline};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let disk = Pipeline::builder("disk")
    ///     .bulkhead(BulkheadConfig::max_concurrent_calls(4))
    ///     .build()?;
    /// let path = std::env::temp_dir();
    /// let metadata = disk.call_blocking(move || std::fs::metadata(&path)).await?;
    /// assert!(metadata.is_dir());
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "ThreadPoolBulkhead")]
    #[doc(alias = "spawn_blocking")]
    pub async fn call_blocking<F, T, E>(&self, operation: F) -> Result<T, CallError<E>>
    where
        F: Fn() -> Result<T, E> + Send + Sync + 'static,
        T: Send + 'static,
        E: Send + 'static,
    {
        self.call_builder().call_blocking(operation).await
    }
}

impl<K> CallBuilder<'_, K> {
    /// Executes a blocking call with these settings; see [`Pipeline::call_blocking`].
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Pipeline::call_blocking`].
    ///
    /// # Panics
    ///
    /// Panics in the same cases as [`Pipeline::call_blocking`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, an attempt that is still waiting for a thread never runs. A
    /// running attempt continues and keeps its permits, and its result is discarded.
    pub async fn call_blocking<F, T, E>(self, operation: F) -> Result<T, CallError<E>>
    where
        F: Fn() -> Result<T, E> + Send + Sync + 'static,
        T: Send + 'static,
        E: Send + 'static,
        K: Classify<T, E>,
    {
        let blocking = Arc::new(BlockingCall::new(self.pipeline.current_policies()));

        // The call and its threads must use the same policies, even if the pipeline is reloaded.
        let pipeline = Pipeline {
            source: PolicySource::Fixed(Arc::clone(&blocking.shared)),
        };
        let factory = BlockingFactory {
            call: Arc::clone(&blocking),
            operation: Arc::new(operation),
        };
        let call = CallFuture::new(pipeline, self.options, self.classifier, factory);
        let mut call = pin!(call);

        // The timer must exist before the runtime can shut down.
        call.as_mut().execution().0.skip_timer_deferral();

        let mut result = poll_fn(|cx| {
            let (mut execution, shared) = call.as_mut().execution();
            // Poll without a timer first, because timers panic once the runtime has shut down.
            for mode in [WaitMode::NoWait, WaitMode::Wait] {
                if let Poll::Ready(result) = execution.as_mut().poll(shared, cx, mode) {
                    return Poll::Ready(result);
                }

                if blocking.is_shut_down.load(Ordering::Relaxed) {
                    return execution.resume(shared, |_| Err(RejectReason::RuntimeShutdown.into()));
                }
            }

            Poll::Pending
        })
        .await;

        // After a shutdown, the policies do not know that another hedged attempt is still running.
        if let Err(CallError::Rejected(rejected, _)) = &mut result
            && blocking.has_abandoned_thread.load(Ordering::Relaxed)
        {
            rejected.outcome = Outcome::Unknown;
        }

        result
    }
}

/// The state that the attempts of one blocking call share. Only the caller's task accesses the
/// flags.
struct BlockingCall {
    shared: Arc<Shared>,
    /// Locked by the attempt that uses the call's own bulkhead permit, so that concurrent hedged
    /// attempts cannot share that permit.
    call_permit: AsyncMutex<()>,
    /// Whether the bulkhead was full when an attempt was dropped, so that its task got a permit
    /// beyond the limit. A retry must then not reuse the call's permit.
    is_over_limit: AtomicBool,
    /// Whether an attempt was canceled after its operation had started, so that the operation may
    /// still take effect.
    has_abandoned_thread: AtomicBool,
    /// Whether the runtime has shut down, detected when it drops a blocking task without running
    /// it.
    is_shut_down: AtomicBool,
}

impl BlockingCall {
    fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            call_permit: AsyncMutex::new(()),
            is_over_limit: AtomicBool::new(false),
            has_abandoned_thread: AtomicBool::new(false),
            is_shut_down: AtomicBool::new(false),
        }
    }

    /// Returns whether a retry acquires a new bulkhead permit instead of reusing the call's.
    fn is_bulkhead_inside_retry(&self) -> bool {
        self.shared
            .policies
            .iter()
            .take_while(|policy| !matches!(policy, Policy::Bulkhead(_)))
            .any(|policy| matches!(policy, Policy::Retry(_)))
    }

    /// Waits until `task` can run without exceeding the bulkhead, if there is one.
    ///
    /// Uses the call's own permit if no other attempt does, and returns a guard that reserves it.
    /// Otherwise stores a free bulkhead permit in `task` and returns `None`. If none is free, waits
    /// for the attempt that uses the call's permit to end.
    async fn reserve_thread(&self, task: &BlockingTask) -> Option<AsyncMutexGuard<'_, ()>> {
        let bulkhead = self.shared.bulkhead()?;
        if let Ok(guard) = self.call_permit.try_lock() {
            return Some(guard);
        }

        if let Some(permit) = bulkhead.try_acquire_raw() {
            task.permits.lock().bulkhead = Some(permit);
            return None;
        }

        Some(self.call_permit.lock().await)
    }

    /// Runs `operation` on the blocking pool. If the runtime has shut down, sets `is_shut_down` and
    /// never completes; `call_blocking` sees the flag and rejects the call.
    async fn run<R: Send + 'static>(
        &self,
        task: Arc<BlockingTask>,
        operation: impl FnOnce() -> R + Send + 'static,
    ) -> R {
        let _call_permit = self.reserve_thread(&task).await;

        let mut abandon = AbandonOnDrop {
            call: self,
            task: Some(Arc::clone(&task)),
        };
        let run_unless_canceled = move || {
            if task.try_start() {
                Some(operation())
            } else {
                None
            }
        };
        let joined = spawn_blocking(run_unless_canceled).await;
        abandon.task = None;

        match joined.map_err(JoinError::try_into_panic) {
            Ok(Some(result)) => result,
            Err(Ok(payload)) => resume_unwind(payload),
            Ok(None) | Err(Err(_)) => {
                self.is_shut_down.store(true, Ordering::Relaxed);
                pending().await
            }
        }
    }

    /// Handles a `task` whose attempt was dropped: prevents it from starting if possible, and gives
    /// it its own permit from each policy that limits concurrency, even beyond the limit.
    ///
    /// A task that is still queued gets permits too, although its operation will never run, so that
    /// the limits also bound the blocking pool's queue.
    fn abandon(&self, task: &BlockingTask) {
        let has_started = !task.cancel();
        if has_started {
            self.has_abandoned_thread.store(true, Ordering::Relaxed);
        }

        let mut permits = task.permits.lock();
        for policy in &self.shared.policies {
            match policy {
                Policy::Bulkhead(bulkhead) if permits.bulkhead.is_none() => {
                    let permit = match bulkhead.try_acquire_raw() {
                        Some(permit) => permit,
                        None => {
                            self.is_over_limit.store(true, Ordering::Relaxed);
                            bulkhead.force_acquire()
                        }
                    };
                    permits.bulkhead = Some(permit);
                }
                Policy::Adaptive(limiter) => permits.adaptive = Some(limiter.force_acquire()),
                Policy::LoadShed(shedder) => {
                    shedder.force_acquire();
                    permits.load_shed = true;
                }
                _ => {}
            }
        }
    }
}

/// A guard that calls `BlockingCall::abandon` if an attempt is dropped before its spawned task has
/// finished.
struct AbandonOnDrop<'a> {
    call: &'a BlockingCall,
    /// The task to pass to `BlockingCall::abandon` on drop, or `None` once it has finished.
    task: Option<Arc<BlockingTask>>,
}

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            self.call.abandon(task);
        }
    }
}

/// The state that an attempt shares with its thread. The last of them to finish drops it, which
/// releases the permits.
struct BlockingTask {
    /// The policies that issued the permits. Holding them also keeps a `KeyedPipeline` from
    /// treating the pipeline as idle.
    shared: Arc<Shared>,
    /// Set once, by whichever comes first: to `true` when the thread starts the operation, or to
    /// `false` when the attempt is canceled.
    started: OnceLock<bool>,
    permits: Mutex<ThreadPermits>,
}

/// The permits that a blocking task holds separately from its call: a hedged attempt's bulkhead
/// permit, and those that keep the task counted after its attempt is dropped.
#[derive(Default)]
struct ThreadPermits {
    bulkhead: Option<RawPermit>,
    adaptive: Option<adaptive::AdaptivePermit>,
    load_shed: bool,
}

impl BlockingTask {
    /// Marks the operation as started. Returns `false` if it was canceled first.
    fn try_start(&self) -> bool {
        *self.started.get_or_init(|| true)
    }

    /// Prevents the operation from starting. Returns `false` if it has already started.
    fn cancel(&self) -> bool {
        !*self.started.get_or_init(|| false)
    }
}

impl Drop for BlockingTask {
    fn drop(&mut self) {
        let permits = self.permits.get_mut();
        // Innermost first, so that a call woken by the bulkhead is not rejected further in.
        for policy in self.shared.policies.iter().rev() {
            match policy {
                Policy::Bulkhead(bulkhead) if let Some(permit) = permits.bulkhead.take() => {
                    bulkhead.release(permit);
                }
                Policy::Adaptive(limiter) if let Some(permit) = permits.adaptive.take() => {
                    limiter.cancel(permit);
                }
                Policy::LoadShed(shedder) if permits.load_shed => shedder.release(),
                _ => {}
            }
        }
    }
}

/// A factory for attempts that each run the operation on tokio's blocking thread pool.
struct BlockingFactory<F> {
    call: Arc<BlockingCall>,
    operation: Arc<F>,
}

impl<F, T, E> MakeAttempt<T, E> for BlockingFactory<F>
where
    F: Fn() -> Result<T, E> + Send + Sync + 'static,
    T: Send + 'static,
    E: Send + 'static,
{
    type Future = BlockingAttempt<Result<T, E>>;

    fn make_attempt(&mut self, _: u32, _: impl FnOnce() -> bool) -> Self::Future {
        let task = Arc::new(BlockingTask {
            shared: Arc::clone(&self.call.shared),
            started: OnceLock::new(),
            permits: Mutex::default(),
        });

        let deadline = Deadline::current();
        let span = Span::current();
        let operation = Arc::clone(&self.operation);
        let attempt = nesting::enclosing().expect("an attempt is made inside its scope");
        let operation = move || {
            let _attempt = AttemptScope::enter(attempt, None);
            let result = match deadline {
                Some(deadline) => span.in_scope(|| deadline.sync_scope(&*operation)),
                None => span.in_scope(&*operation),
            };
            (result, nesting::take_report())
        };

        let call = Arc::clone(&self.call);
        BlockingAttempt {
            task: Arc::clone(&task),
            future: Box::pin(async move {
                let (result, inner) = call.run(task, operation).await;
                if let Some(inner) = inner {
                    nesting::report(inner);
                }
                result
            }),
        }
    }

    fn reclaim(&mut self, attempt: Pin<&mut Self::Future>) -> bool {
        // An attempt reached the service if it is too late to keep its operation from starting.
        !attempt.task.cancel()
    }

    fn can_retry(&self) -> bool {
        let call = &self.call;
        if call.is_shut_down.load(Ordering::Relaxed) {
            return false;
        }

        !call.is_over_limit.load(Ordering::Relaxed) || call.is_bulkhead_inside_retry()
    }
}

/// The future of one blocking attempt.
struct BlockingAttempt<R> {
    task: Arc<BlockingTask>,
    future: Pin<Box<dyn Future<Output = R> + Send>>,
}

impl<R> Future for BlockingAttempt<R> {
    type Output = R;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<R> {
        self.future.as_mut().poll(cx)
    }
}
