//! Tasks and cluster singletons that run only on the leader.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use greenroom::{Actor, ActorRef, SpawnError, System};
use tokio::time::sleep;

use super::error::ProposeError;
use super::handle::ReplicatedLog;
use super::leader_lease::Leadership;
use super::state_machine::StateMachine;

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
        loop {
            let lease = self.0.lease();
            let changed = lease.changed();
            if let Some(leadership) = lease.leadership() {
                return Ok(leadership);
            }
            if lease.is_closed() {
                return Err(ProposeError::Stopped);
            }
            changed.await;
        }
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

    /// Runs a cluster singleton. The actor that `factory` creates is spawned as `name` on the
    /// leader, and is killed when that node loses leadership. If it stops or fails to start, it is
    /// started again after 1 s. Call this on every node. It returns when the replica stops.
    ///
    /// To be discoverable, the actor should register with the
    /// [receptionist](greenroom::System::receptionist) when it starts. Protect its external effects
    /// with a [fencing token](Leadership::fence), as with [`while_leading`](Self::while_leading).
    ///
    /// ```no_run
    /// # use greenroom::prelude::*;
    /// # use greenroom_protocols::replicated_log::{KeyValue, Leadership, ReplicatedLog};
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
        const RESTART_DELAY: Duration = Duration::from_secs(1);
        while let Ok(leadership) = self.wait_for_leadership().await {
            let (factory, current) = (factory.clone(), leadership.clone());
            let start = system.spawn(name, move || factory(current.clone()));
            let start = pin!(start.into_future());
            // Leadership can be lost while a slow actor is still starting.
            match select(start, pin!(leadership.lost())).await {
                Either::Left((Ok(actor), lost)) => {
                    let guard = KillOnDrop(actor);
                    let restart = async {
                        guard.0.terminated().await;
                        sleep(RESTART_DELAY).await;
                    };
                    select(lost, pin!(restart)).await;
                    guard.0.kill();
                    guard.0.terminated().await;
                }
                Either::Left((Err(SpawnError::Failed(failure)), _)) => {
                    tracing::error!(
                        name,
                        failure = format_args!("{failure:#}"),
                        "singleton failed to start; retrying in 1 s"
                    );
                    sleep(RESTART_DELAY).await;
                }
                Either::Left((Err(error), _)) => return Err(error),
                Either::Right(_) => {}
            }
        }
        Ok(())
    }
}

/// A guard that kills an actor when it is dropped.
pub(crate) struct KillOnDrop<M: Send + 'static>(pub(crate) ActorRef<M>);

impl<M: Send + 'static> Drop for KillOnDrop<M> {
    fn drop(&mut self) {
        self.0.kill();
    }
}
