//! [`ParkedMessage`], and how an operator lists, retries and discards them.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use greenroom::codec::CodecError;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::attempt::TaskOutcome;
use crate::error::CommandError;
use crate::handle::MAX_SCANS;
use crate::runtime::EntityRuntime;
use crate::runtime::resend::Target;
use crate::sagas::{TYPE_PREFIX, check_id};
use crate::store::Scan;
use crate::store::records::{
    Position, Queued, ShardKey, StepReply, StoredParked, decode, successor,
};
use crate::wire::{DEFAULT_TIMEOUT, ParkedRequest, Refusal, Request, Resolution};

/// A message, a timer or an outcome that is no longer sent, because it failed too often or cannot
/// succeed. Later messages from its sender to its recipient wait behind it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ParkedMessage {
    /// Identifies the message in the cluster. It ends with the sender's type and key.
    pub id: String,
    /// The type and the key of the sender, as `type/key`.
    pub from: String,
    /// The recipient, as `type/key` or `saga name/id`.
    pub to: String,
    /// The name of the timer, if it is one.
    pub timer: Option<String>,
    /// When it was parked, in milliseconds since the Unix epoch.
    pub parked_at_ms: u64,
    /// The number of failed attempts.
    pub attempts: u32,
    /// Why the last attempt failed.
    pub error: String,
}

impl EntityRuntime {
    /// Returns up to `limit` parked messages, of all nodes and entity types.
    ///
    /// # Errors
    ///
    /// Fails if the store or the shard coordinator is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn parked(&self, limit: usize) -> Result<Vec<ParkedMessage>, CommandError> {
        self.parked_after(None, limit).await
    }

    /// Like [`parked`](Self::parked), but continues after the message with the ID `after`, which
    /// need not be parked any more. The order is fixed, so no message is on two pages.
    ///
    /// # Errors
    ///
    /// Fails if `after` is not the ID of a [`ParkedMessage`], or the store or the shard coordinator
    /// is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn parked_after(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<ParkedMessage>, CommandError> {
        self.parked_after_boxed(after, limit).await
    }

    fn parked_after_boxed<'a>(
        &'a self,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<ParkedMessage>, CommandError>> {
        Box::pin(async move {
            let after = after.map(ParkedId::parse).transpose()?;
            let mut parked = Vec::new();
            let shard_count = self.sharding().shard_count();

            for entity_type in self.entity_types().await? {
                let mut shard = 0;
                let mut keys = ShardKey::parked();
                match after {
                    Some(last) if *entity_type < *last.sender_type => continue,
                    Some(last) if entity_type == last.sender_type => {
                        shard = self.sharding().shard_of(last.sender);
                        keys.start = successor(&ShardKey::Parked(last.position).encode());
                    }
                    _ => {}
                }

                while shard < shard_count && parked.len() < limit {
                    let room = limit - parked.len();
                    let scan = |shard| Scan::new(shard, ShardKey::parked(), room);
                    let shards = (shard..shard_count).take(MAX_SCANS);
                    let mut scans: Vec<_> = shards.map(scan).collect();
                    scans[0].keys = keys.clone();

                    for page in self.node().read(&entity_type, &scans).await? {
                        for (key, value) in &page.records {
                            parked.push(describe(&entity_type, key, value)?);
                            keys.start = successor(key);
                        }

                        // The rest of this shard comes before the later ones.
                        if page.has_more {
                            break;
                        }
                        shard += 1;
                        keys = ShardKey::parked();
                    }
                }
            }

            parked.truncate(limit);
            Ok(parked)
        })
    }

    /// Sends the parked message `id` again, with a new count of attempts. Returns `false` if it is
    /// not parked.
    ///
    /// # Errors
    ///
    /// Fails if `id` is not the ID of a [`ParkedMessage`], or its sender is unavailable. Also fails
    /// for the start of a saga whose ID is in use, and for the outcome of a deleted entity's work.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message may or may not be retried.
    pub async fn retry_parked(&self, id: &str) -> Result<bool, CommandError> {
        self.resolve(id, Resolution::Retry).await
    }

    /// Sends the parked start `id`, whose saga has an ID that is in use, to the saga `saga_id`
    /// instead. Returns `false` if it is not parked.
    ///
    /// # Errors
    ///
    /// Fails if `id` is not the ID of such a start, `saga_id` is empty or exceeds 1 KiB, or the
    /// sender is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the saga may or may not be started.
    pub async fn retry_parked_as(&self, id: &str, saga_id: &str) -> Result<bool, CommandError> {
        check_id(saga_id).map_err(CommandError::Invalid)?;
        self.resolve(id, Resolution::RetryAs(saga_id.into())).await
    }

    /// Returns the outcome that is parked as `id`, or `None` if there is none. Its value is a
    /// record of the [codec](greenroom::codec), in the version that has produced it.
    ///
    /// # Errors
    ///
    /// Fails if `id` is not the ID of a [`ParkedMessage`], or the store is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn parked_outcome(
        &self,
        id: &str,
    ) -> Result<Option<TaskOutcome<Vec<u8>>>, CommandError> {
        let id = ParkedId::parse(id)?;
        let shard = self.sharding().shard_of(id.sender);
        let scans = [ShardKey::Parked(id.position), ShardKey::Queue(id.position)].map(|key| {
            let key = key.encode();
            Scan::new(shard, key.clone()..successor(&key), 1)
        });

        let pages = self.node().read(id.sender_type, &scans).await?;
        let records: Vec<_> = pages.into_iter().flat_map(|page| page.records).collect();
        let [_, (_, entry)] = &records[..] else {
            return Ok(None);
        };
        outcome_of(entry, id.sender).map_err(CommandError::Response)
    }

    /// Deletes the parked message `id`, so that those behind it are sent. A timer is cancelled,
    /// even if it is periodic. Returns `false` if the message is not parked.
    ///
    /// # Errors
    ///
    /// Fails if `id` is not the ID of a [`ParkedMessage`], or its sender is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message may or may not be deleted.
    pub async fn discard_parked(&self, id: &str) -> Result<bool, CommandError> {
        self.resolve(id, Resolution::Discard).await
    }

    /// Returns the entity types of the cluster. An outdated list would hide parked messages.
    pub(crate) async fn entity_types(&self) -> Result<BTreeSet<String>, CommandError> {
        let sharding = self.sharding();
        let deadline = Instant::now() + DEFAULT_TIMEOUT;

        loop {
            let changed = sharding.routes_changed();
            if sharding.has_lease() {
                return Ok(sharding.actor_types());
            }

            let has_timed_out = timeout_at(deadline, changed).await.is_err();
            if has_timed_out && !sharding.has_lease() {
                let text = "this node cannot reach the shard coordinator";
                return Err(CommandError::Unavailable(text.to_owned()));
            }
        }
    }

    fn resolve<'a>(
        &'a self,
        id: &'a str,
        action: Resolution,
    ) -> BoxFuture<'a, Result<bool, CommandError>> {
        Box::pin(async move {
            let id = ParkedId::parse(id)?;
            let entity_type = id.sender_type;

            // Sagas take other requests, and their timers are never parked.
            if entity_type.starts_with(TYPE_PREFIX) {
                return Ok(false);
            }
            if !self.entity_types().await?.contains(entity_type) {
                return Ok(false);
            }

            let target = Target {
                runtime: Some(self.clone()),
                key: Ok(id.sender.into()),
            };
            let parked = ParkedRequest {
                position: id.position,
                resolution: action,
            };
            let request = |_: &_, _, reply| Request::Resolve(Box::new(parked.clone()), reply);
            target.call(entity_type, DEFAULT_TIMEOUT, request).await
        })
    }
}

/// The parts of a [`ParkedMessage::id`].
#[derive(Clone, Copy)]
struct ParkedId<'a> {
    position: Position,
    sender_type: &'a str,
    /// The key of the sender.
    sender: &'a str,
}

impl<'a> ParkedId<'a> {
    /// Returns the position of the parked message `id`, and the type and the key of its sender.
    fn parse(id: &'a str) -> Result<Self, CommandError> {
        Self::split(id).ok_or_else(|| {
            let text =
                format!("{id:?} is not the ID of a parked message, such as 0-7-42@carts/ann");
            CommandError::Invalid(CodecError::new(text))
        })
    }

    fn split(id: &'a str) -> Option<Self> {
        let (numbers, address) = id.split_once('@')?;
        let (sender_type, sender) = address.split_once('/')?;

        let numbers = numbers.split('-').map(|number| number.parse::<u64>().ok());
        let numbers: Option<Vec<u64>> = numbers.collect();
        let numbers = <[u64; 3]>::try_from(numbers?).ok()?;

        Some(Self {
            position: numbers.into(),
            sender_type,
            sender,
        })
    }
}

/// Returns the outcome in an `entry` of the queue, if that is one for the entity `key`.
fn outcome_of(entry: &[u8], key: &str) -> Result<Option<TaskOutcome<Vec<u8>>>, CodecError> {
    let Queued::Message { to, body, .. } = decode(entry)? else {
        return Ok(None);
    };
    let Some(outcome) = body.outcome.as_deref().filter(|_| *to.key == *key) else {
        return Ok(None);
    };

    Ok(Some(match &outcome.result {
        Ok(value) => {
            let reply = StepReply::decode(value)?.map(|step| step.reply);
            TaskOutcome::Done(reply.as_ref().unwrap_or(value).to_vec())
        }
        Err(error) => error.clone().into(),
    }))
}

fn describe(entity_type: &str, key: &[u8], value: &[u8]) -> Result<ParkedMessage, Refusal> {
    let ShardKey::Parked(position) = ShardKey::decode(key)? else {
        return Err(Refusal::failed(
            "the store returned a key outside the range",
        ));
    };

    let [due, generation, counter] = position.into();
    let parked = StoredParked::decode(value)?;
    let from = format!("{entity_type}/{}", parked.sender);
    Ok(ParkedMessage {
        id: format!("{due}-{generation}-{counter}@{from}"),
        from,
        to: parked.to.to_string(),
        timer: parked.timer,
        parked_at_ms: parked.parked_at.as_millis(),
        attempts: parked.attempts,
        error: parked.error,
    })
}
