//! [`PostgresEvents`]: events in a PostgreSQL database.

use futures::future::BoxFuture;
use greenroom::supervision::ChildKind;
use greenroom::{ActorRef, AskError, SpawnError, System};
use greenroom_protocols_core::{Epoch, Fenced};

use super::clerk::{Clerk, ClerkCalls as _, ClerkMsg};
use super::letter::{Letter, LetterId};
use super::sql::TABLES;
use super::store::{Entry, EventError, EventStore, Story};
use crate::journal::{JournalError, StorageError};
use crate::postgres::Postgres;

/// Events in a PostgreSQL database: they survive the loss of all nodes, and as much as the database
/// does.
///
/// They are in its tables `greenroom_events`, `greenroom_letters` and `greenroom_holders`; the last
/// one has the highest epoch of each shard. All are made if they are not there; for a role that may
/// not do that, let another one [do it](Self::TABLES).
///
/// What many entities of a node append at the same time is one transaction.
#[derive(Debug, Clone)]
pub struct PostgresEvents(ActorRef<ClerkMsg>);

impl PostgresEvents {
    /// What makes its tables.
    pub const TABLES: &'static str = TABLES;

    /// Opens the events of entities of `kind`, using one connection. The [`postgres`](crate::postgres)
    /// module has an example.
    ///
    /// # Errors
    ///
    /// [`SpawnError`] if the database cannot be reached, its tables have an older format, `kind` is
    /// already open on this node, or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// Dropped, they may be open.
    #[expect(
        clippy::missing_panics_doc,
        reason = "a temporary actor is started once"
    )]
    pub async fn open(
        system: &System,
        kind: &str,
        postgres: &Postgres,
    ) -> Result<Self, SpawnError> {
        let mut clerk = Some(
            Clerk::open(kind, postgres)
                .await
                .map_err(|error| SpawnError::Failed(error.into()))?,
        );
        let spawn = system.spawn(format!("events-of-{kind}"), move || {
            clerk.take().expect("it is started once")
        });
        Ok(Self(spawn.kind(ChildKind::Temporary).await?))
    }
}

/// Whether something was kept is not known without an answer.
fn answer<T>(answer: Result<Result<T, EventError>, AskError>) -> Result<T, EventError> {
    let lost = |error| JournalError::Storage(StorageError::of(&error)).into();
    answer.unwrap_or_else(|error| Err(lost(error)))
}

impl EventStore for PostgresEvents {
    fn load(&self, entity: &str, holder: Epoch<u32>) -> BoxFuture<'_, Result<Story, EventError>> {
        let load = self.0.load(entity.to_owned(), holder);
        Box::pin(async { answer(load.await) })
    }

    fn append(
        &self,
        entity: &str,
        entry: Fenced<Entry, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>> {
        let append = self.0.append(entity.to_owned(), entry);
        Box::pin(async { answer(append.await) })
    }

    fn letters(&self, after: Option<LetterId>) -> BoxFuture<'_, Result<Vec<Letter>, EventError>> {
        let letters = self.0.letters(after);
        Box::pin(async { answer(letters.await) })
    }
}
