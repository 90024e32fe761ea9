//! [`Sealed`]: the compact encoding of internal protocol messages.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{DeserializeOwned, Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Something that travels as a row of bytes, and within a node as it is.
#[derive(Debug, Clone)]
pub(crate) struct Sealed<T>(pub(crate) T);

impl<T: Serialize> Serialize for Sealed<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let bytes = postcard::to_allocvec(&self.0).map_err(serde::ser::Error::custom)?;
        to.serialize_bytes(&bytes)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Sealed<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Opened<T>(PhantomData<T>);
        impl<T: DeserializeOwned> Visitor<'_> for Opened<T> {
            type Value = Sealed<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Self::Value, E> {
                postcard::from_bytes(bytes).map(Sealed).map_err(E::custom)
            }
        }
        from.deserialize_bytes(Opened(PhantomData))
    }
}
