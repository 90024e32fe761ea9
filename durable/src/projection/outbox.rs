//! [`Outbox`], and the rounds of a projection that sends messages to entities.
//!
//! # Design
//!
//! The messages are stored in one commit with the cursor, so each item causes them exactly once,
//! and again after a rebuild. Their sender is a reserved key in the same shard. For a state, that
//! commit also has its [revision](crate::cursor::states).
//!
//! A shard begins no round while messages of the previous one are undelivered. That limits the
//! backlog, and a caller that waits for the projection or pauses it knows that they have arrived.

use std::fmt;
use std::sync::Arc;

use greenroom::ActorResult;
use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;
use parking_lot::Mutex;

use super::projector::{Projector, revision_floor};
use super::state_reader::skip_sent;
use crate::cursor::rounds::Part;
use crate::cursor::states::revision_of;
use crate::engine::undelivered;
use crate::entity::context::causes::{Cause, Identity};
use crate::entity::context::{Changes, NewMessage, Outgoing};
use crate::entity::definition::DurableEntity;
use crate::entity::keys::MAX_KEY_LEN;
use crate::handle::OwnedShard;
use crate::losses::Losses;
use crate::shard::commit::Commit;
use crate::shard::feed::{Content, FeedKind, Item};
use crate::shard::queue::projection_of;
use crate::store::Scan;
use crate::store::provenance::ImportedCursor;
use crate::store::records::{
    KeySeed, ProjectedKeys, Queued, ShardKey, StoredCursor, decode, encode, successor,
};
use crate::wire::Refusal;

/// The bytes of a commit that are left for the cursor.
const CURSOR_SIZE: usize = 256;

/// The most imported messages that are read at once.
const PAGE_LEN: usize = 64;

/// Decodes an item with a floor for its revision, and runs its handler.
pub(super) type SendHandler =
    dyn Fn(&Item, u64, &Outbox) -> Result<ActorResult, CodecError> + Send + Sync;

/// The messages that one item of a [projection into entities](super::Projection::to_entities)
/// causes.
pub struct Outbox(Mutex<Changes>);

impl Outbox {
    /// Adds a message for the entity `key` of type `T`. Call the method of the recipient's handler
    /// on the result: `outbox.send::<Total>(&item).add(5)`.
    ///
    /// See `docs/entities/entities.md#messages`.
    pub fn send<T: DurableEntity>(
        &self,
        key: &(impl ToOwned<Owned = T::Key> + ?Sized),
    ) -> Outgoing<'_, T> {
        Outgoing::message(&self.0, T::NAME, &key.to_owned())
    }
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox").finish_non_exhaustive()
    }
}

impl Projector {
    /// Reads the items of `part`, passes them to `handler`, and commits their messages.
    pub(super) async fn send_part(
        &self,
        handler: &SendHandler,
        part: &mut Part,
    ) -> Result<(), Refusal> {
        if !part.is_verified
            && let Some(imported) = &part.imported
        {
            Box::pin(self.check_imported(imported)).await?;
        }
        part.is_verified = true;

        self.load_part(part).await?;
        if self.definition.kind == FeedKind::States {
            // The revisions of the previous round are durable, because its messages have arrived.
            let shard = self.shard_of(part);
            Box::pin(skip_sent(&shard, &self.definition.name, &mut part.items)).await?;
        }
        self.commit_items(handler, part)
    }

    /// Fails while messages are undelivered that the projection has sent before an import. Their
    /// shards can be on other nodes.
    async fn check_imported(&self, imported: &ImportedCursor) -> Result<(), Refusal> {
        let name = &*self.definition.name;
        let first_key = |generation| ShardKey::Queue([0, generation, 0].into()).encode();

        for &shard in &imported.senders {
            let mut next = Some(first_key(0));
            while let Some(start) = next.take() {
                let keys = start..first_key(imported.message_generation);
                let scans = vec![Scan::new(shard, keys, PAGE_LEN)];
                let pages = self
                    .engine
                    .node
                    .read_all(self.engine.name(), scans, PAGE_LEN)
                    .await;
                let pages = pages.map_err(|error| Refusal::Unavailable(error.to_string()))?;

                for (key, value) in pages.iter().flatten() {
                    if let Queued::Message { sender, .. } = decode(value)?
                        && projection_of(&sender) == Some(name)
                    {
                        return Err(undelivered(name));
                    }
                    next = Some(successor(key));
                }
            }
        }

        Ok(())
    }

    /// Commits the messages for as many items of `part` as fit, together with the cursor.
    fn commit_items(&self, handler: &SendHandler, part: &mut Part) -> Result<(), Refusal> {
        let name = &*self.definition.name;
        let shard = self.shard_of(part);
        let sender = self
            .engine
            .read(|engine| engine.projection_sender(shard.number(), name));
        let sender = sender.expect("a projection into entities has a sender in each shard");

        let imported_size = part
            .imported
            .as_ref()
            .map_or(0, |cursor| encode(cursor).len());
        let limit = shard.settings().max_commit_size();
        let key_size = part.scanned.as_ref().map_or(0, |_| MAX_KEY_LEN);
        let limit = limit.saturating_sub(CURSOR_SIZE + imported_size + key_size);

        let mut commit = Commit::default();
        let mut count = 0;
        let mut result = Ok(());
        for item in &part.items {
            match messages_of(handler, item, part, &shard, &sender, name, limit) {
                Ok(messages) if commit.size + messages.size > limit => break,
                Ok(messages) => commit.append(messages),
                Err(error) => {
                    result = Err(self.item_failed(item, error.text()));
                    break;
                }
            }
            count += 1;
        }

        if !commit.messages.is_empty() {
            let cursor = StoredCursor {
                generation: part.generation,
                imported: part.imported.clone(),
                offset: part.offset_after(count),
                scanned: part.scanned_after(count),
                deletions: part.deletions_after(count),
                ..StoredCursor::default()
            };
            let now = self.engine.now();
            let is_committed = self
                .engine
                .update(|engine| engine.commit_projected(now, name, part, commit, cursor))?;
            if !is_committed {
                return Ok(());
            }
        }

        part.handled = count;
        // The items that did not fit are no sign of a failure.
        if result.is_ok() {
            part.items.truncate(count);
        }
        result
    }
}

/// Runs the `handler` of the projection `name` for `item`, and returns its messages from `sender`
/// if they fit into `max_size`.
fn messages_of(
    handler: &SendHandler,
    item: &Item,
    part: &Part,
    shard: &OwnedShard,
    sender: &Arc<str>,
    name: &str,
    max_size: usize,
) -> Result<Commit, Refusal> {
    let mut commit = Commit::default();
    if item.content == Content::Absent {
        return Ok(commit);
    }

    let outbox = Outbox(Mutex::default());
    let floor = revision_floor(part);
    let handled = catch_panic(|| handler(item, floor, &outbox)).map_err(Refusal::failed)??;
    let changes = outbox.0.into_inner();
    if let Some(error) = changes.error.or_else(|| handled.err()) {
        return Err(Refusal::failed(error));
    }

    // A restored cluster projects the item again, and its tasks must get the keys that they had.
    let context = shard.context();
    let number = revision_of(item).unwrap_or(item.number);
    let earliest = Losses::of(&shard.engine.node.sharding).earliest_time(context.now);
    let seed = KeySeed::new(&("projected", name, part.generation, number), earliest);
    let mut cause = Cause::new(shard.engine.name(), &item.entity, Some(seed));

    for NewMessage { to, mut body, hash } in changes.messages {
        body.seed = cause.derive(|| Identity::Message(&to, hash));
        context.enqueue_message(&mut commit, Arc::clone(sender), to, body);
    }

    // Without messages, a repeat has no effect.
    if let Some(revision) = revision_of(item)
        && !commit.messages.is_empty()
    {
        commit.put(ProjectedKeys(name).of(&item.entity), encode(&revision));
    }

    if commit.size > max_size {
        return Err(Refusal::failed(format_args!(
            "the messages take {} bytes, but the store's limit is {max_size}",
            commit.size
        )));
    }

    Ok(commit)
}
