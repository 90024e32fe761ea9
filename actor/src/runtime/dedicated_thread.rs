//! Runs the task of a blocking actor on a dedicated thread.
//!
//! The thread enters the runtime's context, so hooks can use its clock and spawn tasks. It is not a
//! worker thread and does not run inside the runtime's `block_on`, so hooks can call code that
//! itself blocks on a runtime, such as `Ask::blocking` or a synchronous client that embeds one.
//!
//! Only that thread may create, use and drop the actor's instances, because their state need not be
//! `Send`. See [`BlockingActor`](crate::BlockingActor).
//!
//! In the test kit, the thread takes turns with the runtime instead of running beside it.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

#[cfg(feature = "testkit")]
use crate::process::{TestScope, lockstep};
use crate::tree::AnyCell;

/// Runs `task` on a new thread that is named after the actor in `cell`.
pub(super) fn run_on_thread(
    runtime: &Handle,
    cell: Arc<dyn AnyCell>,
    task: BoxFuture<'static, ()>,
) -> io::Result<()> {
    #[cfg(feature = "testkit")]
    if let Some(scope) = TestScope::current()
        && runtime.runtime_flavor() == tokio::runtime::RuntimeFlavor::CurrentThread
    {
        return run_in_lockstep(runtime, &*cell, task, scope);
    }

    let name = cell.header().name.to_string();
    let (exit_tx, exit_rx) = oneshot::channel::<()>();
    let handle = runtime.clone();
    thread::Builder::new().name(name).spawn(move || {
        let _exit_tx = exit_tx;
        let _entered = handle.enter();
        block_on(task);
    })?;

    let guard = KillOnDrop(Some(cell));
    runtime.spawn(async move {
        // Nothing is ever sent, so this returns an error when the thread exits.
        drop(exit_rx.await);
        guard.disarm();
    });

    Ok(())
}

/// Runs `task` on a new thread that takes turns with the runtime of a test. The turns come from a
/// task of the system, so the actor is paused and killed with its simulated node.
#[cfg(feature = "testkit")]
fn run_in_lockstep(
    runtime: &Handle,
    cell: &dyn AnyCell,
    task: BoxFuture<'static, ()>,
    scope: TestScope,
) -> io::Result<()> {
    let header = cell.header();
    let (proxy, follower) = lockstep::pair(header.path().to_string());

    let handle = runtime.clone();
    let builder = thread::Builder::new().name(header.name.to_string());
    builder.spawn(move || {
        let _entered = handle.enter();
        scope.enter(|| follower.run(task));
    })?;

    header.environment.spawner.spawn(runtime, Box::pin(proxy));
    Ok(())
}

/// A guard that kills a blocking actor when the runtime shuts down. It is held by a task of that
/// runtime. Otherwise the actor would outlive the clock that drives its timeouts.
struct KillOnDrop(Option<Arc<dyn AnyCell>>);

impl KillOnDrop {
    /// Drops the guard without killing the actor, which has already terminated.
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(cell) = self.0.take() {
            cell.kill();
        }
    }
}

/// Polls `task` to completion on the current thread.
fn block_on(task: impl Future<Output = ()>) {
    let thread_waker = Arc::new(ThreadWaker {
        thread: thread::current(),
        notified: AtomicBool::new(false),
    });
    let waker = Waker::from(Arc::clone(&thread_waker));
    let mut cx = Context::from_waker(&waker);

    let mut task = pin!(task);
    while task.as_mut().poll(&mut cx).is_pending() {
        while !thread_waker.notified.swap(false, Ordering::Acquire) {
            thread::park();
        }
    }
}

/// A waker that unparks a thread. The wakeup is recorded in `notified`, because a hook that parks
/// the thread itself would consume the park token.
struct ThreadWaker {
    thread: Thread,
    notified: AtomicBool,
}

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.notified.swap(true, Ordering::Release) {
            self.thread.unpark();
        }
    }
}
