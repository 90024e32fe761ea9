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
use greenroom_protocols_core::raft::{Configuration, Event, Input, MemberKind, Raft, ReplicaId};
use tokio::time::sleep;

use super::backend::{ConsensusBackend, LeaderInfo, ReadFn};
use super::error::ProposeError;
use super::host::{ReplicaHost, ReplicaMsg, validate_command};
use super::leadership::LeaderLease;
use super::state_machine::StateMachine;
use crate::driver::DriverMsg;

/// A log on the embedded Raft, for what only that one tells and does; see
/// [`Log::embedded`](super::Log::embedded).
pub struct RaftHandle<A: StateMachine> {
    pub(super) driver: ActorRef<DriverMsg<ReplicaHost<A>>>,
    pub(super) events: Topic<Event>,
    pub(super) lease: Arc<LeaderLease>,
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
    pub last_index: u64,
    /// The number of the last one that all will have.
    pub commit_index: u64,
}

/// For answers that are on their way when there is another leader.
const LEADER_CHANGE_GRACE_PERIOD: Duration = Duration::from_millis(100);

impl<A: StateMachine> RaftHandle<A> {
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
    pub async fn transfer_leader(&self, to: ReplicaId) -> Result<(), ProposeError> {
        let result = self
            .driver
            .tell(DriverMsg::Input(Input::TransferLeader(to)))
            .await;
        result.map_err(|_| ProposeError::Stopped)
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
        let status = DriverMsg::query(|raft: &Raft<Bytes>, _| Status {
            members: raft.configuration().clone(),
            leader: raft.leader().cloned(),
            term: raft.term(),
            last_index: raft.last_entry_id().index,
            commit_index: raft.commit_index(),
        });
        let status = self.driver.ask(status).await;
        status.map_err(|_| ProposeError::Stopped)
    }

    async fn propose_command(&self, command: Bytes) -> Result<A::Response, ProposeError> {
        validate_command::<A>(&command)?;
        let response = self.ask(|reply| ReplicaMsg::Propose(command, reply));
        let Some(leader_changed) = self.lease.leader_changed() else {
            return response.await;
        };
        // What was handed on to a leader that is gone has no answer, and this node finds out sooner
        // than a time-out. In a box, since who asks the leader does without it.
        let abandoned = leader_changed
            .then(|()| sleep(LEADER_CHANGE_GRACE_PERIOD))
            .boxed();
        match select(pin!(response), abandoned).await {
            Either::Left((response, _)) => response,
            Either::Right(_) => Err(ProposeError::Unknown),
        }
    }

    async fn ask<R: Send + 'static>(
        &self,
        make_message: impl FnOnce(Reply<Result<R, ProposeError>>) -> ReplicaMsg<A>,
    ) -> Result<R, ProposeError> {
        let request = self
            .driver
            .ask(|reply| DriverMsg::Host(make_message(reply)));
        request
            .await
            .unwrap_or_else(|error| match self.halted.get() {
                Some(cause) => Err(ProposeError::Halted(cause.clone())),
                None => Err(map_ask_error(&error)),
            })
    }
}

fn map_ask_error(error: &AskError) -> ProposeError {
    match error.outcome() {
        _ if matches!(error, AskError::Stopped) => ProposeError::Stopped,
        Outcome::Refused => ProposeError::Overloaded,
        _ => ProposeError::Unknown,
    }
}

impl<A: StateMachine> ConsensusBackend<A> for RaftHandle<A> {
    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<A::Response, ProposeError>> {
        self.propose_command(command).boxed()
    }

    fn read(&self, read: ReadFn<A>) -> BoxFuture<'_, Result<(), ProposeError>> {
        let make_message = |reply: Reply<_>| {
            ReplicaMsg::Read(Box::new(|state_machine| {
                reply.send(state_machine.map(read))
            }))
        };
        self.ask(make_message).boxed()
    }

    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>> {
        async {
            let status = self.status().await?;
            Ok(status.leader.map(|leader| LeaderInfo {
                node: leader.node.to_string(),
                term: status.term,
            }))
        }
        .boxed()
    }

    fn lease(&self) -> &Arc<LeaderLease> {
        &self.lease
    }

    fn change_membership(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.ask(|reply| ReplicaMsg::ChangeMembership(members, reply))
            .boxed()
    }
}

impl<A: StateMachine> fmt::Debug for RaftHandle<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RaftHandle")
            .field(&self.driver.path())
            .finish()
    }
}
