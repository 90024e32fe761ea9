//! [`Letter`] and [`Mail`]: what entities tell each other for certain.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use greenroom::codec::{self, CodecError, decode_key};
use greenroom::prelude::*;
use greenroom::{Entities, EntityError, System};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::store::{EventError, EventStore};
use crate::sharding::Sharding;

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
    /// If `content` cannot be encoded and read back, appending the event fails. It also fails if
    /// [`codec::encode_key`] refuses `key`.
    pub fn send(
        mut self,
        entity_type: impl Into<String>,
        key: &(impl ToOwned<Owned: Display + FromStr + PartialEq> + ?Sized),
        payload: &(impl Serialize + DeserializeOwned),
    ) -> Self {
        let to = codec::encode_key(&key.to_owned());
        match to.and_then(|to| Ok((to, codec::encode(1, payload)?))) {
            Ok((to, payload)) => self.sends.push(UnsentMessage {
                entity_type: entity_type.into(),
                to,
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

impl Display for OutboxMessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// For new letters.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A letter that was not taken by then is brought again.
const REDELIVERY_DELAY: Duration = Duration::from_secs(5);

/// And one for a key that can't be one is looked at again: another version may know better.
const INVALID_KEY_RETRY_DELAY: Duration = Duration::from_secs(60 * 60);

/// The minimum time between two warnings about failed polls.
const POLL_WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Brings [letters](Letter) to the entities of one kind, each again and again until it is taken,
/// and wakes those that sleep. The [module](super#what-entities-tell-each-other) has an example.
#[must_use = "nothing is brought before `start`"]
#[doc(alias = "AtLeastOnceDelivery", alias = "transactional outbox")]
pub struct OutboxRelay<K, M> {
    store: Arc<dyn EventStore>,
    entities: Entities<K, M>,
    sharding: Option<Sharding>,
    convert: Arc<dyn Fn(OutboxMessage) -> M + Send + Sync>,
}

/// Looks for letters.
struct RelayActor<K, M> {
    relay: OutboxRelay<K, M>,
    /// What it has brought, and until when that is left alone.
    redeliver_at: BTreeMap<OutboxMessageId, Instant>,
    /// Who has no room in this round: what comes later must not overtake what has to wait.
    blocked: BTreeSet<String>,
    /// The last one of the page that it has read last.
    cursor: Option<OutboxMessageId>,
    /// The time of the last warning about a failed poll.
    warned_at: Option<Instant>,
    /// The number of failed polls since that warning.
    failed_polls: u64,
}

impl<K, M> OutboxRelay<K, M>
where
    K: Display + FromStr + Send + Sync + 'static,
    M: Send + 'static,
{
    /// That of these entities, whose letters are in this store, and become messages so.
    pub fn new(
        store: &Arc<impl EventStore>,
        entities: &Entities<K, M>,
        convert: impl Fn(OutboxMessage) -> M + Send + Sync + 'static,
    ) -> Self {
        Self {
            store: Arc::clone(store) as _,
            entities: entities.clone(),
            sharding: None,
            convert: Arc::new(convert),
        }
    }

    /// Leaves letters to other nodes whose entities are there: for those that are spread.
    pub fn sharding(mut self, sharding: &Sharding) -> Self {
        self.sharding = Some(sharding.clone());
        self
    }

    /// Begins, until the system shuts down.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: there is an actor of this name, or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may have begun.
    pub async fn start(self, system: &System, name: impl Into<String>) -> Result<(), SpawnError> {
        let spawn = system.spawn(name, move || RelayActor {
            relay: self.clone(),
            redeliver_at: BTreeMap::new(),
            blocked: BTreeSet::new(),
            cursor: None,
            warned_at: None,
            failed_polls: 0,
        });
        spawn.await.map(drop)
    }
}

impl<K, M> RelayActor<K, M>
where
    K: Display + FromStr + Send + Sync + 'static,
    M: Send + 'static,
{
    fn deliver(&mut self, message: OutboxMessage) {
        let OutboxRelay {
            entities,
            sharding,
            convert,
            ..
        } = &self.relay;
        let is_local = sharding
            .as_ref()
            .is_none_or(|sharding| sharding.is_local(&message.to));
        let is_in_flight = self.redeliver_at.contains_key(&message.id);
        if !is_local || is_in_flight || self.blocked.contains(&message.to) {
            return;
        }
        let (id, to) = (message.id.clone(), message.to.clone());
        let entity = decode_key::<K>(&to).ok().map(|key| entities.get(&key));
        let delay = match entity {
            Some(Ok(entity)) if entity.try_tell(convert(message)).is_ok() => REDELIVERY_DELAY,
            // There is no room, or the system is about to end.
            Some(Ok(_) | Err(EntityError::Spawn(_))) => {
                self.blocked.insert(to);
                return;
            }
            Some(Err(_)) | None => {
                tracing::error!(letter = %id, to, "a letter is for nobody: that is no key here");
                INVALID_KEY_RETRY_DELAY
            }
        };
        self.redeliver_at.insert(id, Instant::now() + delay);
    }
}

impl<K, M> Actor for RelayActor<K, M>
where
    K: Display + FromStr + Send + Sync + 'static,
    M: Send + 'static,
{
    type Msg = ();

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        Ok(ctx.set_interval("poll", POLL_INTERVAL, || ())?)
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) -> ActorResult {
        self.redeliver_at
            .retain(|_, deadline| Instant::now() < *deadline);
        if self.cursor.is_none() {
            self.blocked.clear();
        }
        match self.relay.store.pending_messages(self.cursor.take()).await {
            Ok(mut messages) => {
                // After the last one, from the first one again.
                self.cursor = messages.last().map(|message| message.id.clone());
                messages.sort_unstable_by(|a, b| a.id.cmp(&b.id));
                messages
                    .into_iter()
                    .for_each(|message| self.deliver(message));
            }
            Err(error) => {
                self.failed_polls += 1;
                if self
                    .warned_at
                    .is_none_or(|at| at.elapsed() >= POLL_WARNING_INTERVAL)
                {
                    self.warned_at = Some(Instant::now());
                    let failed_polls = std::mem::take(&mut self.failed_polls);
                    tracing::warn!(
                        relay = %ctx.path(), failed_polls, %error,
                        "outbox poll failed; messages are delayed until the event store recovers"
                    );
                }
            }
        }
        Ok(())
    }
}

impl<K, M> Clone for OutboxRelay<K, M> {
    fn clone(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            entities: self.entities.clone(),
            sharding: self.sharding.clone(),
            convert: Arc::clone(&self.convert),
        }
    }
}

impl<K, M> fmt::Debug for OutboxRelay<K, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OutboxRelay")
            .field("entities", &self.entities)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_that_does_not_round_trip_invalidates_the_batch() {
        let batch = OutboxBatch::default().send("accounts", "ann", &1);
        assert_eq!(batch.validate(), Ok(()));
        let error = batch
            .send("accounts", &f64::NAN, &1)
            .validate()
            .unwrap_err();
        assert!(error.to_string().contains("different key"), "{error}");
    }
}
