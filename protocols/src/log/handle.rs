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
use greenroom_protocols_core::raft::Duty;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::application::Application;
use super::builder::LogBuilder;
use super::embedded::Embedded;
use super::errors::ProposeError;
use super::leadership::Leadership;
use super::port::{Leader, ReplicatedLog};
use super::ways::{Neighbours, Ways};

/// For so long it is waited that somebody leads: several elections.
const PATIENCE: Duration = Duration::from_secs(5);

/// Before it is tried again.
const PAUSE: Duration = Duration::from_millis(20);

/// A replicated log, and the application that it is kept for, at one node. Cheap to clone.
pub struct Log<A: Application>(pub(super) Arc<dyn ReplicatedLog<A>>);

impl<A: Application> Log<A> {
    /// Prepares a replica of this log at a node.
    pub fn of(node: &Node, name: &str) -> LogBuilder<A> {
        LogBuilder::new(Ways::Nodes(node.clone()), name)
    }

    /// Prepares a replica of this log beside others in the same process, where it has this name.
    pub fn beside(neighbours: &Neighbours, me: NodeName, name: &str) -> LogBuilder<A> {
        LogBuilder::new(Ways::Process(me, neighbours.clone()), name)
    }

    /// The log that this engine keeps.
    pub fn on(engine: impl ReplicatedLog<A>) -> Self {
        Self(Arc::new(engine))
    }

    /// What only the embedded Raft tells and does; `None` on another engine.
    #[must_use]
    pub fn embedded(&self) -> Option<&Embedded<A>> {
        let engine: &dyn Any = &*self.0;
        engine.downcast_ref()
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
    pub async fn propose(&self, command: &A::Command) -> Result<A::Answer, ProposeError> {
        let command = codec::encode(A::VERSION, command);
        let command = Bytes::from(command.map_err(ProposeError::Unreadable)?);
        patiently(|| self.0.propose(command.clone())).await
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
        look: impl Fn(&A) -> R + Clone + Send + 'static,
    ) -> Result<R, ProposeError> {
        patiently(|| {
            let (look, (show, seen)) = (look.clone(), oneshot::channel());
            let look = Box::new(move |application: &A| {
                // It is not the engine's fault, and without an answer nobody waits.
                let seen = catch_unwind(AssertUnwindSafe(|| look(application)));
                let _ = seen.map(|seen| show.send(seen));
            });
            async {
                self.0.read(look).await?;
                seen.await.map_err(|_| ProposeError::Unknown)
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
    pub async fn leader(&self) -> Result<Option<Leader>, ProposeError> {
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
    pub async fn change(&self, members: BTreeMap<NodeName, Duty>) -> Result<(), ProposeError> {
        self.0.change(members).await
    }
}

/// Tries until somebody leads.
async fn patiently<R, F: Future<Output = Result<R, ProposeError>>>(
    attempt: impl Fn() -> F,
) -> Result<R, ProposeError> {
    let mut until = None;
    loop {
        let result = attempt().await;
        if !matches!(result, Err(ProposeError::NoLeader))
            || *until.get_or_insert_with(|| Instant::now() + PATIENCE) < Instant::now()
        {
            return result;
        }
        sleep(PAUSE).await;
    }
}

impl<A: Application> Clone for Log<A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<A: Application> fmt::Debug for Log<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Log").field(&self.0).finish()
    }
}
