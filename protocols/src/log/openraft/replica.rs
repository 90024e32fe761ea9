//! [`Openraft`]: a log that openraft keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, ready, select};
use greenroom::ActorRef;
use greenroom_machine::NodeName;
use openraft::error::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, LogIdOptionExt, Raft, RaftTypeConfig, ServerState};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::lease::follow;
use super::machine::{StateMachine, Task, with};
use super::types::Types;
use crate::log::application::decode_answer;
use crate::log::proposing::check;
use crate::log::{Application, Duty, Leader, Lease, LogId, Look, ProposeError, ReplicatedLog};

/// For so long an answer is waited for: openraft's leader waits for a majority without an end.
const PATIENCE: Duration = Duration::from_secs(5);

/// A log that openraft keeps, at one node, for [`Log::on`](crate::log::Log::on). Cheap to clone.
pub struct Openraft<A: Application, C: Types> {
    raft: Arc<Raft<C>>,
    /// Not the state machine, whose claim on the journal must end when openraft does.
    application: ActorRef<Task<A>>,
    forward: Arc<Forward<C>>,
    lease: Arc<Lease>,
}

type Forward<C> = dyn Fn(<C as RaftTypeConfig>::NodeId, Request) -> Answer + Send + Sync;

type Answer = BoxFuture<'static, Result<Bytes, ProposeError>>;

/// What a node asks of the one that leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    /// To have a command carried out.
    Propose(Bytes),
    /// To say up to which entry a reader has to see all.
    Barrier,
}

impl<A: Application, C: Types> Openraft<A, C> {
    /// The log of this `Raft`, which was made with this machine. Its [epochs](crate::Epoch) have
    /// this scope, at all nodes.
    ///
    /// What `forward` is handed goes to the node of that number, which leads, and to
    /// [`serve`](Self::serve) there. If it can't be reached, that is [`ProposeError::NoLeader`]; if
    /// it does not answer, [`ProposeError::Unknown`].
    ///
    /// A [fatal error](greenroom::System::fail) of the state machine's system shuts `raft` down.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    pub fn new<F>(
        raft: Raft<C>,
        machine: StateMachine<A, C>,
        log: LogId,
        forward: impl Fn(C::NodeId, Request) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Bytes, ProposeError>> + Send + 'static,
    {
        let lease = Lease::new(Instant::now());
        let following = tokio::spawn(follow(&raft, log, Arc::clone(&lease)));
        let (raft, failed) = (Arc::new(raft), machine.system.failed());
        // Weak, so that openraft still ends when its last handle is dropped.
        let weak = Arc::downgrade(&raft);
        tokio::spawn(async move {
            if let Either::Right(_) = select(following, pin!(failed)).await
                && let Some(raft) = weak.upgrade()
            {
                // An error means that it has ended already.
                let _ = raft.shutdown().await;
            }
        });
        Self {
            raft,
            application: machine.keeper,
            forward: Arc::new(move |leader, request| forward(leader, request).boxed()),
            lease,
        }
    }

    /// Does what another node asks of this one, which leads.
    ///
    /// # Errors
    ///
    /// [`ProposeError`], which the other one is to be told.
    ///
    /// # Cancel safety
    ///
    /// Dropped, a command may be carried out or not.
    #[expect(clippy::missing_panics_doc, reason = "a number has a form")]
    pub async fn serve(&self, request: Request) -> Result<Bytes, ProposeError> {
        match request {
            Request::Propose(command) => {
                check::<A>(&command)?;
                let led = self.leads();
                match self.raft.client_write(command).await {
                    Ok(written) => {
                        postcard::from_bytes(&written.data).unwrap_or(Err(ProposeError::Unknown))
                    }
                    // It may be in the log of somebody who leads later.
                    Err(RaftError::APIError(_)) if led => Err(ProposeError::Unknown),
                    Err(error) => Err(refused(&error)),
                }
            }
            Request::Barrier => {
                let read = self.raft.get_read_log_id().await;
                let (last, _) = read.map_err(|error| refused(&error))?;
                let index = postcard::to_allocvec(&last.index());
                Ok(index.expect("memory takes it").into())
            }
        }
    }

    fn leads(&self) -> bool {
        self.raft.metrics().borrow().state == ServerState::Leader
    }

    /// Has the leader do something, wherever that is.
    async fn ask(&self, request: Request) -> Result<Bytes, ProposeError> {
        let (me, leader) = {
            let metrics = self.raft.metrics();
            let now = metrics.borrow();
            (now.id.clone(), now.current_leader.clone())
        };
        let answer = match leader {
            None => return Err(ProposeError::NoLeader),
            Some(leader) if leader == me => self.serve(request).boxed(),
            Some(leader) => (self.forward)(leader, request),
        };
        let answer = timeout(PATIENCE, answer).await;
        answer.unwrap_or(Err(ProposeError::Unknown))
    }

    /// Looks at the application of this node once it has all that the leader has committed.
    async fn look(&self, look: Look<A>) -> Result<(), ProposeError> {
        let index = self.ask(Request::Barrier).await?;
        let index = postcard::from_bytes(&index).map_err(|_| ProposeError::NoLeader)?;
        let applied = self.raft.wait(Some(PATIENCE));
        let applied =
            applied.applied_index_at_least(index, "all is there that a reader has to see");
        applied.await.map_err(|_| ProposeError::NoLeader)?;
        let looked = with(&self.application, |application| look(application)).await;
        looked.map_err(|_| ProposeError::Ended)
    }

    /// Lets these members keep the log, as far as they take part.
    async fn keep(&self, members: BTreeMap<NodeName, Duty>) -> Result<(), ProposeError> {
        let now = Arc::clone(&self.raft.metrics().borrow().membership_config);
        let is_known = |name: &NodeName| now.nodes().any(|(id, _)| id.to_string() == name.as_str());
        if let Some(name) = members.keys().find(|name| !is_known(name)) {
            return Err(ProposeError::Members(format!("{name} does not take part")));
        }
        if members.values().any(|duty| *duty == Duty::Witness) {
            let why = "openraft has no witnesses: make it a learner, or a voter";
            return Err(ProposeError::Members(why.to_owned()));
        }
        let (mut voters, mut leaving) = (BTreeSet::new(), BTreeSet::new());
        for (id, _) in now.nodes() {
            let name = id.to_string();
            match members.iter().find(|(it, _)| it.as_str() == name) {
                Some((_, Duty::Learner)) => {}
                Some(_) => drop(voters.insert(id.clone())),
                None => drop(leaving.insert(id.clone())),
            }
        }
        let led = self.leads();
        let changed = self.raft.change_membership(voters, true).await;
        changed.map_err(|error| match error {
            RaftError::APIError(ClientWriteError::ChangeMembershipError(why)) => {
                ProposeError::Members(why.to_string())
            }
            // Its first step may be in the log.
            RaftError::APIError(_) if led => ProposeError::Unknown,
            error => refused(&error),
        })?;
        if !leaving.is_empty() {
            let leave = ChangeMembers::RemoveNodes(leaving);
            let left = self.raft.change_membership(leave, true).await;
            // Their voices are gone already.
            left.map_err(|_| ProposeError::Unknown)?;
        }
        Ok(())
    }
}

fn refused<N: openraft::NodeId, E>(error: &RaftError<N, E>) -> ProposeError {
    match error {
        RaftError::Fatal(_) => ProposeError::Ended,
        RaftError::APIError(_) => ProposeError::NoLeader,
    }
}

impl<A: Application, C: Types> ReplicatedLog<A> for Openraft<A, C> {
    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<A::Answer, ProposeError>> {
        async {
            // Here too: the way to the leader may not take so much.
            check::<A>(&command)?;
            let answer = self.ask(Request::Propose(command)).await?;
            decode_answer::<A>(&answer)
        }
        .boxed()
    }

    fn read(&self, look: Look<A>) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.look(look).boxed()
    }

    fn leader(&self) -> BoxFuture<'_, Result<Option<Leader>, ProposeError>> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow();
        let leader = now.current_leader.as_ref().map(|leader| Leader {
            node: leader.to_string(),
            term: now.current_term,
        });
        let is_running = now.running_state.as_ref().map_err(|_| ProposeError::Ended);
        ready(is_running.map(|()| leader)).boxed()
    }

    fn lease(&self) -> &Arc<Lease> {
        &self.lease
    }

    fn change(&self, members: BTreeMap<NodeName, Duty>) -> BoxFuture<'_, Result<(), ProposeError>> {
        // Dropped half-way, it would leave two groups that both have to agree.
        let replica = self.clone();
        let changing = async move { replica.keep(members).await };
        async {
            let changed = timeout(PATIENCE, tokio::spawn(changing)).await;
            changed.map_or(Err(ProposeError::Unknown), |it| {
                it.unwrap_or(Err(ProposeError::Ended))
            })
        }
        .boxed()
    }
}

impl<A: Application, C: Types> Clone for Openraft<A, C> {
    fn clone(&self) -> Self {
        Self {
            raft: Arc::clone(&self.raft),
            application: self.application.clone(),
            forward: Arc::clone(&self.forward),
            lease: Arc::clone(&self.lease),
        }
    }
}

impl<A: Application, C: Types> fmt::Debug for Openraft<A, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.raft.metrics().borrow().id.clone();
        f.debug_tuple("Openraft").field(&id).finish()
    }
}
