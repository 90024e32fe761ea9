//! Encoding and comparison of saga inputs.

use greenroom::codec::{self, CodecError, Stored};
use serde::Serialize;
use serde::de::DeserializeOwned;
use siphasher::sip::SipHasher13;

/// Converts an input of another schema version.
pub(super) type Migrate<I> = fn(Stored<'_>) -> Result<I, CodecError>;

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
        let record =
            codec::encode_unverified(version, input).map_err(|error| in_saga(error, saga))?;
        let input = Self::decode(saga, &record, version, |stored| stored.unsupported())?;
        Ok((record, input))
    }

    pub(super) fn decode(
        saga: &str,
        record: &[u8],
        version: u32,
        migrate: Migrate<I>,
    ) -> Result<Self, CodecError> {
        let value =
            codec::decode(record, version, migrate).map_err(|error| in_saga(error, saga))?;
        let digest = SipHasher13::new().hash(&codec::canonical(&value)?);
        Ok(Self { value, digest })
    }
}

fn in_saga(error: CodecError, saga: &str) -> CodecError {
    error.in_record(format_args!("input of saga {saga:?}"))
}
