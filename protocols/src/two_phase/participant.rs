//! [`Host`] of a participant's machine.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use greenroom::{
    ActorRef, ActorResult, AskError, Context, Failure, Reply, SpawnError, System, codec,
};
use greenroom_protocols_core::two_phase::{
    Decision, Participant as Machine, ParticipantInput, ParticipantOutput, TwoPhaseConfig,
};
use tokio::time::sleep;

use super::discovery::{EncodedOperations, ParticipantKey, PartyDirectory, PartyName, PeerEvent};
use super::recovery::{Recover, RecoveryMsg, RecoverySupervisor};
use super::resource::ResourceManager;
use super::{NoVoteReason, ParticipantRecord, TransactionId, Vote};
use crate::driver::{Driver, DriverMsg, Host};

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
        f.debug_tuple("Participant")
            .field(&self.supervisor.path())
            .finish()
    }
}

/// In so many transactions a participant takes part at a time, whatever it is set to: each may have
/// a task. With as many under way what nobody waits for is done at once.
const MAX_IN_FLIGHT: usize = 5_000;

/// Between two looks whether all has an end.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What a participant is told besides what happens to its machine.
enum ParticipantMsg {
    Peer(PeerEvent),
    /// This has become of what it wanted done, if its machine wants to know.
    TaskFinished(Result<Option<ParticipantInput<PartyName, EncodedOperations>>, Failure>),
    /// Somebody has decided in place of a coordinator.
    ResolveHeuristically(TransactionId, Decision, Reply<()>),
    /// Somebody wants to know when nothing is in doubt or under way.
    WaitIdle(Reply<()>),
}

/// What is around the machine of a participant.
struct ParticipantHost<P> {
    resource: Arc<P>,
    directory: PartyDirectory,
    /// How many works are under way.
    tasks_in_flight: usize,
}

/// A participant, and how long it waits for what.
struct ParticipantFactory<P>(Arc<P>, TwoPhaseConfig);

impl<P: ResourceManager> Recover for ParticipantFactory<P> {
    type Host = ParticipantHost<P>;

    async fn recover(
        &self,
        name: &PartyName,
    ) -> Result<(PartyName, Driver<ParticipantHost<P>>), Failure> {
        let Self(resource, config) = self;
        let log = resource.recover(name).await?;
        let mut config = config.clone();
        config.max_in_flight = config.max_in_flight.min(MAX_IN_FLIGHT);
        let machine = Machine::open(Duration::ZERO, log, config);
        let host = ParticipantHost {
            resource: Arc::clone(resource),
            directory: PartyDirectory::new(Arc::clone(name)),
            tasks_in_flight: 0,
        };
        Ok((PartyName::clone(name), Driver::new(machine, host)))
    }
}

impl<P: ResourceManager> ParticipantHost<P> {
    /// Does this beside what else happens.
    fn spawn_task(
        &mut self,
        task: impl Future<
            Output = Result<Option<ParticipantInput<PartyName, EncodedOperations>>, Failure>,
        > + Send
        + 'static,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        self.tasks_in_flight += 1;
        ctx.pipe_to_self(task, |result| {
            DriverMsg::Host(ParticipantMsg::TaskFinished(result.unwrap_or_else(Err)))
        })?;
        Ok(())
    }

    fn prepare(
        &mut self,
        record: ParticipantRecord,
        operations: &EncodedOperations,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let id = record.id().clone();
        let operations = operations
            .iter()
            .map(|operation| codec::decode(operation, 1, |stored| stored.unsupported()));
        let operations: Result<Vec<P::Operation>, _> = operations.collect();
        let resource = Arc::clone(&self.resource);
        let prepare = async move {
            let vote = match operations {
                Ok(operations) => resource.prepare(record, operations).await?,
                Err(error) => Vote::No(NoVoteReason::Declined(error.to_string())),
            };
            Ok(Some(ParticipantInput::Prepared(id, vote)))
        };
        self.spawn_task(prepare, ctx)
    }
}

impl<P: ResourceManager> Host for ParticipantHost<P> {
    type Machine = Machine<PartyName, EncodedOperations>;
    type Message = ParticipantMsg;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        PartyDirectory::register(ctx, |event| DriverMsg::Host(ParticipantMsg::Peer(event)))
    }

    async fn handle_message(
        &mut self,
        message: ParticipantMsg,
        machine: &Self::Machine,
        ctx: &mut Context<Driver<Self>>,
    ) -> Result<Option<ParticipantInput<PartyName, EncodedOperations>>, Failure> {
        match message {
            ParticipantMsg::Peer(event) => {
                let received = self.directory.receive(event);
                Ok(received.map(|(from, message)| ParticipantInput::Received(from, message)))
            }
            ParticipantMsg::TaskFinished(result) => {
                self.tasks_in_flight -= 1;
                result
            }
            ParticipantMsg::ResolveHeuristically(id, decision, reply) => {
                reply.send(());
                Ok(Some(ParticipantInput::HeuristicDecision(id, decision)))
            }
            ParticipantMsg::WaitIdle(reply) => {
                match self.tasks_in_flight == 0 && machine.is_idle() {
                    true => reply.send(()),
                    false => drop(ctx.pipe_to_self(sleep(IDLE_POLL_INTERVAL), |_| {
                        DriverMsg::Host(ParticipantMsg::WaitIdle(reply))
                    })?),
                }
                Ok(None)
            }
        }
    }

    async fn handle_output(
        &mut self,
        output: ParticipantOutput<PartyName, EncodedOperations>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            ParticipantOutput::Send(to, message) => self.directory.send(&to, message),
            ParticipantOutput::Prepare(record, operations) => {
                self.prepare(record, &operations, ctx)?
            }
            ParticipantOutput::Finish {
                record: entry,
                is_forced,
            } => {
                let resource = Arc::clone(&self.resource);
                let id = entry.id().clone();
                let finish = async move {
                    resource.finish(entry, is_forced).await?;
                    Ok(is_forced.then_some(ParticipantInput::Finished(id)))
                };
                match self.tasks_in_flight >= MAX_IN_FLIGHT && !is_forced {
                    true => drop(finish.await?),
                    false => self.spawn_task(finish, ctx)?,
                }
            }
            ParticipantOutput::PreparedStateLost(id) => tracing::error!(
                transaction = %id,
                "it is committed, and nothing is known of it here: what was kept is lost or older. \
                 Once that is mended, or can't be, resolve it"
            ),
        }
        Ok(())
    }
}
