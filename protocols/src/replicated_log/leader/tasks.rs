//! [`LeaderElection`], and the tasks that run only on the leader.

use std::fmt;
use std::future::{poll_fn, ready};
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use greenroom::panic::catch_panic;
use greenroom::poll_gate::gated;
use greenroom::{ActorRef, Failure, System};
use greenroom_resilience::logging;
use tokio::time::{Instant, sleep, timeout};

use super::leadership::{Leadership, MAX_LAPSE};
use super::lease::{LeaderInfo, LeaderLease, Work};
use crate::host::Retry;
use crate::replicated_log::error::ProposeError;
use crate::replicated_log::external::Election;
use crate::replicated_log::handle::ReplicatedLog;
use crate::replicated_log::state_machine::StateMachine;

/// The delays between the restarts of a task that panics, which are those of an actor.
const RESTART_DELAYS: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_secs(5);

/// The time for which a task must run until its next restart has the shortest delay again.
const RESET_BACKOFF_AFTER: Duration = Duration::from_secs(30);

/// How long a resignation waits for an election without a log to hand over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

type LeaderQuery = BoxFuture<'static, Result<Option<LeaderInfo>, ProposeError>>;

/// A handle to this node's part in a leader election: that of a [log](LogElectionExt::election),
/// or one [without a log](Self::new), such as a Kubernetes Lease. Cheap to clone.
#[derive(Clone)]
pub struct LeaderElection {
    pub(super) system: System,
    pub(super) lease: Arc<LeaderLease>,
    leader: Arc<dyn Fn() -> LeaderQuery + Send + Sync>,
    /// Makes this node withdrawn, and waits for a successor.
    resign: Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
}

impl<A: StateMachine> ReplicatedLog<A> {
    /// Waits until this node is the leader and holds a valid lease.
    ///
    /// # Errors
    ///
    /// Returns [`ProposeError::Stopped`] if the replica has stopped and can never become the
    /// leader.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn wait_for_leadership(&self) -> Result<Leadership, ProposeError> {
        self.backend.started().await;
        self.election().wait_for_leadership().await
    }

    /// Runs `task` each time this node becomes the leader, and cancels it when the node loses
    /// leadership. Use it for work such as a scheduler or a cleanup job. Returns when the node
    /// [resigns](Self::resign) or the replica stops.
    ///
    /// While the lease is expired, the task is not polled. It continues if the lease is renewed
    /// within 10 s, and is otherwise cancelled.
    ///
    /// A task that panics is logged, and runs again after a backoff from 20 ms to 5 s. In a
    /// shutdown, it [learns](Leadership::stopping) of that and has the system's
    /// [`stop_grace`](System::stop_grace) to finish.
    ///
    /// The task can briefly run on two nodes, because a paused leader has not yet noticed that its
    /// lease has expired. Protect external effects with a [fencing token](Leadership::fence).
    ///
    /// # Cancel safety
    ///
    /// Cancelling this future cancels the running task.
    pub async fn while_leading(&self, task: impl AsyncFnOnce(Leadership) + Clone) {
        self.backend.started().await;
        self.election().while_leading(task).await;
    }
}

/// Access to the [`LeaderElection`] of a [`ReplicatedLog`].
pub trait LogElectionExt {
    /// Returns a handle to the election of this log's leader. If the log is still
    /// [starting](crate::replicated_log::ReplicatedLogExt::starting), this node is never elected
    /// through it.
    #[must_use]
    fn election(&self) -> LeaderElection;
}

#[doc(hidden)]
impl<A: StateMachine> LogElectionExt for ReplicatedLog<A> {
    fn election(&self) -> LeaderElection {
        let log = self.clone();
        let leader = move || {
            let log = log.clone();
            async move { log.leader().await }.boxed()
        };

        let log = self.clone();
        let resign = move || {
            let log = log.clone();
            async move { log.resign().await }.boxed()
        };

        LeaderElection {
            resign: Arc::new(resign),
            system: self.system().clone(),
            lease: Arc::clone(self.backend.lease()),
            leader: Arc::new(leader),
        }
    }
}

impl LeaderElection {
    /// Creates a handle to `election`, which has stopped once it [closes](LeaderLease::close) its
    /// lease.
    pub fn new(system: &System, election: impl Election) -> Self {
        let lease = Arc::clone(election.lease());
        let resign = move || {
            lease.resign();
            let lease = Arc::clone(&lease);
            let replaced = async move { lease.wait_until(|| !lease.is_elected()).await };
            timeout(HANDOVER_TIMEOUT, replaced).map(drop).boxed()
        };

        Self {
            resign: Arc::new(resign),
            system: system.clone(),
            lease: Arc::clone(election.lease()),
            leader: Arc::new(move || ready(Ok(election.leader())).boxed()),
        }
    }

    /// Stops this node's tasks and singletons gracefully and for good, and hands the leadership
    /// over if another node can take it.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the resignation goes on.
    pub async fn resign(&self) {
        // The caller may be one of the tasks that are stopped.
        let election = self.clone();
        let resignation = self.system.spawn_task(async move {
            election.lease.stop_all_work().await;
            (election.resign)().await;
        });

        // It fails only if the runtime is shutting down.
        let _ = resignation.await;
    }

    /// Returns the leader as last known to this node, which may be out of date.
    ///
    /// # Errors
    ///
    /// Returns [`ProposeError::Stopped`] if the election is that of a replica that has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn leader(&self) -> Result<Option<LeaderInfo>, ProposeError> {
        (self.leader)().await
    }

    /// Returns this node's [`Leadership`] if it is the leader and its lease is valid.
    #[must_use]
    pub fn leadership(&self) -> Option<Leadership> {
        self.lease.leadership()
    }

    /// Waits until this node is the leader and holds a valid lease.
    ///
    /// # Errors
    ///
    /// Returns [`ProposeError::Stopped`] if the election has stopped on this node.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn wait_for_leadership(&self) -> Result<Leadership, ProposeError> {
        loop {
            let changed = self.lease.changed();
            if let Some(leadership) = self.leadership() {
                return Ok(leadership);
            }

            if self.lease.is_closed() {
                return Err(ProposeError::Stopped);
            }

            changed.await;
        }
    }

    /// Runs `task` each time this node becomes the leader, like [`ReplicatedLog::while_leading`].
    ///
    /// # Cancel safety
    ///
    /// Cancelling this future cancels the running task.
    pub async fn while_leading(&self, task: impl AsyncFnOnce(Leadership) + Clone) {
        let mut restarts = Retry::new(RESTART_DELAYS, &self.system);
        while let Some(leadership) = self.leadership_for_task().await {
            let Some(running) = self.lease.start_work(Work::Task, self.system.stop_grace()) else {
                return;
            };

            let started_at = Instant::now();
            // With `AsyncFn` instead of a clone, rustc often cannot prove the caller to be `Send`.
            let task = task.clone();
            let task = async { task(leadership.clone()).await };
            let gate = leadership.gate();
            let task = gated(&*gate, unless_panic(task));
            let end = match select(self.interruption(&leadership), pin!(task)).await {
                Either::Left(_) => continue,
                Either::Right((end, _)) => end,
            };
            drop(running);

            match end {
                // The task has given up because of a lapse that began while it was being polled.
                Ok(()) if leadership.has_reported_loss() => {}
                // Do not run a finished task again within the same leadership.
                Ok(()) => leadership.ended().await,
                Err(failure) => sleep(restart_delay(&mut restarts, started_at, &failure)).await,
            }
        }
    }

    /// Waits until this node leads. Returns `None` once it runs no more tasks.
    fn leadership_for_task(&self) -> BoxFuture<'_, Option<Leadership>> {
        Box::pin(async move {
            let stopped = pin!(self.lease.must_stop(Work::Task));
            match select(stopped, pin!(self.wait_for_leadership())).await {
                Either::Left(_) => None,
                Either::Right((leadership, _)) => leadership.ok(),
            }
        })
    }

    /// Waits until a running task must be cancelled.
    fn interruption<'a>(&'a self, leadership: &'a Leadership) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let stop_grace = self.system.stop_grace();
            let mut is_stopping = false;
            let overdue = async {
                leadership.stopping().await;
                is_stopping = true;
                sleep(stop_grace).await;
            };
            select(pin!(overdue), pin!(leadership.lost_for(MAX_LAPSE))).await;

            if is_stopping {
                logging::warn!(
                    ?stop_grace,
                    "a leader's task has not finished in time, and is cancelled; let it return \
                     after `Leadership::stopping`, or raise `SystemBuilder::stop_grace`"
                );
            }
        })
    }
}

/// Runs `task`, and returns its panic as an error.
async fn unless_panic(task: impl Future<Output = ()>) -> Result<(), Failure> {
    let mut task = pin!(task);
    poll_fn(|cx| match catch_panic(|| task.as_mut().poll(cx)) {
        Ok(poll) => poll.map(Ok),
        Err(failure) => Poll::Ready(Err(failure)),
    })
    .await
}

/// Reports the `failure` of a task, and returns the delay before it runs again.
fn restart_delay(restarts: &mut Retry, started_at: Instant, failure: &Failure) -> Duration {
    if started_at.elapsed() >= RESET_BACKOFF_AFTER {
        restarts.reset();
    }

    let delay = restarts.next_delay();
    logging::error!(
        failure = format_args!("{failure:#}"),
        restarts = restarts.retries(),
        ?delay,
        "a leader's task has panicked; restarting it"
    );
    delay
}

impl fmt::Debug for LeaderElection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LeaderElection").field(&self.lease).finish()
    }
}

/// A guard that kills an actor when it is dropped.
pub(crate) struct KillOnDrop<M: Send + 'static>(pub(crate) ActorRef<M>);

impl<M: Send + 'static> Drop for KillOnDrop<M> {
    fn drop(&mut self) {
        self.0.kill();
    }
}
