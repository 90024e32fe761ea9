//! [`Letter`] and [`Mail`]: what entities tell each other for certain.

use std::fmt;

use greenroom::codec::{self, CodecError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::store::EventError;

/// Something that one entity has told another one: it is kept from the event that tells it until an
/// event of the other one [comes of it](Mail::taking).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Letter {
    /// What tells it apart.
    pub id: LetterId,
    /// The key of the entity that it is for.
    pub to: String,
    /// The content as a [`codec`] record; [`read`](Self::read) reads that.
    #[serde(with = "serde_bytes")]
    pub content: Vec<u8>,
}

/// Which letter: a text that no other one has, by which those of one entity are in their order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LetterId(pub String);

/// What goes with an event: all of it is kept together with the event, or nothing is.
///
/// ```
/// use greenroom_protocols::events::Mail;
///
/// let bill = Mail::default().tell("accounts", "ann", &-5).tell("orders", &17, &true);
/// # let _ = bill;
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use = "it goes with an event"]
pub struct Mail {
    /// The letter that it comes of.
    pub takes: Option<LetterId>,
    tells: Vec<Told>,
    /// Why a message could not be encoded.
    #[serde(skip)]
    error: Option<CodecError>,
}

/// A letter that is not written down yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Told {
    kind: String,
    to: String,
    #[serde(with = "serde_bytes")]
    content: Vec<u8>,
}

impl Letter {
    /// What it says.
    ///
    /// # Errors
    ///
    /// [`EventError::Codec`] if the content does not match `T`. After an incompatible change, read
    /// it again as the former type.
    pub fn read<T: Serialize + DeserializeOwned>(&self) -> Result<T, EventError> {
        let content = codec::decode(&self.content, 1, |stored| stored.unsupported());
        Ok(content.map_err(|error| error.in_record(format_args!("outbox message {}", self.id)))?)
    }
}

impl Mail {
    /// The event comes of this letter: if there was such an event before, this one does not happen.
    pub fn taking(letter: &Letter) -> Self {
        Self {
            takes: Some(letter.id.clone()),
            ..Self::default()
        }
    }

    /// Tells something to the entity of this kind and key, which has its events in the same log,
    /// database or journals.
    ///
    /// If `content` cannot be encoded and read back, appending the event fails.
    pub fn tell(
        mut self,
        kind: impl Into<String>,
        key: &(impl ToString + ?Sized),
        content: &(impl Serialize + DeserializeOwned),
    ) -> Self {
        match codec::encode(1, content) {
            Ok(content) => self.tells.push(Told {
                kind: kind.into(),
                to: key.to_string(),
                content,
            }),
            Err(error) => self.error = Some(error),
        }
        self
    }

    pub(super) fn check(&self) -> Result<(), CodecError> {
        self.error.clone().map_or(Ok(()), Err)
    }

    /// The letters that it writes, each with the kind of who it is for: for who keeps them. They go
    /// with the event of this number of an entity.
    pub fn letters(
        self,
        kind: &str,
        entity: &str,
        event: u64,
    ) -> impl Iterator<Item = (String, Letter)> {
        self.tells.into_iter().enumerate().map(move |(nth, told)| {
            let letter = Letter {
                // By this they have the order in which one has written them.
                id: LetterId(format!("{kind}/{entity} {event:016x}.{nth:08x}")),
                to: told.to,
                content: told.content,
            };
            (told.kind, letter)
        })
    }
}

impl fmt::Display for LetterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
