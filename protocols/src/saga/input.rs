//! Encoding and comparison of saga inputs.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::{self, CodecError, Stored};
use serde::Serialize;
use serde::de::DeserializeOwned;
use siphasher::sip::SipHasher13;

/// A hook that converts a stored saga input of another schema version to the current type.
pub(super) type MigrateFn<I> = fn(Stored<'_>) -> Result<I, CodecError>;

/// A saga input of any type.
pub(crate) type AnyInput = dyn Any + Send + Sync;

/// A saga input as decoded from its stored record, so that it is the same after a restart.
pub(crate) struct SagaInput {
    pub(crate) value: Arc<AnyInput>,
    /// What `value` was decoded from.
    pub(crate) record: Bytes,
    /// A hash of `value`, by which a choreography compares inputs.
    pub(super) digest: u64,
}

impl SagaInput {
    /// Encodes a saga's `input` for storage. Also returns the input decoded from those bytes, so
    /// that steps see the same value before and after a restart.
    pub(super) fn encode<I: Serialize + DeserializeOwned + Send + Sync + 'static>(
        saga: &str,
        version: u32,
        input: &I,
    ) -> Result<(Vec<u8>, Self), CodecError> {
        let (record, value) =
            codec::round_trip(version, input).map_err(|error| with_saga_context(error, saga))?;
        Self::new(value, &record).map(|input| (record, input))
    }

    pub(super) fn decode<I: Serialize + DeserializeOwned + Send + Sync + 'static>(
        saga: &str,
        record: &[u8],
        version: u32,
        migrate: MigrateFn<I>,
    ) -> Result<Self, CodecError> {
        let value = codec::decode(record, version, migrate)
            .map_err(|error| with_saga_context(error, saga))?;
        Self::new(value, record)
    }

    fn new<I: Serialize + Send + Sync + 'static>(
        value: I,
        record: &[u8],
    ) -> Result<Self, CodecError> {
        Ok(Self {
            digest: SipHasher13::new().hash(&codec::canonical(&value)?),
            value: Arc::new(value),
            record: Bytes::copy_from_slice(record),
        })
    }
}

fn with_saga_context(error: CodecError, saga: &str) -> CodecError {
    error.in_record(format_args!("input of saga {saga:?}"))
}
