//! Encoding and comparison of saga inputs.

use greenroom::codec::{self, CodecError, Stored};
use serde::Serialize;
use serde::de::DeserializeOwned;
use siphasher::sip::SipHasher13;

/// Converts an input of another schema version.
pub(super) type MigrateFn<I> = fn(Stored<'_>) -> Result<I, CodecError>;

/// A saga input in the form that recovery would produce.
pub(super) struct SagaInput<I> {
    pub(super) value: I,
    /// Equal for equal values. Computed after decoding, so that it follows changes of the type.
    pub(super) digest: u64,
}

impl<I: Serialize + DeserializeOwned> SagaInput<I> {
    /// Returns the record for `input`, and what it reads back as.
    pub(super) fn encode(
        saga: &str,
        version: u32,
        input: &I,
    ) -> Result<(Vec<u8>, Self), CodecError> {
        let (record, value) =
            codec::round_trip(version, input).map_err(|error| with_saga_context(error, saga))?;
        Ok((record, Self::new(value)?))
    }

    pub(super) fn decode(
        saga: &str,
        record: &[u8],
        version: u32,
        migrate: MigrateFn<I>,
    ) -> Result<Self, CodecError> {
        let value = codec::decode(record, version, migrate)
            .map_err(|error| with_saga_context(error, saga))?;
        Self::new(value)
    }

    fn new(value: I) -> Result<Self, CodecError> {
        let digest = SipHasher13::new().hash(&codec::canonical(&value)?);
        Ok(Self { value, digest })
    }
}

/// Logs that the input of an ended saga no longer decodes.
pub(super) fn warn_unreadable(error: &CodecError) {
    tracing::warn!(
        %error,
        "an ended saga has an unreadable input, so requests for its id are refused; \
         add a migration with `PlanBuilder::version`"
    );
}

fn with_saga_context(error: CodecError, saga: &str) -> CodecError {
    error.in_record(format_args!("input of saga {saga:?}"))
}
