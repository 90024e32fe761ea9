//! Writes one value to each place that stores values, and reads it in a new system.

use std::fmt::Debug;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use greenroom::codec::{CodecError, Stored};
use greenroom::{ActorResult, Failure, System};
use greenroom_protocols::events::{EventSourced, EventStore, Journaled, LocalEvents, Mail};
use greenroom_protocols::journal::{Disk, Journals, MemoryStorage};
use greenroom_protocols::log::{Application, Duty, Log, Neighbours, Sessions};
use greenroom_protocols::saga::{Call, Choreography, Plan, Sagas, StepError};
use greenroom_protocols::two_phase::{Party, Rows, Settings, Table, Transactions, Work};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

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
    const STATE_VERSION: u32 = T::VERSION;

    fn apply(&mut self, event: &Option<T>) {
        self.0 = event.clone().or_else(|| self.0.take());
    }

    fn migrate(event: Stored<'_>) -> Result<Option<T>, CodecError> {
        T::load(event)
    }

    fn migrate_state(state: Stored<'_>) -> Result<Self, CodecError> {
        T::load(state).map(Self)
    }
}

impl<T: Payload> Application for Last<T> {
    type Command = Option<T>;
    type Answer = Option<T>;
    const VERSION: u32 = T::VERSION;
    const STATE_VERSION: u32 = T::VERSION;

    fn apply(&mut self, command: Option<T>) -> Option<T> {
        EventSourced::apply(self, &command);
        self.0.clone()
    }

    fn migrate(command: Stored<'_>) -> Result<Option<T>, CodecError> {
        T::load(command)
    }

    fn migrate_state(state: Stored<'_>) -> Result<Self, CodecError> {
        T::load(state).map(Self)
    }

    fn migrate_answer(answer: Stored<'_>) -> Result<Option<T>, CodecError> {
        T::load(answer)
    }
}

impl<T: Payload> Work for Last<T> {
    type Row = Option<T>;
    const ROW_VERSION: u32 = T::VERSION;

    fn perform(&self, rows: &mut Rows<'_, Option<T>>) -> ActorResult {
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
    /// Includes the answer that the session has cached.
    LogSnapshot,
    SagaInput,
    SagaResult,
    ChoreographyInput,
    /// Written by a two-phase commit operation that contains it.
    Row,
}

/// Each store, and how its errors name the record.
pub(super) const STORES: [(Store, &str); 9] = [
    (Store::Event, r#"event 0 of entity "ann""#),
    (Store::EntitySnapshot, r#"snapshot of entity "ann""#),
    (Store::Outbox, "outbox message accounts/ann"),
    (Store::Command, "halted: entry "),
    (Store::LogSnapshot, "snapshot at entry "),
    (Store::SagaInput, r#"input of saga "ann""#),
    (Store::SagaResult, r#"result of step "charge""#),
    (Store::ChoreographyInput, r#"input of saga "ann""#),
    (Store::Row, r#"row "ann""#),
];

type Outcome<T> = Result<Option<T>, Failure>;

/// Runs `test` in a new system on `disk`.
pub(super) fn on_disk<R>(
    disk: &Disk,
    test: impl AsyncFnOnce(&System, Journals) -> Result<R, Failure>,
) -> Result<R, Failure> {
    crate::fatal::run(1, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::on(disk)).await?;
        test(&system, journals).await
    })
}

pub(super) async fn open_log<A: Application>(
    system: &System,
    journals: &Journals,
) -> Result<Log<A>, Failure> {
    let log = Log::beside(&Neighbours::default(), "ann".parse()?, "log").member(
        "ann".parse()?,
        Duty::Voter,
        "",
    );
    Ok(log
        .snapshot_every(10)
        .start(system, journals.journal("shop"))
        .await?)
}

impl Store {
    /// Starts a system on `disk`, writes `value` if there is one, and returns what is stored.
    pub(super) fn run<T: Payload>(self, disk: &Disk, value: Option<T>) -> Outcome<T> {
        on_disk(disk, async |system, journals| match self {
            Self::Event | Self::EntitySnapshot | Self::Outbox => {
                self.entity(&journals, value).await
            }
            Self::Command | Self::LogSnapshot => self.log(system, &journals, value).await,
            Self::Row => table(system, &journals, value).await,
            _ => self.saga(system, &journals, value).await,
        })
    }

    async fn entity<T: Payload>(self, journals: &Journals, value: Option<T>) -> Outcome<T> {
        let store = Arc::new(LocalEvents::new(journals, "accounts"));
        let mut entity = Journaled::<Last<T>>::local(&store, "ann");
        entity.load().await?;
        if self == Self::Outbox {
            if let Some(value) = value {
                entity
                    .append_with(None, Mail::default().tell("accounts", "bob", &value))
                    .await?;
            }
            return Ok(store
                .letters(None)
                .await?
                .pop()
                .map(|it| it.read())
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
        journals: &Journals,
        value: Option<T>,
    ) -> Outcome<T> {
        let log = open_log::<Sessions<Last<T>>>(system, journals).await?;
        if value.is_some() {
            let mut session = log.session().await?;
            session.propose(value).await?;
            for _ in 0..if self == Self::Command { 0 } else { 10 } {
                session.propose(None).await?;
            }
            sleep(Duration::from_secs(1)).await;
        }
        Ok(log.read(|it| it.application().0.clone()).await?)
    }

    /// The second step reports what it reads and never completes, so a restart runs it again.
    async fn saga<T: Payload>(
        self,
        system: &System,
        journals: &Journals,
        value: Option<T>,
    ) -> Outcome<T> {
        let (report, mut seen) = mpsc::channel(1);
        let result = value.clone().filter(|_| self == Self::SagaResult);
        let ship = move |call: Call<Option<T>>| {
            let result = call.result_with("charge", T::load);
            drop(report.try_send(result.map(|it| it.flatten().or_else(|| call.input().clone()))));
            pending::<Result<(), StepError>>()
        };
        let plan = Plan::named("order")
            .version(T::VERSION, T::load)
            .retriable("charge", [], move |_| ready(Ok(result.clone())))
            .retriable("ship", ["charge"], ship)
            .build()?;
        let (journal, moment) = (journals.journal("shop"), Duration::from_secs(1));
        let input = value.map(|value| (self != Self::SagaResult).then_some(value));
        if self == Self::ChoreographyInput {
            let sagas = Choreography::join(system, plan, ["charge", "ship"], journal).await?;
            if let Some(input) = input {
                timeout(moment, sagas.run("ann", input))
                    .await
                    .ok()
                    .transpose()?;
            }
        } else {
            let sagas = Sagas::open(system, plan, journal).await?;
            if let Some(input) = input {
                timeout(moment, sagas.run("ann", input))
                    .await
                    .ok()
                    .transpose()?;
            }
        }
        Ok(timeout(moment, seen.recv())
            .await
            .ok()
            .flatten()
            .transpose()?
            .flatten())
    }
}

async fn table<T: Payload>(system: &System, journals: &Journals, value: Option<T>) -> Outcome<T> {
    let (party, table) = (
        Party::named("north"),
        Arc::new(Table::new(journals.journal("shop"))),
    );
    party
        .open(system, Arc::clone(&table), Settings::default())
        .await?;
    if value.is_some() {
        let bank = Transactions::open(
            system,
            "bank",
            journals.journal("bank"),
            Settings::default(),
        )
        .await?;
        bank.begin().ask(&party, &Last(value)).commit().await?;
    }
    Ok(table.rows().await.remove("ann").flatten())
}
