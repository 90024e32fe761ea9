//! [`Embedded`]: a log on the embedded Raft.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use greenroom::codec::CodecError;
use greenroom::{ActorRef, AskError, Outcome, Reply, Topic};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{Configuration, Duty, Event, Input, Raft, ReplicaId};
use tokio::time::sleep;

use super::application::Application;
use super::errors::ProposeError;
use super::leadership::Lease;
use super::port::{Leader, Look, ReplicatedLog};
use super::proposing::check;
use super::replica::{Replica, Told};
use crate::driver::Drive;

/// A log on the embedded Raft, for what only that one tells and does; see
/// [`Log::embedded`](super::Log::embedded).
pub struct Embedded<A: Application> {
    pub(super) driver: ActorRef<Drive<Replica<A>>>,
    pub(super) events: Topic<Event>,
    pub(super) lease: Arc<Lease>,
    pub(super) halted: Arc<OnceLock<CodecError>>,
}

/// What a replica knows of its log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Who keeps the log.
    pub members: Configuration,
    /// Who leads.
    pub leader: Option<ReplicaId>,
    /// In which term: it rises with each election.
    pub term: u64,
    /// The number of the last entry that it has.
    pub last: u64,
    /// The number of the last one that all will have.
    pub committed: u64,
}

/// For answers that are on their way when there is another leader.
const GRACE: Duration = Duration::from_millis(100);

impl<A: Application> Embedded<A> {
    /// Tells whoever subscribes what happens at this replica.
    #[must_use]
    pub fn events(&self) -> Topic<Event> {
        self.events.clone()
    }

    /// Lets another voter lead, once it has all that this node has. Nothing happens where the log
    /// is not led; the [events](Self::events) tell what became of it.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Ended`].
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may happen or not.
    pub async fn transfer(&self, to: ReplicaId) -> Result<(), ProposeError> {
        let told = self.driver.tell(Drive::Input(Input::Transfer(to))).await;
        told.map_err(|_| ProposeError::Ended)
    }

    /// What this replica knows of the log.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Ended`].
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn status(&self) -> Result<Status, ProposeError> {
        let status = Drive::look(|raft: &Raft<Bytes>, _| Status {
            members: raft.configuration().clone(),
            leader: raft.leader().cloned(),
            term: raft.term(),
            last: raft.last().index,
            committed: raft.committed(),
        });
        let status = self.driver.ask(status).await;
        status.map_err(|_| ProposeError::Ended)
    }

    async fn write(&self, command: Bytes) -> Result<A::Answer, ProposeError> {
        check::<A>(&command)?;
        let answer = self.ask(|reply| Told::Propose(command, reply));
        let Some(replaced) = self.lease.replaced() else {
            return answer.await;
        };
        // What was handed on to a leader that is gone has no answer, and this node finds out sooner
        // than a time-out. In a box, since who asks the leader does without it.
        let gone = replaced.then(|()| sleep(GRACE)).boxed();
        match select(pin!(answer), gone).await {
            Either::Left((answer, _)) => answer,
            Either::Right(_) => Err(ProposeError::Unknown),
        }
    }

    async fn ask<R: Send + 'static>(
        &self,
        told: impl FnOnce(Reply<Result<R, ProposeError>>) -> Told<A>,
    ) -> Result<R, ProposeError> {
        let asked = self.driver.ask(|reply| Drive::Host(told(reply)));
        asked.await.unwrap_or_else(|error| match self.halted.get() {
            Some(cause) => Err(ProposeError::Halted(cause.clone())),
            None => Err(unanswered(&error)),
        })
    }
}

fn unanswered(error: &AskError) -> ProposeError {
    match error.outcome() {
        _ if matches!(error, AskError::Stopped) => ProposeError::Ended,
        Outcome::Refused => ProposeError::Busy,
        _ => ProposeError::Unknown,
    }
}

impl<A: Application> ReplicatedLog<A> for Embedded<A> {
    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<A::Answer, ProposeError>> {
        self.write(command).boxed()
    }

    fn read(&self, look: Look<A>) -> BoxFuture<'_, Result<(), ProposeError>> {
        let look =
            |reply: Reply<_>| Told::Look(Box::new(|application| reply.send(application.map(look))));
        self.ask(look).boxed()
    }

    fn leader(&self) -> BoxFuture<'_, Result<Option<Leader>, ProposeError>> {
        async {
            let status = self.status().await?;
            Ok(status.leader.map(|leader| Leader {
                node: leader.node.to_string(),
                term: status.term,
            }))
        }
        .boxed()
    }

    fn lease(&self) -> &Arc<Lease> {
        &self.lease
    }

    fn change(&self, members: BTreeMap<NodeName, Duty>) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.ask(|reply| Told::Change(members, reply)).boxed()
    }
}

impl<A: Application> fmt::Debug for Embedded<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Embedded")
            .field(&self.driver.path())
            .finish()
    }
}
