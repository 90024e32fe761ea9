//! [`Seat`]: a participant, as who runs it sees it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use greenroom::{ActorRef, AskError, SpawnError, System};
use greenroom_protocols_core::two_phase::{Decision, Participant as Machine, TwoPhaseConfig};

use super::TransactionId;
use super::discovery::{EncodedOperations, ParticipantKey, PartyName};
use super::participant::{ParticipantFactory, ParticipantHost, ParticipantMsg};
use super::recovery::{RecoveryMsg, RecoverySupervisor};
use super::resource::ResourceManager;
use crate::driver::DriverMsg;

/// A participant that takes part in transactions, until its system ends. Cheap to clone.
pub struct Participant<P: ResourceManager> {
    resource: Arc<P>,
    supervisor: ActorRef<RecoveryMsg<ParticipantHost<P>>>,
}

/// A transaction whose end a participant does not know yet, and has to wait for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InDoubt {
    /// Which one. Its coordinator knows its end, or will decide it.
    pub id: TransactionId,
    /// Who takes part in it too, and may know its end.
    pub other_participants: Vec<PartyName>,
    /// For how long it has been in doubt here, in this life.
    pub age: Duration,
    /// What nobody else can use meanwhile.
    pub locks: Vec<String>,
}

impl<W> ParticipantKey<W> {
    /// Takes part in transactions under this name.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: what it keeps can't be used, or the name can't be one or is taken.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it takes no part.
    pub async fn open<P: ResourceManager<Operation = W>>(
        &self,
        system: &System,
        resource: Arc<P>,
        config: TwoPhaseConfig,
    ) -> Result<Participant<P>, SpawnError> {
        let factory = ParticipantFactory(Arc::clone(&resource), config);
        let supervisor = RecoverySupervisor::spawn(system, self.name(), factory).await?;
        Ok(Participant {
            resource,
            supervisor,
        })
    }
}

impl<P: ResourceManager> Participant<P> {
    /// The transactions whose end it does not know, and what they have locked: the oldest first.
    ///
    /// # Errors
    ///
    /// [`AskError`], if it has ended, or can't use what it keeps now.
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn in_doubt(&self) -> Result<Vec<InDoubt>, AskError> {
        let query = DriverMsg::query(|machine: &Machine<PartyName, EncodedOperations>, now| {
            let in_doubt = machine.in_doubt().map(|transaction| InDoubt {
                id: transaction.id.clone(),
                other_participants: transaction.other_participants.iter().cloned().collect(),
                age: now.saturating_sub(transaction.since),
                locks: Vec::new(),
            });
            in_doubt.collect::<Vec<_>>()
        });
        let mut in_doubt = self
            .supervisor
            .ask(|reply| RecoveryMsg::Forward(query(reply)))
            .await?;
        for transaction in &mut in_doubt {
            transaction.locks = self.resource.locks(&transaction.id).await;
        }
        in_doubt.sort_by_key(|transaction| std::cmp::Reverse(transaction.age));
        Ok(in_doubt)
    }

    /// Ends a transaction that is [in doubt](Self::in_doubt) and stays so, since its coordinator
    /// has lost its journal and no other participant knows more: for people, who have found out
    /// what the others have done. Against that, one place has what another has not. One that is
    /// committed, and of which nothing is known here any more, is taken for done.
    ///
    /// # Errors
    ///
    /// [`AskError`], if it has ended.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may end so or not.
    pub async fn resolve_heuristically(
        &self,
        id: TransactionId,
        decision: Decision,
    ) -> Result<(), AskError> {
        let resolve = |reply| {
            RecoveryMsg::Forward(DriverMsg::Host(ParticipantMsg::ResolveHeuristically(
                id, decision, reply,
            )))
        };
        self.supervisor.ask(resolve).await
    }

    /// Waits until nothing is in doubt, and nothing under way: after a restart, or before a look at
    /// what is there. That never comes while others begin more and more.
    ///
    /// # Errors
    ///
    /// [`AskError`], if it has ended, or can't use what it keeps now.
    ///
    /// # Cancel safety
    ///
    /// Waiting changes nothing.
    pub async fn wait_idle(&self) -> Result<(), AskError> {
        let wait_idle =
            |reply| RecoveryMsg::Forward(DriverMsg::Host(ParticipantMsg::WaitIdle(reply)));
        self.supervisor.ask(wait_idle).timeout(Duration::MAX).await
    }
}

impl<P: ResourceManager> Clone for Participant<P> {
    fn clone(&self) -> Self {
        Self {
            resource: Arc::clone(&self.resource),
            supervisor: self.supervisor.clone(),
        }
    }
}

impl<P: ResourceManager> fmt::Debug for Participant<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Seat")
            .field(&self.supervisor.path())
            .finish()
    }
}
