//! [`StoredType`]: a serde type as the schema test sees it (feature `testkit`).
//!
//! These functions call the decoder and the encoder that a program has anyway, so they add little
//! code for each type.

use std::any::type_name;
use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use super::expectation::{Expectation, Wanted};
use super::{CodecError, Deserializer, HEADER, Mode, Stored, serialize, write};

type ProbeFn = fn(&[u8], &mut Expectation, &mut Vec<u8>) -> Result<(), CodecError>;

type ReadFn = dyn Fn(&[u8]) -> Result<(), CodecError> + Send + Sync;

/// A type whose values are stored or sent.
#[derive(Clone)]
pub struct StoredType {
    /// The name of the Rust type.
    pub name: &'static str,
    /// The schema version of new records.
    pub version: u32,
    /// Decodes a value that has no header and may be truncated, and encodes it again.
    pub probe: ProbeFn,
    /// Decodes a record as the application does, with its migration.
    pub read: Arc<ReadFn>,
}

impl StoredType {
    /// Returns a type that decodes a record of any version as it is.
    #[must_use]
    pub fn of<T: Serialize + DeserializeOwned>() -> Self {
        let read = |record: &[u8]| Stored::parse(record)?.decode::<T>().map(drop);
        Self::new(type_name::<T>(), probe::<T>, read)
    }

    fn new(name: &'static str, probe: ProbeFn, read: fn(&[u8]) -> Result<(), CodecError>) -> Self {
        Self {
            name,
            version: 1,
            probe,
            read: Arc::new(read),
        }
    }

    /// Returns a type that passes the records of other versions to `migrate`.
    #[must_use]
    pub fn versioned<T: Serialize + DeserializeOwned + 'static>(
        version: u32,
        migrate: fn(Stored<'_>) -> Result<T, CodecError>,
    ) -> Self {
        Self {
            name: type_name::<T>(),
            version,
            probe: probe::<T>,
            read: Arc::new(move |record| super::decode(record, version, migrate).map(drop)),
        }
    }
}

fn probe<T: Serialize + DeserializeOwned>(
    input: &[u8],
    expectation: &mut Expectation,
    output: &mut Vec<u8>,
) -> Result<(), CodecError> {
    let mut deserializer = Deserializer::new(input);
    let result = T::deserialize(&mut deserializer);
    *expectation = deserializer.expectation;

    match result {
        Ok(value) => serialize(&value, Mode::Inspect, output),
        Err(error) => Err(error.into_public("decode", type_name::<T>())),
    }
}

/// Returns the record of schema version `version` for an encoded `value`.
#[must_use]
pub fn record(version: u32, value: &[u8]) -> Vec<u8> {
    let mut record = HEADER.to_vec();
    write(&version, &mut record).expect("an integer is always serializable");
    record.extend(value);
    record
}

/// A type that nodes send to each other.
#[derive(Debug, Clone)]
pub struct MessageType {
    /// Its name on the wire.
    pub name: String,
    /// The type of the messages.
    pub body: StoredType,
    /// The other versions that the program accepts.
    pub accepted: Vec<fn() -> Self>,
    /// The other versions that the program can send.
    pub sent: Vec<fn() -> Self>,
}

impl MessageType {
    pub(crate) fn new(name: &str, body: StoredType) -> Self {
        Self {
            name: name.to_owned(),
            body,
            accepted: Vec::new(),
            sent: Vec::new(),
        }
    }
}

/// A part of a message through which further values are sent.
#[derive(Debug, Clone, Copy)]
pub enum Embedded {
    /// A `Reply` of this type.
    Reply(fn() -> StoredType),
    /// An `ActorRef` for these messages.
    Actor(fn() -> MessageType),
}

impl fmt::Debug for StoredType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoredType").field(&self.name).finish()
    }
}
