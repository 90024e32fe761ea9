//! [`Book`]: where a coordinator writes down what it decides.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::{ActorRef, ActorResult, Context, Failure};
use greenroom_protocols_core::two_phase::{
    CoordinatorInput, CoordinatorLog, CoordinatorRecord, Decision,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::sleep;

use super::coordinator::{CoordinatorHost, CoordinatorMsg};
use super::discovery::PartyName;
use crate::driver::{Driver, DriverMsg};
use crate::journal::{Batch, CheckpointedLog, Journal, JournalError, WriteCompleted};
use crate::replicated_log::{ProposeError, ReplicatedLog, StateMachine};

/// What coordinators have decided, for a [`Log`](crate::log::Log) of their own: whoever goes on for
/// one that is gone finds it there. It remembers each name that there ever was, so one is to be
/// that of a node, and not of a process.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DecisionLog(BTreeMap<PartyName, CoordinatorState>);

/// What a coordinator has written down, and in which life it is.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CoordinatorState {
    /// As if it was a journal of its own.
    journal_id: u64,
    epoch: u64,
    log: CoordinatorLog<PartyName>,
}

/// What a coordinator has to say.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum DecisionLogCommand {
    /// This one begins a new life, and if it is the first one, with a journal of this number. The
    /// answer is what it has written down.
    BeginEpoch(PartyName, u64),
    /// This one writes something down, in this life. The answer is nothing after a later one has
    /// begun: then it is not written.
    Append(PartyName, u64, CoordinatorRecord<PartyName>),
}

impl DecisionLog {
    /// All coordinators that have ever begun, and as whom others know them.
    pub(super) fn coordinators(&self) -> impl Iterator<Item = (PartyName, PartyName)> {
        let entries = self.0.iter();
        entries.map(|(name, state)| {
            (
                PartyName::clone(name),
                qualified_name(name, state.journal_id),
            )
        })
    }
}

impl StateMachine for DecisionLog {
    type Command = DecisionLogCommand;
    type Response = Option<CoordinatorState>;

    fn apply(&mut self, command: DecisionLogCommand) -> Option<CoordinatorState> {
        match command {
            DecisionLogCommand::BeginEpoch(name, journal_id) => {
                let state = self.0.entry(name).or_insert_with(|| CoordinatorState {
                    journal_id,
                    ..CoordinatorState::default()
                });
                state.epoch += 1;
                Some(state.clone())
            }
            DecisionLogCommand::Append(name, epoch, record) => {
                let state = self.0.get_mut(&name).filter(|state| state.epoch == epoch)?;
                state.log.apply(&record);
                Some(CoordinatorState::default())
            }
        }
    }
}

/// On this shelf is whose journal it is, and in which life.
const HEADER_KEYSPACE: u8 = 0;
/// On this one what it has written down.
const RECORDS_KEYSPACE: u8 = 1;

/// Before a log that did not answer is asked again.
const PROPOSE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Where a coordinator writes down what it decides.
#[derive(Clone)]
pub(super) enum DecisionBackend {
    /// In a journal, which is gone with its node.
    Journal(Journal),
    /// In a log that several nodes keep: another one can go on with it.
    Log(ReplicatedLog<DecisionLog>),
}

/// What a coordinator has written down, and how it writes more.
pub(super) enum DecisionStore {
    Journal {
        journal: Journal,
        records: CheckpointedLog<CoordinatorLog<PartyName>, CoordinatorRecord<PartyName>>,
        /// As whom it writes there, once it has started.
        write_completions: Option<ActorRef<WriteCompleted>>,
    },
    Log {
        log: ReplicatedLog<DecisionLog>,
        name: PartyName,
        epoch: u64,
    },
}

/// A coordinator that begins a life.
pub(super) struct RecoveredCoordinator {
    /// As whom others know it.
    pub(super) qualified_name: PartyName,
    pub(super) epoch: u64,
    pub(super) log: CoordinatorLog<PartyName>,
    pub(super) store: DecisionStore,
}

/// The name of a coordinator with this journal.
pub(super) fn qualified_name(name: &str, journal_id: u64) -> PartyName {
    format!("{name}.{:08x}", journal_id as u32).into()
}

/// Another node has gone on with what this one has begun.
#[derive(Debug, Error)]
#[error("another node decides as {0:?} now")]
struct CoordinatorFenced(PartyName);

impl DecisionStore {
    /// Begins a life, later than all before, with what is written down.
    ///
    /// Others know the coordinator by its name and that of its journal: who has lost the one before
    /// does not know what was decided there, and must not answer for it.
    pub(super) async fn open(
        backend: &DecisionBackend,
        name: &str,
        new_journal_id: u64,
    ) -> Result<RecoveredCoordinator, Failure> {
        let journal = match backend {
            DecisionBackend::Journal(journal) => journal.clone(),
            DecisionBackend::Log(log) => {
                // From then on nothing more is written by the lives before: what they have not
                // committed by now they never will.
                let command = DecisionLogCommand::BeginEpoch(name.into(), new_journal_id);
                let Some(state) = propose_with_retry(log, &command).await? else {
                    return Err(CoordinatorFenced(name.into()).into());
                };
                let (epoch, coordinator_log) = (state.epoch, state.log);
                let (log, own_name) = (log.clone(), name.into());
                return Ok(RecoveredCoordinator {
                    qualified_name: qualified_name(name, state.journal_id),
                    epoch,
                    log: coordinator_log,
                    store: Self::Log {
                        log,
                        name: own_name,
                        epoch,
                    },
                });
            }
        };
        let (journal_id, epoch) = match &journal.read(HEADER_KEYSPACE, ..).await?[..] {
            [] => (new_journal_id, 0),
            [(_, header), ..] => {
                let (journal_id, epoch): (u64, u64) = postcard::from_bytes(header)?;
                (journal_id, epoch + 1)
            }
        };
        let mut batch = Batch::default();
        batch.put(
            HEADER_KEYSPACE,
            0,
            postcard::to_allocvec(&(journal_id, epoch))?,
        );
        journal.write(batch).await?;
        let records =
            CheckpointedLog::open(&journal, RECORDS_KEYSPACE, CoordinatorLog::apply).await?;
        let coordinator_log = records.state().clone();
        let store = Self::Journal {
            journal,
            records,
            write_completions: None,
        };
        Ok(RecoveredCoordinator {
            qualified_name: qualified_name(name, journal_id),
            epoch,
            log: coordinator_log,
            store,
        })
    }

    /// The coordinator is about to write there.
    pub(super) fn attach(&mut self, ctx: &mut Context<Driver<CoordinatorHost>>) -> ActorResult {
        if let Self::Journal {
            journal,
            write_completions: writer,
            ..
        } = self
        {
            let failed = JournalError::Closed.into();
            journal.watch(ctx, DriverMsg::Host(CoordinatorMsg::StoreFailed(failed)));
            *writer = Some(ctx.adapt(|WriteCompleted { seq, result }| match result {
                Ok(()) => DriverMsg::Input(CoordinatorInput::Persisted(seq)),
                Err(error) => DriverMsg::Host(CoordinatorMsg::StoreFailed(
                    JournalError::from(error).into(),
                )),
            })?);
        }
        Ok(())
    }

    /// Writes this down. The coordinator is told when it is durable.
    pub(super) async fn write(
        &mut self,
        seq: u64,
        record: CoordinatorRecord<PartyName>,
        ctx: &mut Context<Driver<CoordinatorHost>>,
    ) -> ActorResult {
        match self {
            Self::Journal {
                journal,
                records,
                write_completions: writer,
            } => {
                let mut batch = Batch::default();
                records.append(&record, &mut batch);
                let notify = writer.clone().expect("it has started");
                journal.submit_from_actor(notify, seq, batch).await?;
            }
            Self::Log {
                log,
                name: own,
                epoch,
            } => {
                let (log, name) = (log.clone(), PartyName::clone(own));
                let decision = match &record {
                    CoordinatorRecord::Decision(_, decision, _) => Some(*decision),
                    CoordinatorRecord::End(_) => None,
                };
                let command = DecisionLogCommand::Append(PartyName::clone(&name), *epoch, record);
                // That something may be committed later would be taken for its end, should it come
                // after that.
                let is_safe_to_retry = !matches!(decision, Some(Decision::Abort));
                let write = async move {
                    let result = match is_safe_to_retry {
                        true => propose_with_retry(&log, &command).await?,
                        false => log.propose(&command).await?,
                    };
                    result
                        .map(drop)
                        .ok_or_else(|| CoordinatorFenced(name).into())
                };
                ctx.pipe_to_self(write, move |result| match result {
                    Ok(Ok(())) => DriverMsg::Input(CoordinatorInput::Persisted(seq)),
                    Ok(Err(failure)) | Err(failure) => {
                        DriverMsg::Host(CoordinatorMsg::StoreFailed(failure))
                    }
                })?;
            }
        }
        Ok(())
    }
}

/// Has a log do something, however long nobody leads it. To do it twice is to do it once.
async fn propose_with_retry(
    log: &ReplicatedLog<DecisionLog>,
    command: &DecisionLogCommand,
) -> Result<Option<CoordinatorState>, ProposeError> {
    loop {
        match log.propose(command).await {
            Err(ProposeError::Unknown | ProposeError::NoLeader | ProposeError::Overloaded) => {
                sleep(PROPOSE_RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}
