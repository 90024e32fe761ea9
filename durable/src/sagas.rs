//! What entities need to know about sagas: their limits, their shards, and [`SagaRecipient`].
//!
//! The [sagas](crate::saga) of one name run on the shards of an entity type of their own. That code
//! builds on this module, and registers itself with the runtime.

use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::codec::{self, CodecError, Stored};
use greenroom_protocols_core::sharding::shard_of;

use crate::wire::{Messages, Receipt, Refusal};

/// The name of [sagas](crate::saga::Sagas), and the types of their input and their result. Declare
/// it as a constant, for the code that runs them and the entities that
/// [start](crate::EntityContext::start_saga) them.
///
/// ```
/// use greenroom::saga::SagaName;
///
/// const ORDERS: SagaName<Vec<String>, u64> = SagaName::new("orders");
/// ```
pub struct SagaName<I, O = ()> {
    name: Cow<'static, str>,
    types: PhantomData<fn(I) -> O>,
}

impl<I, O> SagaName<I, O> {
    /// Creates the name, under which the sagas are routed and stored.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            types: PhantomData,
        }
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.name
    }
}

impl<I, O, T: AsRef<str> + ?Sized> From<&T> for SagaName<I, O> {
    fn from(name: &T) -> Self {
        Self {
            name: name.as_ref().to_owned().into(),
            types: PhantomData,
        }
    }
}

impl<I, O> fmt::Debug for SagaName<I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SagaName").field(&self.name).finish()
    }
}

/// The sagas of one name on this node, as the recipient of messages and timers.
pub(crate) trait SagaRecipient: Any + Send + Sync {
    /// Returns the schema version of the inputs that this release encodes.
    fn input_version(&self) -> u32;

    /// Converts the result of a saga to that version, unless it is the reply of an entity.
    fn migrate_result(&self, record: Bytes) -> Result<Bytes, CodecError>;

    /// Delivers the timers of the saga `id`, or the starts and signals that are stored for it.
    fn deliver<'a>(
        &'a self,
        sender_type: &'a Arc<str>,
        id: &'a str,
        channels: Vec<Messages>,
    ) -> BoxFuture<'a, Result<Vec<Receipt>, Refusal>>;
}

/// Precedes the name of the sagas in the name of their entity type.
pub(crate) const TYPE_PREFIX: &str = "greenroom.sagas.";

/// The number of buckets. It is part of the stored format.
pub(crate) const BUCKETS: u8 = 16;

pub(crate) fn bucket_of(id: &str) -> u8 {
    shard_of(id, BUCKETS.into()) as u8
}

/// Returns the key of the entity that stands for `bucket`.
pub(crate) const fn key_of(bucket: u8) -> &'static str {
    const KEYS: [&str; BUCKETS as usize] = [
        "0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15",
    ];
    KEYS[bucket as usize]
}

/// Returns the shard in which the saga `id` runs and is stored.
pub(crate) fn shard_of_saga(id: &str, shard_count: u32) -> u32 {
    shard_of(key_of(bucket_of(id)), shard_count)
}

/// Checks the `id` of a saga, which is part of keys in the store.
pub(crate) fn check_id(id: &str) -> Result<(), CodecError> {
    check_size("the ID of a saga", id.len(), 1_024)
}

pub(crate) fn sagas_not_started(name: &str) -> String {
    format!(
        "this node has not started the sagas {name:?}; start them on each node that hosts the \
         entity or the inbox, or correct their name"
    )
}

pub(crate) fn check_size(what: &str, size: usize, limit: usize) -> Result<(), CodecError> {
    if (1..=limit).contains(&size) {
        return Ok(());
    }

    Err(CodecError::new(format!(
        "{what} must have 1 to {limit} bytes, but has {size}; store large data elsewhere and pass \
         a reference"
    )))
}

/// Returns the most bytes of an input, a signal or a result. A commit can hold two of them.
pub(crate) const fn max_value_size(max_write_size: usize) -> usize {
    max_write_size / 16 * 7
}

/// Returns the most bytes of the command that gets a saga's outcome. It fits beside two values.
pub(crate) const fn max_callback_size(max_write_size: usize) -> usize {
    max_write_size / 32
}

/// Returns whether `record` is `()` in any version. That cannot be misread, so it needs no
/// migration.
pub(crate) fn is_unit(record: &[u8]) -> bool {
    let unit = Stored::parse(record).and_then(|stored| codec::encode(stored.version(), &()));
    unit.is_ok_and(|unit| unit == record)
}
