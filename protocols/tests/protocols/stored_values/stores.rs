//! Writes one value to each kind of store, and reads it back in a new system.

use std::fmt::Debug;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use greenroom::codec::{CodecError, Stored};
use greenroom::{ActorResult, Failure, System};
use greenroom_protocols::event_sourcing::{
    EventSourced, EventStore, Journaled, LocalEventStore, OutboxBatch,
};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{MemberKind, ReplicatedLog, Sessions, StateMachine};
use greenroom_protocols::saga::{
    Choreography, Orchestrator, SagaDefinition, StepContext, StepError,
};
use greenroom_protocols::two_phase::{
    Coordinator, ParticipantKey, TableOperation, TableTransaction, TransactionalTable,
    TwoPhaseConfig,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::replicated_log::support::start_sole_node;

pub(super) trait Payload:
    Serialize + DeserializeOwned + Debug + Clone + Send + Sync + 'static
{
    const VERSION: u32 = 1;

    /// Decodes any version of `Option<Self>`, which encodes like `Self` when it is `Some`.
    fn load(stored: Stored<'_>) -> Result<Option<Self>, CodecError> {
        stored.decode()
    }
}

/// The last value that was written. It serves as entity, state machine and table operation.
#[derive(Serialize, Deserialize)]
struct Last<T>(Option<T>);

impl<T> Default for Last<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Payload> EventSourced for Last<T> {
    type Event = Option<T>;
    const VERSION: u32 = T::VERSION;
    const SNAPSHOT_VERSION: u32 = T::VERSION;

    fn apply(&mut self, event: &Option<T>) {
        self.0 = event.clone().or_else(|| self.0.take());
    }

    fn migrate(event: Stored<'_>) -> Result<Option<T>, CodecError> {
        T::load(event)
    }

    fn migrate_snapshot(snapshot: Stored<'_>) -> Result<Self, CodecError> {
        T::load(snapshot).map(Self)
    }
}

impl<T: Payload> StateMachine for Last<T> {
    type Command = Option<T>;
    type Response = Option<T>;
    const VERSION: u32 = T::VERSION;
    const STATE_VERSION: u32 = T::VERSION;

    fn apply(&mut self, command: Option<T>) -> Option<T> {
        EventSourced::apply(self, &command);
        self.0.clone()
    }

    fn migrate(command: Stored<'_>) -> Result<Option<T>, CodecError> {
        T::load(command)
    }

    fn migrate_state(snapshot: Stored<'_>) -> Result<Self, CodecError> {
        T::load(snapshot).map(Self)
    }

    fn migrate_response(response: Stored<'_>) -> Result<Option<T>, CodecError> {
        T::load(response)
    }
}

impl<T: Payload> TableOperation for Last<T> {
    type Row = Option<T>;
    const ROW_VERSION: u32 = T::VERSION;

    fn execute(&self, rows: &mut TableTransaction<'_, Option<T>>) -> ActorResult {
        Ok(rows.put("ann", self.0.clone())?)
    }

    fn migrate_row(row: Stored<'_>) -> Result<Option<T>, CodecError> {
        T::load(row)
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Store {
    Event,
    EntitySnapshot,
    Outbox,
    Command,
    /// A log snapshot, including the response that the session has cached.
    LogSnapshot,
    SagaInput,
    SagaResult,
    ChoreographyInput,
    /// A table row, written by a two-phase commit operation that contains the value.
    Row,
}

/// Each store, with the text that identifies the record in its errors.
pub(super) const STORES: [(Store, &str); 9] = [
    (Store::Event, r#"event 0 of entity "ann""#),
    (Store::EntitySnapshot, r#"snapshot of entity "ann""#),
    (Store::Outbox, "outbox message accounts/ann"),
    (Store::Command, "halted: log \"log\": entry "),
    (Store::LogSnapshot, "snapshot at entry "),
    (Store::SagaInput, r#"input of saga "ann""#),
    (Store::SagaResult, r#"result of step "charge""#),
    (Store::ChoreographyInput, r#"input of saga "ann""#),
    (Store::Row, r#"row "ann""#),
];

type Outcome<T> = Result<Option<T>, Failure>;

/// Runs `test` in a new system on `disk`.
pub(super) fn on_disk<R>(
    disk: &MemoryDisk,
    test: impl AsyncFnOnce(&System, JournalStore) -> Result<R, Failure>,
) -> Result<R, Failure> {
    crate::fatal::run(1, async |system| {
        let journal_store =
            JournalStore::open(&system, "journals", MemoryStorage::with_disk(disk)).await?;
        test(&system, journal_store).await
    })
}

pub(super) async fn open_log<A: StateMachine>(
    system: &System,
    journal_store: &JournalStore,
) -> Result<ReplicatedLog<A>, Failure> {
    let log = ReplicatedLog::builder(&start_sole_node(system, "ann").await, "log").initial_member(
        "ann".parse()?,
        MemberKind::Voter,
        "",
    );
    Ok(log
        .snapshot_every(10)
        .start(system, journal_store.journal("shop"))
        .await?)
}

impl Store {
    /// Starts a system on `disk`, writes `value` if there is one, and returns what is stored.
    pub(super) fn run<T: Payload>(self, disk: &MemoryDisk, value: Option<T>) -> Outcome<T> {
        on_disk(disk, async |system, journal_store| match self {
            Self::Event | Self::EntitySnapshot | Self::Outbox => {
                self.entity(&journal_store, value).await
            }
            Self::Command | Self::LogSnapshot => self.log(system, &journal_store, value).await,
            Self::Row => table(system, &journal_store, value).await,
            _ => self.saga(system, &journal_store, value).await,
        })
    }

    async fn entity<T: Payload>(
        self,
        journal_store: &JournalStore,
        value: Option<T>,
    ) -> Outcome<T> {
        let store = Arc::new(LocalEventStore::new(journal_store, "accounts"));
        let mut entity = Journaled::<Last<T>>::local(&store, "ann");
        entity.recover().await?;
        if self == Self::Outbox {
            if let Some(value) = value {
                entity
                    .append_with_outbox(
                        None,
                        OutboxBatch::default().send("accounts", "bob", &value),
                    )
                    .await?;
            }
            return Ok(store
                .pending_messages(None)
                .await?
                .pop()
                .map(|message| message.decode())
                .transpose()?);
        }
        if value.is_some() {
            entity.append(value).await?;
            for _ in 0..if self == Self::Event { 0 } else { 100 } {
                entity.append(None).await?;
            }
        }
        Ok(entity.state()?.0.clone())
    }

    async fn log<T: Payload>(
        self,
        system: &System,
        journal_store: &JournalStore,
        value: Option<T>,
    ) -> Outcome<T> {
        let log = open_log::<Sessions<Last<T>>>(system, journal_store).await?;
        if value.is_some() {
            let mut session = log.session().await?;
            session.propose(value).await?;
            for _ in 0..if self == Self::Command { 0 } else { 10 } {
                session.propose(None).await?;
            }
            sleep(Duration::from_secs(1)).await;
        }
        Ok(log
            .read(|sessions| sessions.state_machine().0.clone())
            .await?)
    }

    /// Runs a saga whose second step reports the value that it reads and never completes, so that a
    /// restart runs the step again.
    async fn saga<T: Payload>(
        self,
        system: &System,
        journal_store: &JournalStore,
        value: Option<T>,
    ) -> Outcome<T> {
        let (report, mut reports) = mpsc::channel(1);
        let result = value.clone().filter(|_| self == Self::SagaResult);
        let ship =
            move |ctx: StepContext<Option<T>>| {
                let result = ctx.output_of_with("charge", T::load);
                drop(report.try_send(
                    result.map(|output| output.flatten().or_else(|| ctx.input().clone())),
                ));
                pending::<Result<(), StepError>>()
            };
        let definition = SagaDefinition::builder("order")
            .version(T::VERSION, T::load)
            .retriable("charge", [], move |_| ready(Ok(result.clone())))
            .retriable("ship", ["charge"], ship)
            .build()?;
        let (journal, step_timeout) = (journal_store.journal("shop"), Duration::from_secs(1));
        let input = value.map(|value| (self != Self::SagaResult).then_some(value));
        if self == Self::ChoreographyInput {
            let runner =
                Choreography::open(system, definition, ["charge", "ship"], journal).await?;
            if let Some(input) = input {
                timeout(step_timeout, runner.run("ann", input))
                    .await
                    .ok()
                    .transpose()?;
            }
        } else {
            let runner = Orchestrator::open(system, definition, journal).await?;
            if let Some(input) = input {
                timeout(step_timeout, runner.run("ann", input))
                    .await
                    .ok()
                    .transpose()?;
            }
        }
        Ok(timeout(step_timeout, reports.recv())
            .await
            .ok()
            .flatten()
            .transpose()?
            .flatten())
    }
}

async fn table<T: Payload>(
    system: &System,
    journal_store: &JournalStore,
    value: Option<T>,
) -> Outcome<T> {
    let (key, table) = (
        ParticipantKey::from_static("north"),
        Arc::new(TransactionalTable::new(journal_store.journal("shop"))),
    );
    key.open(system, Arc::clone(&table), TwoPhaseConfig::default())
        .await?;
    if value.is_some() {
        let coordinator = Coordinator::open(
            system,
            "bank",
            journal_store.journal("bank"),
            TwoPhaseConfig::default(),
        )
        .await?;
        coordinator
            .begin()
            .enlist(&key, &Last(value))
            .commit()
            .await?;
    }
    Ok(table.rows().await.remove("ann").flatten())
}
