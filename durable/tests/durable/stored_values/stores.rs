//! Writes one value to each kind of store, and reads it back in a new system.

use std::fmt::Debug;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use greenroom::codec::{self, CodecError, Stored};
use greenroom::{ActorResult, Failure, System};
use greenroom_durable::saga::{SagaDefinition, SagaState, Sagas, SagasExt, StepContext, StepError};
use greenroom_durable::store::ReplicatedEntityStore;
use greenroom_durable::{
    CommandTarget, DurableConfig, DurableEntity, EntityContext, EntityRuntime, Output,
};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::{
    MemberKind, ReplicatedLog, ReplicatedLogExt, Sessions, StateMachine,
};
use greenroom_protocols::two_phase::{
    Coordinator, CoordinatorExt, ParticipantKey, ParticipantKeyExt, TableOperation,
    TableTransaction, TransactionalTable, TwoPhaseConfig,
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::entities::start_runtime;
use crate::replicas::start_sole_node;

pub(super) trait Payload:
    Serialize + DeserializeOwned + Debug + Clone + Send + Sync + 'static
{
    const VERSION: u32 = 1;

    /// Decodes any version of `Option<Self>`, which encodes like `Self` when it is `Some`.
    fn load(stored: Stored<'_>) -> Result<Option<Self>, CodecError> {
        stored.decode()
    }
}

/// The last value that was written. It serves as entity state, state machine and table operation.
#[derive(Serialize, Deserialize)]
struct Last<T>(Option<T>);

impl<T> Default for Last<T> {
    fn default() -> Self {
        Self(None)
    }
}

/// An entity that stores `input` and shows what it reads in `seen`. Neither is in a call or a
/// reply, so only the store encodes them. `#[entity]` does not take a generic type.
#[derive(Clone)]
struct Keeper<T> {
    store: Store,
    input: Option<T>,
    seen: Arc<Mutex<Option<T>>>,
}

impl<T: Payload> DurableEntity for Keeper<T> {
    const NAME: &'static str = "shops";
    const STATE_VERSION: u32 = T::VERSION;
    const EVENT_VERSION: u32 = T::VERSION;
    const COMMAND_VERSION: u32 = T::VERSION;
    type Key = String;
    type State = Last<T>;
    type Event = Option<T>;
    type ProjectedState = !;
    /// The value of a message, or `None` for a call.
    type Command = Option<T>;

    fn apply(state: &mut Last<T>, event: &Option<T>) {
        state.0.clone_from(event);
    }

    fn migrate_state(state: Stored<'_>) -> Result<Last<T>, CodecError> {
        T::load(state).map(Last)
    }

    fn migrate_event(event: Stored<'_>) -> Result<Option<T>, CodecError> {
        T::load(event)
    }

    fn migrate_command(command: Stored<'_>) -> Result<Option<T>, CodecError> {
        T::load(command)
    }

    fn describe(_: &Self::Command) -> &'static str {
        "Command"
    }

    async fn dispatch(
        &mut self,
        command: Option<T>,
        ctx: &mut EntityContext<Self>,
    ) -> Result<Output, Failure> {
        if command.is_some() {
            *self.seen.lock() = command;
            return Err(Failure::message("the message stays for the next run"));
        }

        match self.input.clone() {
            None => {}
            value if self.store == Store::Message => {
                ctx.send::<Self>("bob").call_command::<()>(value);
            }
            value => {
                ctx.persist(value);
            }
        }

        if let Some(value) = &ctx.state().0 {
            *self.seen.lock() = Some(value.clone());
        }

        Output::new(Self::REPLY_VERSION, &(), None)
    }
}

impl<T: Payload> StateMachine for Last<T> {
    type Command = Option<T>;
    type Response = Option<T>;
    const VERSION: u32 = T::VERSION;
    const STATE_VERSION: u32 = T::VERSION;

    fn apply(&mut self, command: Option<T>) -> Option<T> {
        self.0 = command.or_else(|| self.0.take());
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
    /// A message between entities that has not been handled.
    Message,
    Command,
    /// A log snapshot, including the response that the session has cached.
    LogSnapshot,
    SagaInput,
    SagaResult,
    /// A table row, written by a two-phase commit operation that contains the value.
    Row,
}

/// Each store, with the text that identifies the record in its errors.
pub(super) const STORES: [(Store, &str); 8] = [
    (Store::Event, "entity shops/ann: event 1"),
    (Store::EntitySnapshot, "entity shops/ann: the snapshot"),
    (Store::Message, "from shops/ann to shops/bob"),
    (Store::Command, "halted: log \"log\": entry "),
    (Store::LogSnapshot, "snapshot at entry "),
    (Store::SagaInput, r#"input of saga "ann""#),
    (Store::SagaResult, r#"result of step "charge""#),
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

pub(super) async fn open_runtime(
    system: &System,
    journal_store: &JournalStore,
) -> Result<EntityRuntime, Failure> {
    let store = ReplicatedEntityStore::new(&open_log(system, journal_store).await?);
    Ok(start_runtime(system, Arc::new(store)).await)
}

impl Store {
    /// Starts a system on `disk`, writes `value` if there is one, and returns what is stored.
    pub(super) fn run<T: Payload>(self, disk: &MemoryDisk, value: Option<T>) -> Outcome<T> {
        on_disk(disk, async |system, journal_store| match self {
            Self::Event | Self::EntitySnapshot | Self::Message => {
                self.entity(system, &journal_store, value).await
            }
            Self::Command | Self::LogSnapshot => self.log(system, &journal_store, value).await,
            Self::Row => table(system, &journal_store, value).await,
            _ => self.saga(system, &journal_store, value).await,
        })
    }

    async fn entity<T: Payload>(
        self,
        system: &System,
        journal_store: &JournalStore,
        value: Option<T>,
    ) -> Outcome<T> {
        // Each run has the same seed, so it would repeat the generated ID of the write.
        let request_id = if value.is_some() { "write" } else { "read" };
        let seen = Arc::new(Mutex::new(None));
        let keeper = Keeper {
            store: self,
            input: value,
            seen: Arc::clone(&seen),
        };
        let config = DurableConfig::default()
            .snapshot_interval(if self == Self::EntitySnapshot { 1 } else { 100 })
            .max_attempts(1);

        let runtime = open_runtime(system, journal_store).await?;
        let ann = runtime
            .start(config, move |_| keeper.clone())
            .await?
            .get("ann");
        let call = CommandTarget::<Keeper<T>>::call_command::<()>(&ann, None);
        call.request_id(request_id).await?;

        for message in runtime.parked(1).await? {
            runtime.retry_parked(&message.id).await?;
        }

        sleep(Duration::from_secs(1)).await;
        let parked = runtime.parked(1).await?.pop();
        let read = seen.lock().take();
        match parked {
            Some(message) if read.is_none() => {
                let text = format!("from {} to {}: {}", message.from, message.to, message.error);
                Err(Failure::message(text))
            }
            _ => Ok(read),
        }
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
                let result = ctx.output_of::<Option<T>>("charge");
                drop(report.try_send(
                    result.map(|output| output.flatten().or_else(|| ctx.input().clone())),
                ));
                pending::<Result<(), StepError>>()
            };

        let definition = SagaDefinition::builder("order")
            .version(T::VERSION, T::load)
            .migrate_results(|_, result| codec::encode(T::VERSION, &T::load(result)?).map(Some))
            .retriable("charge", [], move |_| ready(Ok(result.clone())))
            .retriable("ship", ["charge"], ship)
            .build()?;
        let step_timeout = Duration::from_secs(1);

        let input = value.map(|value| (self != Self::SagaResult).then_some(value));
        let runtime = open_runtime(system, journal_store).await?;
        let sagas = Sagas::open(&runtime, "orders", definition).await?;
        if let Some(input) = input {
            sagas.start("ann", input).await?;
        }

        if let Some(SagaState::Active(saga)) = sagas.status("ann").await?
            && let Some(reason) = saga.suspended
        {
            return Err(Failure::message(reason));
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
    let key = ParticipantKey::from_static("north");
    let table = Arc::new(TransactionalTable::new(journal_store.journal("shop")));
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
