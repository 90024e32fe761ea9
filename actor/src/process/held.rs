//! [`Held`]: a process that a test can pause and kill.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::FutureExt;
use futures::future::BoxFuture;
use pin_project::pin_project;

use crate::sync::Mutex;

/// A process that can be paused, as by SIGSTOP, and killed, as by SIGKILL.
#[derive(Debug, Default)]
pub(crate) struct Held(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    begun: u64,
    /// Who wakes each task, in the order in which they began.
    tasks: BTreeMap<u64, Waker>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Running,
    Paused,
    Killed,
}

impl Held {
    /// Lets no task go on. Time does, so that all is due when they are resumed.
    pub(crate) fn pause(&self) {
        self.enter(Phase::Paused);
    }

    pub(crate) fn resume(&self) {
        self.enter(Phase::Running);
    }

    /// Ends all tasks where they are: nothing more of them runs but the drops of what they had.
    pub(crate) fn kill(&self) {
        self.enter(Phase::Killed);
    }

    fn enter(&self, phase: Phase) {
        let tasks: Vec<_> = {
            let mut state = self.0.lock();
            if state.phase != Phase::Killed {
                state.phase = phase;
            }
            state.tasks.values().cloned().collect()
        };
        tasks.into_iter().for_each(Waker::wake);
    }

    /// Something that ends with the process, and then has no result.
    pub(crate) fn hold<F: Future>(self: &Arc<Self>, task: F) -> Task<F> {
        let number = {
            let mut state = self.0.lock();
            state.begun += 1;
            state.begun
        };
        let place = Place(Arc::clone(self), number);
        Task {
            future: Some(task),
            place,
        }
    }

    pub(super) fn hold_task(
        self: &Arc<Self>,
        task: BoxFuture<'static, ()>,
    ) -> impl Future<Output = ()> + use<> {
        self.hold(task).map(|_| ())
    }
}

/// See [`Held::hold`].
#[pin_project]
pub(crate) struct Task<F> {
    #[pin]
    future: Option<F>,
    place: Place,
}

struct Place(Arc<Held>, u64);

impl Drop for Place {
    fn drop(&mut self) {
        let waker = self.0.0.lock().tasks.remove(&self.1);
        drop(waker);
    }
}

impl<F: Future> Future for Task<F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let phase = {
            let mut state = this.place.0.0.lock();
            state.tasks.insert(this.place.1, cx.waker().clone());
            state.phase
        };
        match phase {
            Phase::Paused => Poll::Pending,
            Phase::Killed => {
                this.future.set(None);
                Poll::Ready(None)
            }
            Phase::Running => match this.future.as_pin_mut() {
                Some(future) => future.poll(cx).map(Some),
                None => Poll::Ready(None),
            },
        }
    }
}
