//! Runs a dedicated thread in lockstep with a test's runtime, so that the test is deterministic.
//!
//! # Design
//!
//! A [`Proxy`] task stands for the thread. When it is polled, it gives the thread a turn, and
//! blocks until the thread has polled its own task once. So only one of the two ever runs, in the
//! order that the runtime chooses, and the paused clock waits for the thread as it does for a task.
//!
//! Polling the task on the runtime itself would be simpler, but its hooks could then not wait for
//! other actors with `blocking`. Here, such a wait ends the turn.

use std::cell::{OnceCell, RefCell};
use std::pin::{Pin, pin};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom_resilience::logging;
use tokio::time::{Sleep, sleep};
use tracing::{Dispatch, dispatcher};

/// The real time for which a turn can block the runtime. After that, the thread probably waits for
/// the runtime in a way that does not end its turn. It is longer than a pause of a busy machine.
const MAX_TURN: Duration = Duration::from_secs(3);

/// During the rest of such a turn, virtual and real time advance together in steps of this length.
/// Otherwise the paused clock would jump to the timeouts of the thread's callers.
const STEP: Duration = Duration::from_millis(1);

thread_local! {
    static CURRENT: OnceCell<Follower> = const { OnceCell::new() };
}

/// The permission to poll once, with the surroundings of the proxy's poll.
#[derive(Clone)]
struct Turn {
    waker: Waker,
    subscriber: Dispatch,
}

enum Report {
    TurnEnded,
    Finished,
}

/// Creates the two ends for the thread called `name`.
pub(crate) fn pair(name: String) -> (Proxy, Follower) {
    let (turn_tx, turn_rx) = mpsc::channel();
    let (report_tx, report_rx) = mpsc::channel();

    let proxy = Proxy {
        name,
        turns: Some(turn_tx),
        reports: report_rx,
        step: None,
    };
    let follower = Follower {
        turns: turn_rx,
        reports: report_tx,
        turn: RefCell::new(None),
    };
    (proxy, follower)
}

/// The future that stands for the thread on the runtime. Dropping it drops the thread's task.
pub(crate) struct Proxy {
    name: String,
    turns: Option<Sender<Turn>>,
    reports: Receiver<Report>,
    /// The next step of the clock, while a turn has exceeded [`MAX_TURN`].
    step: Option<Pin<Box<Sleep>>>,
}

impl Proxy {
    fn start_turn(&self, cx: &Context<'_>) {
        let turn = Turn {
            waker: cx.waker().clone(),
            subscriber: dispatcher::get_default(Dispatch::clone),
        };

        if let Some(turns) = &self.turns {
            // If the thread has exited, the channel of its reports is closed too.
            drop(turns.send(turn));
        }
    }
}

impl Future for Proxy {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let limit = match &mut self.step {
                Some(step) => {
                    ready!(step.as_mut().poll(cx));
                    STEP
                }
                None => {
                    self.start_turn(cx);
                    MAX_TURN
                }
            };

            let was_overdue = self.step.take().is_some();
            match self.reports.recv_timeout(limit) {
                // The task may have been woken in the meantime, so it gets another turn.
                Ok(Report::TurnEnded) if was_overdue => continue,
                Ok(Report::TurnEnded) => return Poll::Pending,
                Ok(Report::Finished) | Err(RecvTimeoutError::Disconnected) => {
                    return Poll::Ready(());
                }
                Err(RecvTimeoutError::Timeout) => self.step = Some(Box::pin(sleep(STEP))),
            }

            if !was_overdue {
                logging::warn!(
                    actor = %self.name, limit = ?MAX_TURN,
                    "a blocking actor holds up the test, which goes on beside it in real time and \
                     is no longer deterministic"
                );
            }
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.turns = None;

        // The task's destructors are its last turn.
        while let Ok(Report::TurnEnded) = self.reports.recv_timeout(MAX_TURN) {}
    }
}

/// The end of a dedicated thread, which runs only in the turns that it is given.
pub(crate) struct Follower {
    turns: Receiver<Turn>,
    reports: Sender<Report>,
    /// The current turn. `None` before the first, and once the proxy is gone.
    turn: RefCell<Option<Turn>>,
}

impl Follower {
    /// Runs `task` on the current thread, until it completes or the proxy is dropped.
    pub(crate) fn run(self, mut task: BoxFuture<'static, ()>) {
        CURRENT.with(|current| {
            let follower = current.get_or_init(|| self);
            follower.await_turn();
            follower.drive(task.as_mut(), || {});
            drop(task);

            drop(follower.reports.send(Report::Finished));
        });
    }

    /// Returns whether the current thread is in lockstep with a runtime.
    pub(crate) fn is_current() -> bool {
        CURRENT.try_with(|current| current.get().is_some()) == Ok(true)
    }

    /// Blocks a hook on `future`, and lets the runtime run meanwhile. Returns `None` if the actor's
    /// process or runtime ends first.
    pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> Option<T> {
        CURRENT.with(|current| {
            let follower = current.get()?;
            let mut has_waited = false;
            let output = follower.drive(pin!(future), || has_waited = true);

            // One of those turns may have been meant for the task that the hook belongs to.
            if has_waited && let Some(turn) = &*follower.turn.borrow() {
                turn.waker.wake_by_ref();
            }
            output
        })
    }

    /// Polls `future` once in each turn.
    fn drive<T>(
        &self,
        mut future: Pin<&mut dyn Future<Output = T>>,
        mut on_wait: impl FnMut(),
    ) -> Option<T> {
        loop {
            let Turn { waker, subscriber } = self.turn.borrow().clone()?;
            let poll = || future.as_mut().poll(&mut Context::from_waker(&waker));
            if let Poll::Ready(output) = dispatcher::with_default(&subscriber, poll) {
                return Some(output);
            }

            on_wait();
            drop(self.reports.send(Report::TurnEnded));
            self.await_turn();
        }
    }

    fn await_turn(&self) {
        self.turn.replace(self.turns.recv().ok());
    }
}
