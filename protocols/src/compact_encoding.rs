//! The compact encoding of internal protocol messages and records, which is postcard.

use std::fmt;
use std::marker::PhantomData;

use greenroom::codec::CodecError;
use postcard::{DecodeError, DeserializerError, UnexpectedEnd};
use serde::de::{DeserializeOwned, Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Decodes the value at the start of `bytes`, and ignores the rest.
#[doc(hidden)]
pub fn from_bytes<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, CodecError> {
    postcard::from_bytes(bytes).map_err(|error| describe(&error))
}

/// Decodes the value at the start of `bytes`, and returns it with the rest.
#[doc(hidden)]
pub fn take_from_bytes<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), CodecError> {
    postcard::take_from_bytes(bytes).map_err(|error| describe(&error))
}

/// Puts an error into words. postcard 2.0 prints only the name of a variant, such as `Pop`.
#[cold]
fn describe(error: &DeserializerError<UnexpectedEnd, !>) -> CodecError {
    match error {
        DeserializerError::Decode(DecodeError::Pop(_)) => {
            CodecError::new("the data ends before the value does")
        }
        _ => CodecError::new(format!("the data is not of the expected type ({error})")),
    }
}

/// A wrapper that serializes its value as one postcard-encoded byte string. Within a node, the
/// value is passed without serialization.
#[derive(Debug, Clone)]
pub(crate) struct Opaque<T>(pub(crate) T);

impl<T: Serialize> Serialize for Opaque<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let bytes = postcard::to_vec(&self.0).map_err(serde::ser::Error::custom)?;
        serializer.serialize_bytes(&bytes)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Opaque<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct OpaqueVisitor<T>(PhantomData<T>);
        impl<T: DeserializeOwned> Visitor<'_> for OpaqueVisitor<T> {
            type Value = Opaque<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Self::Value, E> {
                from_bytes(bytes).map(Opaque).map_err(E::custom)
            }
        }

        deserializer.deserialize_bytes(OpaqueVisitor(PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_say_what_is_wrong_with_the_data() {
        let cases: [(&[u8], _); 2] = [
            (&[], "the data ends before the value does"),
            (&[2], "the data is not of the expected type (BadBool)"),
        ];

        for (bytes, expected) in cases {
            assert_eq!(from_bytes::<bool>(bytes), Err(CodecError::new(expected)));
            assert_eq!(
                take_from_bytes::<bool>(bytes),
                Err(CodecError::new(expected))
            );
        }
    }
}
