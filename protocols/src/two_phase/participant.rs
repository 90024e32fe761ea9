//! [`Host`] of a participant's machine.

use std::sync::Arc;
use std::time::Duration;

use greenroom::codec;
use greenroom::{ActorResult, Context, Failure, Reply};
use greenroom_protocols_core::two_phase::{
    Decision, Participant as Machine, ParticipantInput, ParticipantOutput, TwoPhaseConfig,
};
use tokio::time::sleep;

use super::discovery::{EncodedOperations, PartyDirectory, PartyName, PeerEvent};
use super::recovery::Recover;
use super::resource::ResourceManager;
use super::{NoVoteReason, ParticipantRecord, TransactionId, Vote};
use crate::driver::{Driver, DriverMsg, Host};

/// In so many transactions a participant takes part at a time, whatever it is set to: each may have
/// a task. With as many under way what nobody waits for is done at once.
const MAX_IN_FLIGHT: usize = 5_000;

/// Between two looks whether all has an end.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What a participant is told besides what happens to its machine.
pub(super) enum ParticipantMsg {
    Peer(PeerEvent),
    /// This has become of what it wanted done, if its machine wants to know.
    TaskFinished(Result<Option<ParticipantInput<PartyName, EncodedOperations>>, Failure>),
    /// Somebody has decided in place of a coordinator.
    ResolveHeuristically(TransactionId, Decision, Reply<()>),
    /// Somebody wants to know when nothing is in doubt or under way.
    WaitIdle(Reply<()>),
}

/// What is around the machine of a participant.
pub(super) struct ParticipantHost<P> {
    resource: Arc<P>,
    directory: PartyDirectory,
    /// How many works are under way.
    tasks_in_flight: usize,
}

/// A participant, and how long it waits for what.
pub(super) struct ParticipantFactory<P>(pub(super) Arc<P>, pub(super) TwoPhaseConfig);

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
