//! [`PostgresEventStore`]: events in a PostgreSQL database.

use futures::future::BoxFuture;
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, AskError, SpawnError, System};
use greenroom_protocols_core::{Epoch, Fenced};

use super::clerk::{PostgresWriter, PostgresWriterCalls as _, PostgresWriterMsg};
use super::outbox::{OutboxMessage, OutboxMessageId};
use super::sql::SCHEMA_SQL;
use super::store::{AppendRequest, EventError, EventStore, EventStream};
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
pub struct PostgresEventStore(ActorRef<PostgresWriterMsg>);

impl PostgresEventStore {
    /// What makes its tables.
    pub const SCHEMA_SQL: &'static str = SCHEMA_SQL;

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
        entity_type: &str,
        postgres: &Postgres,
    ) -> Result<Self, SpawnError> {
        let mut writer = Some(
            PostgresWriter::open(entity_type, postgres)
                .await
                .map_err(|error| SpawnError::Failed(error.into()))?,
        );
        let spawn = system.spawn(format!("events-of-{entity_type}"), move || {
            writer.take().expect("it is started once")
        });
        Ok(Self(spawn.restart(RestartType::Temporary).await?))
    }
}

/// Whether something was kept is not known without an answer.
fn flatten_reply<T>(reply: Result<Result<T, EventError>, AskError>) -> Result<T, EventError> {
    let to_error = |error| JournalError::Storage(StorageError::from_error(&error)).into();
    reply.unwrap_or_else(|error| Err(to_error(error)))
}

impl EventStore for PostgresEventStore {
    fn load(
        &self,
        entity: &str,
        owner_epoch: Epoch<u32>,
    ) -> BoxFuture<'_, Result<EventStream, EventError>> {
        let load = self.0.load(entity.to_owned(), owner_epoch);
        Box::pin(async { flatten_reply(load.await) })
    }

    fn append(
        &self,
        entity: &str,
        request: Fenced<AppendRequest, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>> {
        let append = self.0.append(entity.to_owned(), request);
        Box::pin(async { flatten_reply(append.await) })
    }

    fn pending_messages(
        &self,
        after: Option<OutboxMessageId>,
    ) -> BoxFuture<'_, Result<Vec<OutboxMessage>, EventError>> {
        let messages = self.0.pending_messages(after);
        Box::pin(async { flatten_reply(messages.await) })
    }
}
