//! Serialization of user values that are stored, replicated or sent to another node.
//!
//! The guide is `docs/serialization.md` in the repository.

// The mapping from serde to CBOR is our own, because it is a stored format, and because
// minicbor-serde 0.7 cannot read back some values: a JSON `null` becomes `[]`, as with cbor4ii 1.2,
// and a `char` in an internally tagged enum fails to decode.

mod de;
mod error;
#[cfg(feature = "testkit")]
mod expectation;
mod key_text;
mod lost_fields;
mod raw_value;
#[cfg(feature = "testkit")]
#[doc(hidden)]
pub mod reflection;
mod repeat;
mod ser;

use std::any::type_name;
use std::ops::Range;

use minicbor::data::Tag;
use serde::Serialize;
use serde::de::DeserializeOwned;

use de::Deserializer;
pub use error::CodecError;
use error::Error;
pub use key_text::{decode_key, encode_key};
use lost_fields::UnsetFields;
pub use raw_value::RawValue;
#[doc(hidden)]
pub use repeat::is_repeat;
use ser::{Mode, Serializer};

/// The maximum nesting of a value. Each collection, struct, enum variant, newtype and `Some` is one
/// level. The limit bounds the stack that a recursive type needs.
pub const MAX_DEPTH: usize = 256;

/// The start of the CBOR array `["g1", version, value]`.
#[doc(hidden)]
pub const HEADER: &[u8] = b"\x83\x62g1";

/// The CBOR tag that distinguishes `Some(None)` and `Some(())` from `None`. Other decoders ignore
/// it (RFC 8949, section 3.4.6).
const SOME: Tag = Tag::new(55_799);

/// The CBOR tag of a sequence of `u8` that is packed into a byte string (RFC 8746).
const U8_ARRAY: Tag = Tag::new(64);

/// The headers of the CBOR text strings of 0 to 23 bytes.
const SHORT_TEXT: Range<u8> = 0x60..0x78;

/// The CBOR tag that marks a set, whose element order is arbitrary, when a decoded value is
/// re-encoded to check that it lost no field. It is never stored.
const SET: Tag = Tag::new(258);

/// The name of a newtype whose serialization has side effects, such as exporting an actor
/// reference. The check for lost fields does not serialize it.
pub(crate) const OPAQUE: &str = "greenroom::Opaque";

/// Encodes `value` as a record of schema version `version`, and verifies that it decodes.
///
/// # Errors
///
/// Fails if the value cannot be serialized, exceeds [`MAX_DEPTH`], or cannot be read back whole.
pub fn encode<T: Serialize + DeserializeOwned>(
    version: u32,
    value: &T,
) -> Result<Vec<u8>, CodecError> {
    round_trip(version, value).map(|(record, _)| record)
}

/// Like [`encode`], and also returns the value as it will be read after a restart.
///
/// # Errors
///
/// Fails if [`encode`] does.
pub fn round_trip<T: Serialize + DeserializeOwned>(
    version: u32,
    value: &T,
) -> Result<(Vec<u8>, T), CodecError> {
    let record = encode_unverified(version, value)?;

    // The record was written by the same type, so not even an unset field may be lost.
    let value = read_checked(Stored::parse(&record)?.value, UnsetFields::MustBeKept)?;
    Ok((record, value))
}

/// Like [`encode`], without verifying the record. Do not use it for values that are stored.
///
/// # Errors
///
/// Fails if the value cannot be serialized or exceeds [`MAX_DEPTH`].
pub fn encode_unverified<T: Serialize>(version: u32, value: &T) -> Result<Vec<u8>, CodecError> {
    let mut record = Vec::with_capacity(128);
    record.extend_from_slice(HEADER);
    write(&version, &mut record)?;
    write(value, &mut record)?;
    Ok(record)
}

/// Decodes a record of schema version `version`. Passes a record of any other version to `migrate`.
///
/// # Errors
///
/// Fails if the record has an unknown format or does not match `T`, or if `migrate` fails.
pub fn decode<T: Serialize + DeserializeOwned>(
    record: &[u8],
    version: u32,
    migrate: impl FnOnce(Stored<'_>) -> Result<T, CodecError>,
) -> Result<T, CodecError> {
    let stored = Stored::parse(record)?;
    if stored.version == version {
        stored.decode()
    } else {
        migrate(stored)
    }
}

/// Returns bytes for comparing or hashing `value` that do not depend on the iteration order of its
/// maps and hash sets.
///
/// # Errors
///
/// Fails if the value cannot be serialized or exceeds [`MAX_DEPTH`].
pub fn canonical<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    serialize(value, Mode::Canonical, &mut bytes)?;
    Ok(bytes)
}

/// An encoded value and its schema version: the input of a migration hook.
#[derive(Debug, Clone, Copy)]
pub struct Stored<'a> {
    version: u32,
    value: &'a [u8],
}

impl<'a> Stored<'a> {
    /// Reads the header of a record that [`encode`] wrote.
    ///
    /// # Errors
    ///
    /// Fails if the record has another format.
    pub fn parse(record: &'a [u8]) -> Result<Self, CodecError> {
        let rest = record.strip_prefix(HEADER).unwrap_or_default();
        let mut header = minicbor::Decoder::new(rest);
        let version = header.u32().map_err(|_| {
            CodecError::new(
                "unknown record format; read it with the release of Greenroom that wrote it",
            )
        })?;

        let value = &rest[header.position()..];
        Ok(Self { version, value })
    }

    /// Returns the schema version with which the value was written.
    #[must_use]
    pub const fn version(self) -> u32 {
        self.version
    }

    /// Decodes the value as `T`.
    ///
    /// # Errors
    ///
    /// Fails if the value does not match `T`, or if `T` would lose one of its fields.
    pub fn decode<T: Serialize + DeserializeOwned>(self) -> Result<T, CodecError> {
        read(self.value)
    }

    /// Reports that there is no migration from this version to `T`.
    ///
    /// # Errors
    ///
    /// Always fails.
    pub fn unsupported<T>(self) -> Result<T, CodecError> {
        Err(self.unsupported_error(type_name::<T>()))
    }

    fn unsupported_error(self, name: &str) -> CodecError {
        CodecError::new(format!("cannot decode `{name}`: {}", self.no_migration()))
    }

    fn no_migration(self) -> String {
        format!(
            "no migration from version {}; add one, or run the release that wrote the record",
            self.version
        )
    }
}

impl Stored<'_> {
    /// Returns whether `error` comes from [`unsupported`](Stored::unsupported), for any type. It
    /// compares the text, because that is all that is stored and sent of an error.
    #[must_use]
    #[doc(hidden)]
    pub fn is_unsupported(&self, error: &CodecError) -> bool {
        error.to_string().ends_with(&self.no_migration())
    }
}

/// Appends `value` to `output`, without a header.
pub(crate) fn write<T: Serialize>(value: &T, output: &mut Vec<u8>) -> Result<(), CodecError> {
    serialize(value, Mode::Plain, output)
}

fn serialize<T: Serialize>(value: &T, mode: Mode, output: &mut Vec<u8>) -> Result<(), CodecError> {
    value
        .serialize(&mut Serializer::new(output, mode))
        .map_err(|error| error.into_public("encode", type_name::<T>()))
}

/// Decodes the output of [`write`].
pub(crate) fn read<T: Serialize + DeserializeOwned>(input: &[u8]) -> Result<T, CodecError> {
    read_checked(input, UnsetFields::MayBeDropped)
}

fn read_checked<T: Serialize + DeserializeOwned>(
    input: &[u8],
    unset_fields: UnsetFields,
) -> Result<T, CodecError> {
    let public = |error: Error| error.into_public("decode", type_name::<T>());
    let mut deserializer = Deserializer::new(input);
    let value = T::deserialize(&mut deserializer).map_err(public)?;
    deserializer.finish().map_err(public)?;

    if !deserializer.marks.is_empty() {
        let mut retained = Vec::with_capacity(input.len());
        serialize(&value, Mode::Inspect, &mut retained)?;
        lost_fields::Comparison::new(&deserializer.marks, unset_fields)
            .check(input, &retained)
            .map_err(public)?;
    }

    Ok(value)
}

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
