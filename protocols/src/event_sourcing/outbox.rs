//! The transactional outbox: reliable messaging between event-sourced entities.
//!
//! # Design
//!
//! Outbox messages are added and consumed in the same writes as events, so the store always knows
//! which are pending. The alternative is for the sender to resend from its own state and for the
//! recipient to deduplicate. That would require waking senders that have moved or passivated, state
//! that grows with the number of senders, and user code on both sides. The cost of this design is
//! that both entities must use the same store.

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
use tokio::time::{Instant, sleep};

use super::store::{EventError, EventStore, OUTBOX_PAGE_SIZE};
use crate::host::WarningLimiter;
use crate::sharding::Sharding;

/// A message from one entity to another. It is stored with the sender's event, and deleted when an
/// event of the recipient [consumes](OutboxBatch::consuming) it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OutboxMessage {
    /// The unique ID of this outbox message.
    pub id: OutboxMessageId,
    /// The key of the recipient entity.
    pub to: String,
    /// The payload as a [`codec`] record. Use [`decode`](Self::decode) to read it.
    #[serde(with = "serde_bytes")]
    pub payload: Vec<u8>,
}

/// The unique ID of an outbox message. The IDs of one sender's messages sort in the order of
/// sending.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OutboxMessageId(pub String);

/// The outbox changes to commit atomically with an event: messages to send, and at most one message
/// to consume.
///
/// ```
/// use greenroom::event_sourcing::OutboxBatch;
///
/// let outbox = OutboxBatch::default().send("accounts", "ann", &-5).send("orders", &17, &true);
/// # let _ = outbox;
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use = "an outbox batch has no effect unless passed to `append_with_outbox`"]
pub struct OutboxBatch {
    /// The ID of the incoming outbox message that is deleted when the event is stored, if any.
    pub consumes: Option<OutboxMessageId>,
    sends: Vec<UnsentMessage>,
    /// The encoding error of a failed `send`, reported when the event is appended.
    #[serde(skip)]
    error: Option<CodecError>,
}

/// An outgoing message that has not been assigned an ID or stored yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct UnsentMessage {
    entity_type: String,
    to: String,
    #[serde(with = "serde_bytes")]
    payload: Vec<u8>,
}

impl OutboxMessage {
    /// Decodes the payload as `T`.
    ///
    /// # Errors
    ///
    /// Returns [`EventError::Codec`] if the payload does not match `T`. After an incompatible
    /// change of the type, decode it again as the former type.
    pub fn decode<T: Serialize + DeserializeOwned>(&self) -> Result<T, EventError> {
        let payload = codec::decode(&self.payload, 1, |stored| stored.unsupported());
        Ok(payload.map_err(|error| error.in_record(format_args!("outbox message {}", self.id)))?)
    }
}

impl OutboxBatch {
    /// Creates a batch that consumes `message`. If an earlier event already consumed it, the event
    /// appended with this batch is discarded.
    pub fn consuming(message: &OutboxMessage) -> Self {
        Self {
            consumes: Some(message.id.clone()),
            ..Self::default()
        }
    }

    /// Adds a message with `payload` for the entity with type `entity_type` and key `key`. The
    /// recipient must store its events in the same replicated log, database or journal store.
    ///
    /// Appending the event fails if `payload` cannot be encoded and decoded again, or if
    /// [`codec::encode_key`] rejects `key`.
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

    /// Returns the outgoing messages, each paired with its recipient's entity type. Intended for
    /// [`EventStore`] implementations.
    ///
    /// `entity_type`, `entity` and `event_seq` identify the sender's event and determine the
    /// message IDs.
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
                    // Fixed-width numbers make one sender's IDs sort in the order of sending.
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

impl OutboxMessageId {
    fn sender(&self) -> &str {
        self.0.rsplit_once(' ').map_or("", |(sender, _)| sender)
    }

    /// Returns an ID that sorts directly after those of all messages of the same sender.
    fn end_of_sender(&self) -> Self {
        Self(format!("{} {:016x}", self.sender(), 1_u64 << 48))
    }
}

impl Display for OutboxMessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The minimum interval between polls for pending messages.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The number of pages of one sender after which a pass moves on to the next sender.
const MAX_PAGES_PER_SENDER: u32 = 10;

/// The time after which a delivered message that has not been consumed is delivered again.
const REDELIVERY_DELAY: Duration = Duration::from_secs(5);

/// The retry delay for a message with an invalid recipient key. Such a message is retained, because
/// another release may accept the key.
const INVALID_KEY_RETRY_DELAY: Duration = Duration::from_secs(60 * 60);

/// Delivers outbox messages to the entities of one type, at least once.
///
/// The relay redelivers each message until it is consumed, and activates passivated recipients. See
/// the [module documentation](super#transactional-outbox) for an example.
#[must_use = "the relay delivers nothing until `start` is called"]
#[doc(alias = "AtLeastOnceDelivery", alias = "transactional outbox")]
pub struct OutboxRelay<K, M> {
    store: Arc<dyn EventStore>,
    entities: Entities<K, M>,
    sharding: Option<Sharding>,
    convert: Arc<dyn Fn(OutboxMessage) -> M + Send + Sync>,
}

/// The position of a pass over the outbox. Each pass ends, however fast messages are added.
#[derive(Default)]
struct Cursor {
    /// The ID after which the next page starts, or `None` at the start of a pass.
    after: Option<OutboxMessageId>,
    /// The number of consecutive pages that one sender has filled.
    single_sender_pages: u32,
}

impl Cursor {
    fn advance(&mut self, page: &[OutboxMessage]) {
        // Waiting for an empty page would let a busy sender keep the pass from ending.
        let ([first, .., last], OUTBOX_PAGE_SIZE..) = (page, page.len()) else {
            *self = Self::default();
            return;
        };
        // Only a store that returns messages by ID can skip a sender.
        let has_one_sender =
            first.id.sender() == last.id.sender() && page.is_sorted_by_key(|it| &it.id);
        self.single_sender_pages = match has_one_sender {
            true => (self.single_sender_pages + 1) % MAX_PAGES_PER_SENDER,
            false => 0,
        };
        self.after = Some(match has_one_sender && self.single_sender_pages == 0 {
            true => last.id.end_of_sender(),
            false => last.id.clone(),
        });
    }
}

/// Polls the store for pending messages and delivers them.
struct RelayActor<K, M> {
    relay: OutboxRelay<K, M>,
    /// The redelivery time of each message that was delivered recently.
    redeliver_at: BTreeMap<OutboxMessageId, Instant>,
    /// The keys of the entities that could not accept a message in the current scan of the outbox.
    /// Their later messages are held back to preserve the order.
    blocked: BTreeSet<String>,
    cursor: Cursor,
    warnings: WarningLimiter,
}

impl<K, M> OutboxRelay<K, M>
where
    K: Display + FromStr + Send + Sync + 'static,
    M: Send + 'static,
{
    /// Creates a relay that delivers the outbox messages in `store` to `entities`. `convert` wraps
    /// each one in the entities' message type.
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

    /// Restricts the relay to entities whose shard this node owns. For sharded entities, set this
    /// and run a relay on every node.
    pub fn sharding(mut self, sharding: &Sharding) -> Self {
        self.sharding = Some(sharding.clone());
        self
    }

    /// Spawns the relay as an actor named `name`, which runs until the system shuts down.
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if `name` is taken or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the relay may still have started.
    pub async fn start(self, system: &System, name: impl Into<String>) -> Result<(), SpawnError> {
        let spawn = system.spawn(name, move || RelayActor {
            relay: self.clone(),
            redeliver_at: BTreeMap::new(),
            blocked: BTreeSet::new(),
            cursor: Cursor::default(),
            warnings: WarningLimiter::default(),
        });
        spawn.await.map(drop)
    }
}

impl<K, M> RelayActor<K, M>
where
    K: Display + FromStr + Send + Sync + 'static,
    M: Send + 'static,
{
    /// Delivers the next page of the current pass over the outbox. Returns whether it is empty.
    async fn scan(&mut self) -> Result<bool, EventError> {
        let after = self.cursor.after.take();
        let is_first_page = after.is_none();
        if is_first_page {
            self.blocked.clear();
        }
        let mut messages = self.relay.store.pending_messages(after).await?;
        self.cursor.advance(&messages);
        messages.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        let is_empty = is_first_page && messages.is_empty();
        messages.into_iter().for_each(|it| self.deliver(it));
        Ok(is_empty)
    }

    fn deliver(&mut self, message: OutboxMessage) {
        let OutboxRelay {
            entities,
            sharding,
            convert,
            ..
        } = &self.relay;
        let is_local = sharding
            .as_ref()
            .is_none_or(|sharding| sharding.is_local(entities.name(), &message.to));
        let is_in_flight = self.redeliver_at.contains_key(&message.id);
        if !is_local || is_in_flight || self.blocked.contains(&message.to) {
            return;
        }
        let (id, to) = (message.id.clone(), message.to.clone());
        let entity = decode_key::<K>(&to).ok().map(|key| entities.get(&key));
        let delay = match entity {
            Some(Ok(entity)) if entity.try_tell(convert(message)).is_ok() => REDELIVERY_DELAY,
            // The mailbox is full, or the system is shutting down.
            Some(Ok(_) | Err(EntityError::Spawn(_))) => {
                self.blocked.insert(to);
                return;
            }
            Some(Err(_)) | None => {
                tracing::error!(
                    message_id = %id, to,
                    "outbox message has an invalid entity key; retrying in 1 h"
                );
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
        Ok(ctx.set_timer("poll", POLL_INTERVAL, ())?)
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) -> ActorResult {
        self.redeliver_at
            .retain(|_, deadline| Instant::now() < *deadline);
        let (changed, delay) = (self.relay.store.outbox_changed(), sleep(POLL_INTERVAL));
        let is_empty = self.scan().await;
        if let Err(error) = &is_empty
            && let Some(suppressed) = self.warnings.admit()
        {
            tracing::warn!(
                relay = %ctx.path(), suppressed, %error,
                "outbox poll failed; messages are delayed until the event store recovers"
            );
        }
        let is_empty = is_empty.unwrap_or(false);
        let next_poll = async move {
            delay.await;
            if is_empty {
                changed.await;
            }
        };
        ctx.pipe_to_self(next_poll, drop)?;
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
    fn pass_reaches_every_sender_next_to_a_busy_one() {
        for per_poll in [1, 999, 1_000, 3_000] {
            let mut outbox = BTreeMap::new();
            let send = |outbox: &mut BTreeMap<_, _>, sender, seq, count| {
                let batch = (0..count).fold(OutboxBatch::default(), |it, _| it.send("a", "b", &0));
                let messages = batch.into_messages("a", sender, seq);
                outbox.extend(messages.map(|(_, it)| (it.id.clone(), it)));
            };
            let mut cursor = Cursor::default();
            for poll in 0..15 {
                send(&mut outbox, "mia", poll, per_poll);
                if poll == 1 {
                    for quiet in ["ann", "mia b", "zoe"] {
                        send(&mut outbox, quiet, 0, 1);
                    }
                }
                let pending = outbox.values();
                let page = pending.filter(|it| Some(&it.id) > cursor.after.as_ref());
                let page: Vec<_> = page.take(OUTBOX_PAGE_SIZE).cloned().collect();
                cursor.advance(&page);
                page.iter().for_each(|it| drop(outbox.remove(&it.id)));
            }
            let starved = outbox.keys().find(|id| id.sender() != "a/mia");
            assert_eq!(starved, None, "with {per_poll} messages per poll");
        }
    }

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
