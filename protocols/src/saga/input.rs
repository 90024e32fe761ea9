//! Decoding of saga inputs.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::{self, CodecError, Stored};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A hook that converts a stored saga input of another schema version to the current type.
pub(super) type MigrateFn<I> = fn(Stored<'_>) -> Result<I, CodecError>;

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
