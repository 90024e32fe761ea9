//! [`Letter`] and [`Mail`]: what entities tell each other for certain.

use std::fmt;

use greenroom::codec::{self, CodecError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::store::EventError;

/// Something that one entity has told another one: it is kept from the event that tells it until an
/// event of the other one [comes of it](Mail::taking).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OutboxMessage {
    /// What tells it apart.
    pub id: OutboxMessageId,
    /// The key of the entity that it is for.
    pub to: String,
    /// The content as a [`codec`] record; [`read`](Self::read) reads that.
    #[serde(with = "serde_bytes")]
    pub payload: Vec<u8>,
}

/// Which letter: a text that no other one has, by which those of one entity are in their order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OutboxMessageId(pub String);

/// What goes with an event: all of it is kept together with the event, or nothing is.
///
/// ```
/// use greenroom_protocols::event_sourcing::OutboxBatch;
///
/// let bill = OutboxBatch::default().send("accounts", "ann", &-5).send("orders", &17, &true);
/// # let _ = bill;
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use = "it goes with an event"]
pub struct OutboxBatch {
    /// The letter that it comes of.
    pub consumes: Option<OutboxMessageId>,
    sends: Vec<UnsentMessage>,
    /// Why a message could not be encoded.
    #[serde(skip)]
    error: Option<CodecError>,
}

/// A letter that is not written down yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct UnsentMessage {
    entity_type: String,
    to: String,
    #[serde(with = "serde_bytes")]
    payload: Vec<u8>,
}

impl OutboxMessage {
    /// What it says.
    ///
    /// # Errors
    ///
    /// [`EventError::Codec`] if the content does not match `T`. After an incompatible change, read
    /// it again as the former type.
    pub fn decode<T: Serialize + DeserializeOwned>(&self) -> Result<T, EventError> {
        let payload = codec::decode(&self.payload, 1, |stored| stored.unsupported());
        Ok(payload.map_err(|error| error.in_record(format_args!("outbox message {}", self.id)))?)
    }
}

impl OutboxBatch {
    /// The event comes of this letter: if there was such an event before, this one does not happen.
    pub fn consuming(message: &OutboxMessage) -> Self {
        Self {
            consumes: Some(message.id.clone()),
            ..Self::default()
        }
    }

    /// Tells something to the entity of this kind and key, which has its events in the same log,
    /// database or journals.
    ///
    /// If `content` cannot be encoded and read back, appending the event fails.
    pub fn send(
        mut self,
        entity_type: impl Into<String>,
        key: &(impl ToString + ?Sized),
        payload: &(impl Serialize + DeserializeOwned),
    ) -> Self {
        match codec::encode(1, payload) {
            Ok(payload) => self.sends.push(UnsentMessage {
                entity_type: entity_type.into(),
                to: key.to_string(),
                payload,
            }),
            Err(error) => self.error = Some(error),
        }
        self
    }

    pub(super) fn validate(&self) -> Result<(), CodecError> {
        self.error.clone().map_or(Ok(()), Err)
    }

    /// The letters that it writes, each with the kind of who it is for: for who keeps them. They go
    /// with the event of this number of an entity.
    pub fn into_messages(
        self,
        entity_type: &str,
        entity: &str,
        event_seq: u64,
    ) -> impl Iterator<Item = (String, OutboxMessage)> {
        self.sends
            .into_iter()
            .enumerate()
            .map(move |(index, unsent)| {
                let message = OutboxMessage {
                    // By this they have the order in which one has written them.
                    id: OutboxMessageId(format!(
                        "{entity_type}/{entity} {event_seq:016x}.{index:08x}"
                    )),
                    to: unsent.to,
                    payload: unsent.payload,
                };
                (unsent.entity_type, message)
            })
    }
}

impl fmt::Display for OutboxMessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
