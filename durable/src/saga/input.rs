//! Decoding of the inputs and results of sagas.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::{self, CodecError, Stored};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::sagas::is_unit;

/// A hook that converts a stored saga input of another schema version to the current type.
pub(super) type MigrateFn<I> = fn(Stored<'_>) -> Result<I, CodecError>;

/// The converted record, or `None` if the stored one is still valid.
type Migrated = Result<Option<Vec<u8>>, CodecError>;

/// See [`SagaDefinitionBuilder::migrate_results`](super::SagaDefinitionBuilder::migrate_results).
pub(super) type MigrateResult = fn(&str, Stored<'_>) -> Migrated;

/// Converts the `record` of a result or a signal to `version`.
pub(super) fn migrate_value(
    record: Bytes,
    version: u32,
    migrate: &dyn Fn(Stored<'_>) -> Migrated,
) -> Result<Bytes, CodecError> {
    let stored = Stored::parse(&record)?;
    if stored.version() == version || is_unit(&record) {
        return Ok(record);
    }

    let migrated = migrate(stored)?;
    Ok(migrated.map_or(record, Bytes::from))
}

/// A saga input of any type.
pub(crate) type AnyInput = dyn Any + Send + Sync;

/// A saga input as decoded from its stored record, so that it is the same after a restart.
pub(crate) struct SagaInput {
    pub(crate) value: Arc<AnyInput>,
    /// What `value` was decoded from.
    pub(crate) record: Bytes,
}

impl SagaInput {
    pub(super) fn decode<I: Serialize + DeserializeOwned + Send + Sync + 'static>(
        saga: &str,
        record: &[u8],
        version: u32,
        migrate: MigrateFn<I>,
    ) -> Result<Self, CodecError> {
        let value = codec::decode(record, version, migrate)
            .map_err(|error| error.in_record(format_args!("input of saga {saga:?}")))?;
        Ok(Self {
            value: Arc::new(value),
            record: Bytes::copy_from_slice(record),
        })
    }
}
