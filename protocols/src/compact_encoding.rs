//! [`Opaque`]: the compact encoding of internal protocol messages.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{DeserializeOwned, Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A wrapper that serializes its value as one postcard-encoded byte string. Within a node, the
/// value is passed without serialization.
#[derive(Debug, Clone)]
pub(crate) struct Opaque<T>(pub(crate) T);

impl<T: Serialize> Serialize for Opaque<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let bytes = postcard::to_allocvec(&self.0).map_err(serde::ser::Error::custom)?;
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
                postcard::from_bytes(bytes).map(Opaque).map_err(E::custom)
            }
        }

        deserializer.deserialize_bytes(OpaqueVisitor(PhantomData))
    }
}
