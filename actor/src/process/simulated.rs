//! [`SimProcess`]: a simulated process that a test can pause and kill.
//!
//! # Design
//!
//! All nodes of a test share one runtime, because only a single paused clock can advance to the
//! next timer of any node. A node is therefore the set of tasks that its system has spawned. Each
//! task has a wrapper that suspends polling while the node is paused and drops the task when the
//! node is killed. That also closes the node's connections, as the exit of a process would.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use futures::FutureExt;
use futures::future::BoxFuture;
use pin_project::pin_project;
use tracing::{Dispatch, dispatcher};

use crate::sync::Mutex;

/// A group of tasks that can be paused, as with SIGSTOP, and killed, as with SIGKILL.
#[derive(Debug, Default)]
pub(crate) struct SimProcess {
    state: Mutex<State>,
    /// Receives the logs of the tasks, instead of the subscriber of the test.
    pub(crate) subscriber: OnceLock<Dispatch>,
}

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    last_task_id: u64,
    /// The waker of each task, in the order in which the tasks were created.
    wakers: BTreeMap<u64, Waker>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Running,
    Paused,
    Killed,
}

impl SimProcess {
    /// Suspends all tasks. The clock keeps running, so timers that expire fire on resumption.
    pub(crate) fn pause(&self) {
        self.set_phase(Phase::Paused);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.state.lock().phase == Phase::Paused
    }

    pub(crate) fn resume(&self) {
        self.set_phase(Phase::Running);
    }

    /// Kills all tasks at their current await points. Only their destructors still run.
    pub(crate) fn kill(&self) {
        self.set_phase(Phase::Killed);
    }

    fn set_phase(&self, phase: Phase) {
        let wakers: Vec<_> = {
            let mut state = self.state.lock();
            if state.phase != Phase::Killed {
                state.phase = phase;
            }
            state.wakers.values().cloned().collect()
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Makes `task` part of this process. The returned future yields `None` if it is killed.
    pub(crate) fn wrap<F: Future>(self: &Arc<Self>, task: F) -> SimTask<F> {
        let task_id = {
            let mut state = self.state.lock();
            state.last_task_id += 1;
            state.last_task_id
        };

        let registration = Registration {
            process: Arc::clone(self),
            task_id,
        };
        SimTask {
            future: Some(task),
            registration,
        }
    }

    pub(super) fn wrap_task(
        self: &Arc<Self>,
        task: BoxFuture<'static, ()>,
    ) -> impl Future<Output = ()> + use<> {
        self.wrap(task).map(|_| ())
    }
}

/// The future returned by [`SimProcess::wrap`].
#[pin_project]
pub(crate) struct SimTask<F> {
    #[pin]
    future: Option<F>,
    registration: Registration,
}

/// A task's entry in the wakers of its process, which is removed on drop.
struct Registration {
    process: Arc<SimProcess>,
    task_id: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let waker = self.process.state.lock().wakers.remove(&self.task_id);
        drop(waker);
    }
}

impl<F: Future> Future for SimTask<F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let Registration { process, task_id } = &*this.registration;
        let phase = {
            let mut state = process.state.lock();
            state.wakers.insert(*task_id, cx.waker().clone());
            state.phase
        };

        match phase {
            Phase::Paused => Poll::Pending,
            Phase::Killed => {
                this.future.set(None);
                Poll::Ready(None)
            }
            Phase::Running => match this.future.as_pin_mut() {
                Some(future) => {
                    let _default = process.subscriber.get().map(dispatcher::set_default);
                    future.poll(cx).map(Some)
                }
                None => Poll::Ready(None),
            },
        }
    }
}
