//! Durable storage for a coordinator's decisions, in a journal or a replicated log.
//!
//! # Design
//!
//! Whenever a coordinator starts, it appends an entry that begins a new epoch, after which the
//! log rejects records from earlier epochs. A transaction without a decision by then is aborted for
//! good. The protocol is therefore the same whether decisions are stored in a journal or in a
//! replicated log.
//!
//! A restore can lose decisions, so that holds only within one cluster ID, which is in the high
//! bits of an epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::{ActorRef, ActorResult, Context, Failure};
use greenroom_protocols_core::two_phase::{
    CoordinatorInput, CoordinatorLog, CoordinatorRecord, Decision,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::TransactionId;
use super::coordinator::{CoordinatorHost, CoordinatorMsg};
use super::discovery::EndpointName;
use super::request_table::{Opening, Refusal, RequestKey, RequestState, RequestTable};
use super::requests::digest;
use crate::host::{Driver, DriverMsg, Retry};
use crate::journal::{
    CheckpointedLog, Journal, JournalError, WriteBatch, WriteCompleted, begin_epoch, cluster_id_of,
};
use crate::replicated_log::{ProposeError, ReplicatedLog, StateMachine};

/// The replicated state machine that stores coordinators' decisions, so that a replacement
/// coordinator can recover them. Run it in a dedicated [`ReplicatedLog`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DecisionLog {
    coordinators: BTreeMap<EndpointName, CoordinatorState>,
    /// The highest epoch of a retired coordinator. New ones start above it, so that a name that is
    /// used again repeats no transaction ID.
    retired_epoch: u64,
    /// The node of each participant whose resource is not shared.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    participant_nodes: BTreeMap<EndpointName, String>,
    #[serde(default, skip_serializing_if = "RequestTable::is_unused")]
    pub(super) requests: RequestTable,
}

/// The current epoch and log records of one coordinator in a [`DecisionLog`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CoordinatorState {
    /// The ID that is appended to the coordinator's name to tell its stored state from that of an
    /// earlier coordinator with the same name.
    journal_id: u64,
    epoch: u64,
    log: CoordinatorLog<EndpointName>,
    /// Only in the response to a command about a request ID: the state of that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) request: Option<RequestState>,
}

/// A command for the [`DecisionLog`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum DecisionLogCommand {
    /// Starts a new epoch (incarnation) of the named coordinator, and responds with its stored
    /// state. If the coordinator is new, the `u64` is stored as the ID that is appended to its
    /// name.
    BeginEpoch(EndpointName, u64),
    /// Appends a record for the named coordinator in the given epoch. If a later epoch has started,
    /// the record is discarded and the response is `None`.
    Append(EndpointName, u64, CoordinatorRecord<EndpointName>),
    /// Removes the named coordinator. The response is `None` if it is not in the given epoch, or
    /// has a decision that a participant has not acknowledged.
    Retire(EndpointName, u64),
    /// Records that the named participant has its data on the given node, unless it has a node
    /// already. The response is `None`.
    BindParticipant(EndpointName, String),
    /// Makes new coordinators start above this epoch. The response is `None`.
    RaiseFirstEpoch(u64),
    /// Opens a request ID for the operations with this hash and the named coordinator, unless it
    /// has an outcome.
    #[doc(hidden)]
    OpenRequest(RequestKey, u64, EndpointName),
    /// Like `Append` for the record that commits a transaction, which also settles its request ID.
    /// If the opening has ended, the record is discarded, and the response says so.
    #[doc(hidden)]
    CommitRequest(EndpointName, u64, CoordinatorRecord<EndpointName>, Opening),
    /// Ends an opening for the operations with this hash without a commit. The ID is unused again
    /// unless there is a refusal.
    #[doc(hidden)]
    EndRequest(Opening, u64, Option<Refusal>),
    /// Ends an abandoned opening for good. The response is `None`.
    #[doc(hidden)]
    AbortRequest(Opening),
    /// Advances the time of the request IDs to this tick, with the given retention. The response is
    /// `None`.
    #[doc(hidden)]
    Tick(u64, Duration),
}

/// A coordinator that has state in a [`DecisionLog`].
pub(super) struct KnownCoordinator {
    pub(super) name: EndpointName,
    /// The name with the journal ID, by which participants address the coordinator.
    pub(super) qualified_name: EndpointName,
    pub(super) epoch: u64,
}

impl DecisionLog {
    /// Returns the final decision that is recorded for the transaction `id`. Returns `None` if it
    /// is undecided, has the presumed outcome, or is known to all of its participants.
    #[must_use]
    pub fn decision(&self, id: &TransactionId) -> Option<Decision> {
        let (name, _) = id.coordinator.rsplit_once('.')?;
        let state = self.coordinators.get(name)?;
        // Under presumed commit, an abort is recorded before voting and may still be withdrawn.
        // A restore can have lost that.
        let has_ended = id.epoch < state.epoch;
        let is_same_cluster = cluster_id_of(id.epoch) == cluster_id_of(state.epoch);
        let is_final = |decision: &_| *decision == Decision::Commit || has_ended && is_same_cluster;
        state.log.decision(id).filter(is_final)
    }

    fn is_in_epoch(&self, name: &EndpointName, epoch: u64) -> bool {
        let state = self.coordinators.get(name);
        state.is_some_and(|state| state.epoch == epoch)
    }

    pub(super) fn abandoned(&self, key: RequestKey) -> Option<Opening> {
        self.requests
            .abandoned(key, |name, epoch| self.is_in_epoch(name, epoch))
    }

    /// Appends `record` if `opening` lets its transaction commit. Returns `None` if the coordinator
    /// is fenced.
    fn commit_request(
        &mut self,
        name: &EndpointName,
        epoch: u64,
        record: &CoordinatorRecord<EndpointName>,
        opening: Opening,
    ) -> Option<RequestState> {
        let coordinator = self.coordinators.get_mut(name);
        let coordinator = coordinator.filter(|state| state.epoch == epoch)?;

        let (CoordinatorRecord::Decision(id, ..) | CoordinatorRecord::End(id)) = record;
        let transaction = digest([id.to_string().as_bytes()]);
        let committed = RequestState::Committed(transaction);
        if self.requests.settle(opening, committed.clone()) {
            coordinator.log.apply(record);
        }

        // This command may be a repeat.
        Some(if self.requests.is_committed_by(opening.key, transaction) {
            committed
        } else {
            RequestState::Conflict
        })
    }

    pub(super) fn coordinators(&self) -> impl Iterator<Item = KnownCoordinator> {
        self.coordinators
            .iter()
            .map(|(name, state)| KnownCoordinator {
                name: EndpointName::clone(name),
                qualified_name: qualified_name(name, state.journal_id),
                epoch: state.epoch,
            })
    }
}

impl StateMachine for DecisionLog {
    type Command = DecisionLogCommand;
    type Response = Option<CoordinatorState>;

    fn raise_tokens(&mut self, floor: u64) {
        for state in self.coordinators.values_mut() {
            state.epoch = state.epoch.max(floor);
        }

        self.requests.mark_restored();
    }

    fn apply(&mut self, command: DecisionLogCommand) -> Option<CoordinatorState> {
        match command {
            DecisionLogCommand::BeginEpoch(name, journal_id) => {
                let state = self
                    .coordinators
                    .entry(name)
                    .or_insert_with(|| CoordinatorState {
                        journal_id,
                        epoch: self.retired_epoch,
                        ..CoordinatorState::default()
                    });
                state.epoch += 1;

                Some(state.clone())
            }
            DecisionLogCommand::Append(name, epoch, record) => {
                let state = self
                    .coordinators
                    .get_mut(&name)
                    .filter(|state| state.epoch == epoch)?;
                state.log.apply(&record);

                Some(CoordinatorState::default())
            }
            DecisionLogCommand::Retire(name, epoch) => {
                let state = self.coordinators.get(&name)?;
                if state.epoch != epoch || state.log != CoordinatorLog::default() {
                    return None;
                }

                self.retired_epoch = self.retired_epoch.max(epoch);
                self.coordinators.remove(&name)
            }
            DecisionLogCommand::BindParticipant(name, node) => {
                self.participant_nodes.entry(name).or_insert(node);
                None
            }
            // `raise_tokens` cannot do this, because stored logs would then replay with other
            // epochs, and lose the records of the original ones.
            DecisionLogCommand::RaiseFirstEpoch(epoch) => {
                self.retired_epoch = self.retired_epoch.max(epoch);
                None
            }
            DecisionLogCommand::OpenRequest(key, content, name) => {
                let epoch = self.coordinators.get(&name).map_or(0, |state| state.epoch);
                let state = self.requests.open(key, content, (name, epoch));
                Some(CoordinatorState::of_request(state))
            }
            DecisionLogCommand::CommitRequest(name, epoch, record, opening) => {
                let state = self.commit_request(&name, epoch, &record, opening);
                state.map(CoordinatorState::of_request)
            }
            DecisionLogCommand::EndRequest(opening, content, refusal) => {
                let aborted = |refusal| RequestState::Aborted(Some(Box::new(refusal)));
                let outcome = refusal.map_or(RequestState::Unused, aborted);
                self.requests.settle(opening, outcome);

                let state = self.requests.state(opening.key, content);
                Some(CoordinatorState::of_request(state))
            }
            DecisionLogCommand::AbortRequest(opening) => {
                self.requests.settle(opening, RequestState::Aborted(None));
                None
            }
            DecisionLogCommand::Tick(next, retention) => {
                self.requests.tick(next, retention);
                None
            }
        }
    }
}

impl CoordinatorState {
    fn of_request(request: RequestState) -> Self {
        Self {
            request: Some(request),
            ..Self::default()
        }
    }
}

/// The journal keyspace (section) that stores the journal ID and the coordinator's epoch.
const HEADER_KEYSPACE: u8 = 0;
/// The journal keyspace (section) that stores the coordinator's log records.
const RECORDS_KEYSPACE: u8 = 1;

/// The delay before a failed proposal to the replicated decision log is retried.
const PROPOSE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The storage for a coordinator's decisions.
#[derive(Clone)]
pub(super) enum DecisionBackend {
    /// Stores the coordinator's decisions in a local journal, which is unavailable while its node
    /// is down.
    Journal(Journal),
    /// Stores the coordinator's decisions in a replicated log, so that another node can take over.
    Log(ReplicatedLog<DecisionLog>),
}

/// An open [`DecisionBackend`], to which a coordinator writes during one epoch.
pub(super) enum DecisionStore {
    Journal {
        journal: Journal,
        records: CheckpointedLog<CoordinatorLog<EndpointName>, CoordinatorRecord<EndpointName>>,
        /// The actor that is notified when a journal write completes. Set when the coordinator
        /// starts.
        write_completions: Option<ActorRef<WriteCompleted>>,
    },
    Log {
        log: ReplicatedLog<DecisionLog>,
        name: EndpointName,
        epoch: u64,
    },
}

/// The recovered state of a coordinator at the start of a new epoch.
pub(super) struct RecoveredCoordinator {
    /// The name by which participants address the coordinator.
    pub(super) qualified_name: EndpointName,
    pub(super) epoch: u64,
    pub(super) log: CoordinatorLog<EndpointName>,
    pub(super) store: DecisionStore,
}

/// Returns a coordinator's name with its journal ID appended.
pub(super) fn qualified_name(name: &str, journal_id: u64) -> EndpointName {
    format!("{name}.{:08x}", journal_id as u32).into()
}

/// The error when another node has started a later epoch for this coordinator.
#[derive(Debug, Error)]
#[error("coordinator {0:?} is fenced: another node has taken over")]
struct CoordinatorFenced(EndpointName);

impl DecisionStore {
    /// Starts a new epoch and recovers the coordinator's log.
    ///
    /// The qualified name includes the journal ID. A coordinator that has lost its journal does not
    /// know the decisions in it, so it must not answer inquiries about those transactions.
    pub(super) async fn open(
        backend: &DecisionBackend,
        name: &str,
        new_journal_id: u64,
        first_epoch: u64,
    ) -> Result<RecoveredCoordinator, Failure> {
        let journal = match backend {
            DecisionBackend::Journal(journal) => journal.clone(),
            DecisionBackend::Log(log) => {
                if first_epoch > 0 {
                    let raise = DecisionLogCommand::RaiseFirstEpoch(first_epoch);
                    propose_with_retry(log, &raise).await?;
                }

                // This fences earlier epochs: a transaction that they have not committed by now can
                // never commit.
                let command = DecisionLogCommand::BeginEpoch(name.into(), new_journal_id);
                let Some(state) = propose_with_retry(log, &command).await? else {
                    return Err(CoordinatorFenced(name.into()).into());
                };

                return Ok(RecoveredCoordinator {
                    qualified_name: qualified_name(name, state.journal_id),
                    epoch: state.epoch,
                    log: state.log,
                    store: Self::Log {
                        log: log.clone(),
                        name: name.into(),
                        epoch: state.epoch,
                    },
                });
            }
        };

        let (journal_id, epoch) =
            begin_epoch::<_, Failure>(&journal, HEADER_KEYSPACE, || new_journal_id).await?;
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

    /// Routes the journal's write completions and failures to the coordinator actor.
    pub(super) fn attach(&mut self, ctx: &mut Context<Driver<CoordinatorHost>>) -> ActorResult {
        if let Self::Journal {
            journal,
            write_completions,
            ..
        } = self
        {
            let failed = JournalError::Closed.into();
            journal.watch(ctx, DriverMsg::Host(CoordinatorMsg::StoreFailed(failed)));

            *write_completions =
                Some(ctx.adapt(|WriteCompleted { seq, result }| match result {
                    Ok(()) => DriverMsg::Input(CoordinatorInput::Persisted(seq)),
                    Err(error) => DriverMsg::Host(CoordinatorMsg::StoreFailed(
                        JournalError::from(error).into(),
                    )),
                })?);
        }

        Ok(())
    }

    /// Starts writing `record`. The coordinator receives `Persisted(seq)` once it is durable.
    pub(super) async fn write(
        &mut self,
        seq: u64,
        record: CoordinatorRecord<EndpointName>,
        ctx: &mut Context<Driver<CoordinatorHost>>,
    ) -> ActorResult {
        match self {
            Self::Journal {
                journal,
                records,
                write_completions,
            } => {
                let mut batch = WriteBatch::default();
                records.append(&record, &mut batch);

                let notify = write_completions.clone().expect("`attach` has been called");
                if let Some(submit) = journal.submit_from_actor(notify, seq, batch) {
                    submit.await?;
                }
            }
            Self::Log { log, name, epoch } => {
                let log = log.clone();
                let name = EndpointName::clone(name);
                let decision = match &record {
                    CoordinatorRecord::Decision(_, decision, _) => Some(*decision),
                    CoordinatorRecord::End(_) => None,
                };

                let command =
                    DecisionLogCommand::Append(EndpointName::clone(&name), *epoch, record);

                // Under presumed commit, an abort record is written before voting starts. A delayed
                // duplicate of it could be applied after the commit record and be taken as the
                // outcome.
                let is_safe_to_retry = !matches!(decision, Some(Decision::Abort));
                let write = async move {
                    let response = if is_safe_to_retry {
                        propose_with_retry(&log, &command).await?
                    } else {
                        log.propose(&command).await?
                    };

                    match response {
                        Some(_) => Ok(()),
                        None => Err(CoordinatorFenced(name).into()),
                    }
                };

                ctx.pipe_until_stop(write, move |result| match result {
                    Ok(Ok(())) => DriverMsg::Input(CoordinatorInput::Persisted(seq)),
                    Ok(Err(failure)) | Err(failure) => {
                        DriverMsg::Host(CoordinatorMsg::StoreFailed(failure))
                    }
                })?;
            }
        }

        Ok(())
    }

    /// Starts writing the `record` that commits a transaction with a request ID. The coordinator
    /// receives `Persisted(seq)`, or `Refused(seq)` if `opening` has ended.
    pub(super) fn write_conditional(
        &self,
        seq: u64,
        record: CoordinatorRecord<EndpointName>,
        opening: Opening,
        ctx: &mut Context<Driver<CoordinatorHost>>,
    ) -> ActorResult {
        let Self::Log { log, name, epoch } = self else {
            unreachable!("only a replicated log opens request IDs");
        };

        let log = log.clone();
        let name = EndpointName::clone(name);
        let command =
            DecisionLogCommand::CommitRequest(EndpointName::clone(&name), *epoch, record, opening);
        let write = async move {
            let response = propose_with_retry(&log, &command).await?;
            Ok(match response.ok_or(CoordinatorFenced(name))?.request {
                Some(RequestState::Committed(_)) => CoordinatorInput::Persisted(seq),
                _ => CoordinatorInput::Refused(seq),
            })
        };

        ctx.pipe_until_stop(write, |result| match result {
            Ok(Ok(input)) => DriverMsg::Input(input),
            Ok(Err(failure)) | Err(failure) => {
                DriverMsg::Host(CoordinatorMsg::StoreFailed(failure))
            }
        })?;
        Ok(())
    }
}

/// Records that the data of `participant` is on `node`. Fails if it is on another one.
pub(super) fn bind_participant<'a>(
    log: &'a ReplicatedLog<DecisionLog>,
    participant: EndpointName,
    node: &'a str,
) -> BoxFuture<'a, ActorResult> {
    Box::pin(async move {
        let name = EndpointName::clone(&participant);
        let query = move |log: &DecisionLog| log.participant_nodes.get(&name).cloned();

        // A binding never changes, so a restart needs no quorum.
        let mut owner = log.read_local(query.clone()).await.ok().flatten();
        if owner.is_none() {
            let name = EndpointName::clone(&participant);
            let bind = DecisionLogCommand::BindParticipant(name, node.to_owned());
            propose_with_retry(log, &bind).await?;

            let retry = Retry::fixed(PROPOSE_RETRY_DELAY, log.system());
            let read = move || log.read(query.clone());
            owner = retry.run(read, ProposeError::is_transient).await?;
        }

        match owner {
            Some(owner) if owner != node => Err(Failure::message(format!(
                "participant {participant:?} has its data on node {owner}, and would begin with \
                 empty data here; start it only on a node of that name, or use a resource that \
                 the nodes share, such as `PostgresResource`"
            ))),
            _ => Ok(()),
        }
    })
}

/// Proposes `command`, retrying for as long as the log has no leader, is overloaded or reports an
/// unknown outcome. The command must be safe to apply more than once.
async fn propose_with_retry(
    log: &ReplicatedLog<DecisionLog>,
    command: &DecisionLogCommand,
) -> Result<Option<CoordinatorState>, ProposeError> {
    let retry = Retry::seeded(PROPOSE_RETRY_DELAY..=PROPOSE_RETRY_DELAY, log.jitter_seed());
    retry
        .run(|| log.propose(command), ProposeError::is_transient)
        .await
}
