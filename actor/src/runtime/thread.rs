//! The task of a blocking actor, on a thread of its own.
//!
//! The thread is inside the runtime's context, so that hooks can use its clock and spawn tasks, but
//! not one of its workers and not in its `block_on`: what blocks on a runtime itself (the blocking
//! verbs, clients that hide one) works in the hooks.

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

use crate::tree::AnyCell;

/// Runs the task of `resident` on a new thread, which bears the actor's name.
pub(super) fn run_on_thread(
    runtime: &Handle,
    cell: Arc<dyn AnyCell>,
    task: BoxFuture<'static, ()>,
) -> io::Result<()> {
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
        // An error, as nothing is sent: the thread has ended.
        drop(exit_rx.await);
        guard.disarm();
    });
    Ok(())
}

/// Kills an actor that would outlive the runtime, and with it the clock of all time-outs: held by a
/// task of the runtime, as other actors are.
struct KillOnDrop(Option<Arc<dyn AnyCell>>);

impl KillOnDrop {
    /// The actor has ended.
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

/// Polls a task on this thread until it is done.
fn block_on(task: impl Future<Output = ()>) {
    let thread_waker = Arc::new(ThreadWaker {
        thread: thread::current(),
        notified: AtomicBool::new(false),
    });
    let waker = Waker::from(Arc::clone(&thread_waker));
    let mut task = pin!(task);
    while task
        .as_mut()
        .poll(&mut Context::from_waker(&waker))
        .is_pending()
    {
        while !thread_waker.notified.swap(false, Ordering::Acquire) {
            thread::park();
        }
    }
}

/// Wakes the thread. The flag stands for the wake-up, not the thread's token, which hooks that park
/// the thread themselves take away.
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
