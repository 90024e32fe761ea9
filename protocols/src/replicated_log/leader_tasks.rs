//! [`LeaderElection`], and the tasks and cluster singletons that run only on the leader.

use std::fmt;
use std::future::{pending, ready};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use greenroom::{Actor, ActorRef, SpawnError, System};
use tokio::time::sleep;

use super::error::ProposeError;
use super::external::Election;
use super::handle::ReplicatedLog;
use super::leader_lease::{LeaderInfo, LeaderLease, Leadership};
use super::state_machine::StateMachine;

type LeaderQuery = BoxFuture<'static, Result<Option<LeaderInfo>, ProposeError>>;

/// A handle to this node's part in a leader election: that of a [log](LogElectionExt::election),
/// or one [without a log](Self::new), such as a Kubernetes Lease. Cheap to clone.
#[derive(Clone)]
pub struct LeaderElection {
    lease: Arc<LeaderLease>,
    leader: Arc<dyn Fn() -> LeaderQuery + Send + Sync>,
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
        self.election().wait_for_leadership().await
    }

    /// Runs `task` each time this node becomes the leader, and cancels it when the node loses
    /// leadership. Use it for work such as a scheduler or a cleanup job. Returns when the replica
    /// stops, for example after a disk failure.
    ///
    /// The task can briefly run on two nodes, because a paused leader has not yet noticed that its
    /// lease has expired. Protect external effects with a [fencing token](Leadership::fence).
    ///
    /// # Cancel safety
    ///
    /// Cancelling this future cancels the running task.
    pub async fn while_leading(&self, task: impl AsyncFn(Leadership)) {
        self.election().while_leading(task).await;
    }

    /// Runs a cluster singleton. The actor that `factory` creates is spawned as `name` on the
    /// leader, and is killed when that node loses leadership. If it stops or fails to start, it is
    /// started again after 1 s. Call this on every node. It returns when the replica stops.
    ///
    /// A node that [resigns](Self::resign), as it does in a shutdown, first stops the actor
    /// gracefully, for up to the system's [`stop_grace`](System::stop_grace).
    ///
    /// To be discoverable, the actor should register with the
    /// [receptionist](greenroom::System::receptionist) when it starts. Protect its external effects
    /// with a [fencing token](Leadership::fence), as with [`while_leading`](Self::while_leading).
    ///
    /// ```no_run
    /// # use greenroom::prelude::*;
    /// # use greenroom::replicated_log::{KeyValue, Leadership, ReplicatedLog};
    /// struct Scheduler(Leadership);
    ///
    /// #[actor]
    /// impl Scheduler {
    ///     #[message]
    ///     fn tick(&mut self) { println!("running on the leader only") }
    /// }
    ///
    /// # async fn demo(log: ReplicatedLog<KeyValue>, system: System) {
    /// tokio::spawn(async move { log.singleton(&system, "scheduler", Scheduler).await });
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`SpawnError`] if `name` is taken or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the actor is killed.
    #[doc(alias = "ClusterSingleton")]
    pub async fn singleton<B: Actor>(
        &self,
        system: &System,
        name: &str,
        factory: impl Fn(Leadership) -> B + Clone + Send + 'static,
    ) -> Result<(), SpawnError> {
        self.election().singleton(system, name, factory).await
    }
}

/// Access to the [`LeaderElection`] of a [`ReplicatedLog`].
pub trait LogElectionExt {
    /// Returns a handle to the election of this log's leader.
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
        LeaderElection {
            lease: Arc::clone(self.backend.lease()),
            leader: Arc::new(leader),
        }
    }
}

impl LeaderElection {
    /// Creates a handle to `election`, which has stopped once it [closes](LeaderLease::close) its
    /// lease.
    pub fn new(election: impl Election) -> Self {
        Self {
            lease: Arc::clone(election.lease()),
            leader: Arc::new(move || ready(Ok(election.leader())).boxed()),
        }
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
    pub async fn while_leading(&self, task: impl AsyncFn(Leadership)) {
        while let Ok(leadership) = self.wait_for_leadership().await {
            let current = leadership.clone();
            let task = async {
                task(current).await;
                // Do not run a finished task again within the same leadership.
                pending::<()>().await;
            };
            select(pin!(leadership.lost()), pin!(task)).await;
        }
    }

    /// Runs a cluster singleton on the leader, like [`ReplicatedLog::singleton`].
    ///
    /// # Errors
    ///
    /// Returns [`SpawnError`] if `name` is taken or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the actor is killed.
    pub async fn singleton<B: Actor>(
        &self,
        system: &System,
        name: &str,
        factory: impl Fn(Leadership) -> B + Clone + Send + 'static,
    ) -> Result<(), SpawnError> {
        const RESTART_DELAY: Duration = Duration::from_secs(1);

        let mut has_cancelled_start = false;
        while let Ok(leadership) = self.wait_for_leadership().await {
            let Some(_running) = self.lease.start_singleton(system.stop_grace()) else {
                break;
            };

            let factory = factory.clone();
            let current = leadership.clone();
            let spawn = system.spawn(name, move || factory(current.clone()));
            let start = pin!(spawn.into_future());

            // Leadership can be lost while a slow actor is still starting.
            match select(start, pin!(leadership.lost())).await {
                Either::Left((Ok(actor), lost)) => {
                    has_cancelled_start = false;
                    let guard = KillOnDrop(actor);
                    let restart = async {
                        let must_stop = pin!(self.lease.singletons_must_stop());
                        match select(pin!(guard.0.terminated()), must_stop).await {
                            Either::Left(_) => sleep(RESTART_DELAY).await,
                            Either::Right(((), terminated)) => {
                                guard.0.stop();
                                terminated.await;
                            }
                        }
                    };

                    select(lost, pin!(restart)).await;
                    guard.0.kill();
                    guard.0.terminated().await;
                }
                Either::Left((Err(error), _)) => {
                    let failure = match error {
                        SpawnError::Failed(failure) => format!("{failure:#}"),
                        SpawnError::Stopped => error.to_string(),
                        // The actor of a cancelled start keeps its name until it has terminated.
                        SpawnError::NameTaken(_) if has_cancelled_start => error.to_string(),
                        _ => return Err(error),
                    };
                    tracing::error!(name, %failure, "singleton failed to start; retrying in 1 s");
                    sleep(RESTART_DELAY).await;
                }
                Either::Right(_) => has_cancelled_start = true,
            }
        }

        Ok(())
    }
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
