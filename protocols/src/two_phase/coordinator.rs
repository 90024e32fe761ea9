//! [`Host`] of a coordinator's machine.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::{ActorResult, Context, Failure, Reply};
use greenroom_protocols_core::two_phase::{
    CommitError, Coordinator as Machine, CoordinatorInput, CoordinatorOutput, TwoPhaseConfig,
};

use super::decision_log::{DecisionBackend, DecisionStore};
use super::discovery::{EncodedOperations, PartyDirectory, PartyName, PeerEvent};
use super::recovery::Recover;
use crate::driver::{Driver, DriverMsg, Host};

/// Somebody wants these to do their works, or none of them.
pub(super) struct CommitRequest {
    pub(super) conflict_retries: u32,
    pub(super) operations: BTreeMap<PartyName, EncodedOperations>,
    pub(super) reply: Reply<Result<(), CommitError<PartyName>>>,
}

/// What a coordinator is told besides what happens to its machine.
pub(super) enum CoordinatorMsg {
    Peer(PeerEvent),
    Commit(CommitRequest),
    /// What it has decided can't be written down.
    StoreFailed(Failure),
}

/// What is around the machine of a coordinator.
pub(super) struct CoordinatorHost {
    directory: PartyDirectory,
    store: DecisionStore,
    /// Who waits for the end of which transaction.
    waiters: BTreeMap<u64, Reply<Result<(), CommitError<PartyName>>>>,
    last_request_id: u64,
}

/// A coordinator: where it writes down what it decides, and how long it waits for what.
pub(super) struct CoordinatorFactory {
    pub(super) backend: DecisionBackend,
    pub(super) config: TwoPhaseConfig,
    /// For a journal that is new.
    pub(super) new_journal_id: u64,
}

impl Recover for CoordinatorFactory {
    type Host = CoordinatorHost;

    async fn recover(
        &self,
        name: &PartyName,
    ) -> Result<(PartyName, Driver<CoordinatorHost>), Failure> {
        let recovered = DecisionStore::open(&self.backend, name, self.new_journal_id).await?;
        let (qualified_name, config) = (
            PartyName::clone(&recovered.qualified_name),
            self.config.clone(),
        );
        let machine = Machine::open(
            Duration::ZERO,
            qualified_name,
            recovered.epoch,
            recovered.log,
            config,
        );
        let host = CoordinatorHost {
            directory: PartyDirectory::new(PartyName::clone(&recovered.qualified_name)),
            store: recovered.store,
            waiters: BTreeMap::new(),
            last_request_id: 0,
        };
        Ok((recovered.qualified_name, Driver::new(machine, host)))
    }
}

impl Host for CoordinatorHost {
    type Machine = Machine<PartyName, EncodedOperations>;
    type Message = CoordinatorMsg;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        self.store.attach(ctx)?;
        PartyDirectory::register(ctx, |event| DriverMsg::Host(CoordinatorMsg::Peer(event)))
    }

    async fn handle_message(
        &mut self,
        message: CoordinatorMsg,
        _: &Self::Machine,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<CoordinatorInput<PartyName, EncodedOperations>>, Failure> {
        Ok(match message {
            CoordinatorMsg::Peer(event) => {
                let received = self.directory.receive(event);
                received.map(|(from, message)| CoordinatorInput::Received(from, message))
            }
            CoordinatorMsg::Commit(CommitRequest {
                conflict_retries: age,
                operations: works,
                reply,
            }) => {
                self.last_request_id += 1;
                self.waiters.insert(self.last_request_id, reply);
                let id = self.last_request_id;
                Some(CoordinatorInput::Begin {
                    id,
                    conflict_retries: age,
                    operations: works,
                })
            }
            CoordinatorMsg::StoreFailed(failure) => return Err(failure),
        })
    }

    async fn handle_output(
        &mut self,
        output: CoordinatorOutput<PartyName, EncodedOperations>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            CoordinatorOutput::Send(to, message) => self.directory.send(&to, message),
            CoordinatorOutput::Persist {
                seq: number,
                record,
                ..
            } => {
                self.store.write(number, record, ctx).await?;
            }
            CoordinatorOutput::Decided(id, outcome) => {
                let waiter = self.waiters.remove(&id);
                waiter
                    .into_iter()
                    .for_each(|reply| reply.send(outcome.clone()));
            }
        }
        Ok(())
    }
}
