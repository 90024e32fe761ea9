//! [`Log`]: a replicated log, as a service uses it.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec;
use greenroom::remote::Node;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::MemberKind;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::backend::{ConsensusBackend, LeaderInfo};
use super::builder::ReplicatedLogBuilder;
use super::error::ProposeError;
use super::leadership::Leadership;
use super::raft_handle::RaftHandle;
use super::state_machine::StateMachine;
use super::transport::{InProcessNetwork, Transport};

/// For so long it is waited that somebody leads: several elections.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Before it is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A replicated log, and the application that it is kept for, at one node. Cheap to clone.
#[doc(alias = "Raft", alias = "consensus")]
pub struct ReplicatedLog<A: StateMachine>(pub(super) Arc<dyn ConsensusBackend<A>>);

impl<A: StateMachine> ReplicatedLog<A> {
    /// Prepares a replica of this log at a node.
    pub fn builder(node: &Node, name: &str) -> ReplicatedLogBuilder<A> {
        ReplicatedLogBuilder::new(Transport::Remote(node.clone()), name)
    }

    /// Prepares a replica of this log beside others in the same process, where it has this name.
    pub fn builder_in_process(
        network: &InProcessNetwork,
        node_name: NodeName,
        name: &str,
    ) -> ReplicatedLogBuilder<A> {
        ReplicatedLogBuilder::new(Transport::InProcess(node_name, network.clone()), name)
    }

    /// The log that this engine keeps.
    pub fn from_backend(backend: impl ConsensusBackend<A>) -> Self {
        Self(Arc::new(backend))
    }

    /// What only the embedded Raft tells and does; `None` on another engine.
    #[must_use]
    pub fn raft_handle(&self) -> Option<&RaftHandle<A>> {
        let backend: &dyn Any = &*self.0;
        backend.downcast_ref()
    }

    /// Has a command carried out, by all replicas, and says what came of it. Any of them can be
    /// asked; it is waited up to five seconds for one to lead.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. After [`Unknown`](ProposeError::Unknown) it may have been carried out.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may be carried out or not.
    pub async fn propose(&self, command: &A::Command) -> Result<A::Response, ProposeError> {
        let command = codec::encode(A::VERSION, command);
        let command = Bytes::from(command.map_err(ProposeError::InvalidCommand)?);
        retry_until_leader(|| self.0.propose(command.clone())).await
    }

    /// Looks at what the application has come to, with all that was done before this call,
    /// wherever that was.
    ///
    /// # Errors
    ///
    /// [`ProposeError`], if nobody leads or the replica has ended; also
    /// [`Unknown`](ProposeError::Unknown), if `look` panics.
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn read<R: Send + 'static>(
        &self,
        query: impl Fn(&A) -> R + Clone + Send + 'static,
    ) -> Result<R, ProposeError> {
        retry_until_leader(|| {
            let (query, (tx, rx)) = (query.clone(), oneshot::channel());
            let query = Box::new(move |state_machine: &A| {
                // It is not the engine's fault, and without an answer nobody waits.
                let result = catch_unwind(AssertUnwindSafe(|| query(state_machine)));
                let _ = result.map(|value| tx.send(value));
            });
            async {
                self.0.read(query).await?;
                rx.await.map_err(|_| ProposeError::Unknown)
            }
        })
        .await
    }

    /// Who leads, as far as this node knows: another one may lead meanwhile. For people to look at,
    /// and to send requests there; what only a leader may do takes a
    /// [leadership](Self::leadership).
    ///
    /// # Errors
    ///
    /// [`Ended`](ProposeError::Ended), if the replica has.
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn leader(&self) -> Result<Option<LeaderInfo>, ProposeError> {
        self.0.leader().await
    }

    /// That this node leads, if it does.
    #[must_use]
    pub fn leadership(&self) -> Option<Leadership> {
        self.0.lease().leadership()
    }

    /// Lets these nodes keep the log from now on, all at once: who is named and takes part stays,
    /// and who is not named goes. Who is new can't be named: it joins by itself when it is
    /// started, and votes once it has caught up. Call it where the log [is led](Self::led), or it
    /// is refused.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. After [`Unknown`](ProposeError::Unknown) it may be so or not.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may happen or not.
    pub async fn change_membership(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> Result<(), ProposeError> {
        self.0.change_membership(members).await
    }
}

/// Tries until somebody leads.
async fn retry_until_leader<R, F: Future<Output = Result<R, ProposeError>>>(
    attempt: impl Fn() -> F,
) -> Result<R, ProposeError> {
    let mut deadline = None;
    loop {
        let result = attempt().await;
        if !matches!(result, Err(ProposeError::NoLeader))
            || *deadline.get_or_insert_with(|| Instant::now() + LEADER_WAIT_TIMEOUT)
                < Instant::now()
        {
            return result;
        }
        sleep(RETRY_DELAY).await;
    }
}

impl<A: StateMachine> Clone for ReplicatedLog<A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<A: StateMachine> fmt::Debug for ReplicatedLog<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReplicatedLog").field(&self.0).finish()
    }
}
