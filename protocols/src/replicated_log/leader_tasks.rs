//! What only the node does that leads.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use greenroom::{Actor, ActorRef, SpawnError, System};
use tokio::time::sleep;

use super::error::ProposeError;
use super::handle::ReplicatedLog;
use super::leadership::Leadership;
use super::state_machine::StateMachine;

impl<A: StateMachine> ReplicatedLog<A> {
    /// Waits until this node leads.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Ended`]: it never will.
    ///
    /// # Cancel safety
    ///
    /// Waiting changes nothing.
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

    /// Does something whenever this node leads, and drops it where it is when the node does no
    /// more: a scheduler, a clean-up, an actor that is there once. It ends when the replica does,
    /// as one whose disk has failed.
    ///
    /// For a moment two nodes can do it: one that stood still does not know yet that its time is
    /// over. What it has done elsewhere is to be [fenced](Leadership::fence).
    ///
    /// # Cancel safety
    ///
    /// Dropped, it ends where it is.
    pub async fn while_leading(&self, task: impl AsyncFn(Leadership)) {
        while let Ok(leadership) = self.wait_for_leadership().await {
            let current = leadership.clone();
            let task = async {
                task(current).await;
                // Once in each epoch.
                pending::<()>().await;
            };
            select(pin!(leadership.lost()), pin!(task)).await;
        }
    }

    /// Lets an actor be there once: it begins where the log is led, and is killed when that node
    /// leads it no more. Call it at each node. It goes on until the replica ends; one that fails to
    /// start, or ends, is started again, after a second.
    ///
    /// For others to find it, it registers itself with the
    /// [receptionist](greenroom::System::receptionist) when it has started. What it does elsewhere
    /// is to be [fenced](Leadership::fence), as with [`while_leading`](Self::while_leading).
    ///
    /// ```no_run
    /// # use greenroom::prelude::*;
    /// # use greenroom_protocols::replicated_log::{KeyValue, Leadership, ReplicatedLog};
    /// struct Scheduler(Leadership);
    ///
    /// #[actor]
    /// impl Scheduler {
    ///     #[message]
    ///     fn tick(&mut self) { println!("once in the cluster") }
    /// }
    ///
    /// # async fn demo(log: ReplicatedLog<KeyValue>, system: System) {
    /// tokio::spawn(async move { log.singleton(&system, "scheduler", Scheduler).await });
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`SpawnError`], if there can't be such an actor here: its name is taken, or the system shuts
    /// down.
    ///
    /// # Cancel safety
    ///
    /// Dropped, the actor is killed.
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
            // One that takes long to start may do so when somebody else leads.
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
                    tracing::error!(name, %failure, "a singleton did not start");
                    sleep(RESTART_DELAY).await;
                }
                Either::Left((Err(error), _)) => return Err(error),
                Either::Right(_) => {}
            }
        }
        Ok(())
    }
}

/// An actor that is killed when nobody sees to it any more.
pub(crate) struct KillOnDrop<M: Send + 'static>(pub(crate) ActorRef<M>);

impl<M: Send + 'static> Drop for KillOnDrop<M> {
    fn drop(&mut self) {
        self.0.kill();
    }
}
