//! [`Pipeline::call_sync`]: runs a call on the calling thread, without a runtime.

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;

use super::call_builder::CallBuilder;
use super::call_state::{CallState, Stage};
use super::classifier::Classify;
use super::error::CallError;
use super::execution::WaitMode;
use super::pipeline::{Pipeline, Shared};
use super::policy_rejection::PolicyRejection;
use crate::deadline::Deadline;

impl Pipeline {
    /// Executes a call through the policies on the current thread, which needs no runtime.
    /// `operation` is called once per attempt, and the thread blocks during backoff delays and
    /// waits for permits.
    ///
    /// The timeout and the current [`Deadline`] end any wait, and no attempt starts after them. **A
    /// running attempt cannot be interrupted**: its result is used even if it is late, and a hedged
    /// attempt starts only after it has failed. `operation` can read [`Deadline::current`] to limit
    /// its own waits.
    ///
    /// In async code, use [`call_blocking`](Self::call_blocking) instead. See
    /// `docs/resilience/blocking.md` in the repository.
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] with the last attempt's error or a policy's rejection.
    ///
    /// # Panics
    ///
    /// Propagates a panic from `operation`, after releasing all permits.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::{Pipeline, RetryConfig};
    ///
    /// let printer = Pipeline::builder("printer")
    ///     .retry(RetryConfig::constant(Duration::from_millis(10)))
    ///     .idempotent()
    ///     .build()?;
    /// let mut attempts = 0;
    /// let status = printer.call_sync(|| {
    ///     attempts += 1;
    ///     if attempts < 3 { Err("busy") } else { Ok("ready") }
    /// });
    /// assert_eq!(status, Ok("ready"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "Execute")]
    #[doc(alias = "executeSupplier")]
    pub fn call_sync<F, T, E>(&self, operation: F) -> Result<T, CallError<E>>
    where
        F: FnMut() -> Result<T, E>,
        E: 'static,
    {
        self.call_builder().call_sync(operation)
    }
}

impl<K> CallBuilder<'_, K> {
    /// Executes the call on the current thread with these settings; see [`Pipeline::call_sync`].
    ///
    /// # Errors
    ///
    /// Returns a [`CallError`] with the last attempt's error or a policy's rejection.
    ///
    /// # Panics
    ///
    /// Propagates a panic from `operation` or the classifier, after releasing all permits.
    pub fn call_sync<F, T, E>(self, mut operation: F) -> Result<T, CallError<E>>
    where
        F: FnMut() -> Result<T, E>,
        K: Classify<T, E>,
    {
        // No pipeline can cancel a blocked thread, so this call must enforce the deadline that it
        // inherits, and nested calls the one that they inherit from it.
        let _scope = Deadline::enter_unenforced();
        let call = pin!(self.call(|| {
            let _scope = Deadline::enter_unenforced();
            ready(operation())
        }));

        let (mut execution, shared) = call.execution();
        let cx = &mut Context::from_waker(Waker::noop());
        let mut polled = execution.as_mut().poll(shared, cx, WaitMode::NoWait);
        loop {
            if let Poll::Ready(result) = polled {
                return result;
            }
            polled = execution
                .as_mut()
                .resume(shared, |state| block_on_wait(state, shared));
        }
    }
}

/// Blocks until a bulkhead permit is granted, the instant in `Stage::Waiting` is reached, or a
/// timeout or the caller's deadline expires.
fn block_on_wait(state: &mut CallState, shared: &Shared) -> Result<(), PolicyRejection> {
    let Stage::Waiting(wake_at) = state.stage else {
        unreachable!("a call whose attempts are always ready is pending only while it waits");
    };

    let signal = Arc::new(Signal::default());
    let waker = Waker::from(Arc::clone(&signal));
    loop {
        if let Poll::Ready(acquired) = state.poll_queue(&mut Context::from_waker(&waker)) {
            acquired?;
            return state.finish_wait(shared, Instant::now());
        }

        // The wait is not repeated until tokio's clock reaches its end, because that clock may be
        // paused.
        let deadline = state.wait_deadline(wake_at);
        let is_woken = signal.wait_for(deadline.saturating_duration_since(Instant::now()));
        if !is_woken {
            // The thread may wake late, and must not start an attempt after a timeout.
            return state.finish_wait(shared, wake_at.max(Instant::now()));
        }
    }
}

/// A waker that unblocks the thread of a synchronous call that waits for a bulkhead permit.
#[derive(Default)]
struct Signal {
    is_woken: Mutex<bool>,
    condvar: Condvar,
}

impl Signal {
    /// Blocks for at most `timeout` of real time, and returns whether the waker was woken.
    fn wait_for(&self, timeout: Duration) -> bool {
        let mut is_woken = self.is_woken.lock();
        self.condvar
            .wait_while_for(&mut is_woken, |is_woken| !*is_woken, timeout);
        std::mem::take(&mut *is_woken)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        *self.is_woken.lock() = true;
        self.condvar.notify_one();
    }
}
