//! [`Outbox`], and the rounds of a projection that sends messages to entities.
//!
//! # Design
//!
//! The messages are stored in one commit with the cursor, so each item causes them exactly once,
//! and again after a rebuild. Their sender is a reserved key in the same shard.
//!
//! A shard begins no round while messages of the previous one are undelivered. That limits the
//! backlog, and a caller that waits for the projection or pauses it knows that they have arrived.

use std::fmt;
use std::sync::Arc;

use greenroom::ActorResult;
use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;
use parking_lot::Mutex;

use super::cursor::store;
use super::definition::Definition;
use super::runner::Part;
use crate::durable::entity::context::{Changes, Outgoing};
use crate::durable::entity::definition::DurableEntity;
use crate::durable::runtime::hosted_type::{HostedType, State};
use crate::durable::shard::commit::Commit;
use crate::durable::shard::feed::{Content, Item};
use crate::durable::shard::queue::{Route, is_projection, projection_of};
use crate::durable::shard::state::{Ownership, Shard};
use crate::durable::store::Scan;
use crate::durable::store::provenance::ImportedCursor;
use crate::durable::store::records::{
    Position, Queued, ShardKey, StoredCursor, decode, encode, successor,
};
use crate::durable::wire::Refusal;

/// The bytes of a commit that are left for the cursor.
const CURSOR_SIZE: usize = 256;

/// The most imported messages that are read at once.
const PAGE_LEN: usize = 64;

/// Decodes an item and runs its handler.
pub(super) type SendHandler =
    dyn Fn(&Item, &Outbox) -> Result<ActorResult, CodecError> + Send + Sync;

/// The messages that one item of a [projection into entities](super::Projection::to_entities)
/// causes.
pub struct Outbox(Mutex<Changes>);

impl Outbox {
    /// Adds a message for the entity `key` of type `T`. Call the method of the recipient's handler
    /// on the result: `outbox.send::<Total>(&item).add(5)`.
    ///
    /// See `docs/protocols/durable.md#messages`.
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

impl HostedType {
    /// Wakes the projections if the sender of `route` has no further messages.
    pub(crate) fn on_projection_delivered(&self, state: &State, route: &Route) {
        if !state.dispatcher.has_sender(&route.sender) {
            self.wakers(route.shard).projections.notify_waiters();
        }
    }

    /// Marks the sender of `route` as failing, if it is a projection.
    pub(crate) fn on_projection_parked(&self, state: &mut State, route: &Route, error: &str) {
        let to = &route.to;
        let error = format!("a message to {to} is parked: {error}; see `greenroom parked list`");
        self.set_delivery_error(state, route, Some(error));
    }

    pub(crate) fn on_projection_unparked(&self, state: &mut State, route: &Route) {
        if is_projection(&route.sender) && !state.dispatcher.has_parked(&route.sender) {
            self.set_delivery_error(state, route, None);
            self.on_projection_delivered(state, route);
        }
    }

    fn set_delivery_error(&self, state: &mut State, route: &Route, error: Option<String>) {
        if let Some(name) = projection_of(&route.sender)
            && let Some(ownership) = state.shards.get(route.shard).map(Shard::ownership)
            && let Some(cursor) = state.projections.cursor_mut(route.shard, name)
        {
            cursor.stored.error = error;
            cursor.answer_waiters();
            let commit = store(name, &cursor.stored);
            drop(self.push(state, ownership, commit));
        }
    }

    /// Fails while messages are undelivered that the projection has sent before an import. Their
    /// shards can be on other nodes.
    pub(super) async fn check_imported(
        &self,
        definition: &Definition,
        imported: &ImportedCursor,
    ) -> Result<(), Refusal> {
        let key = |generation| ShardKey::Queue([0, generation, 0].into()).encode();
        for &shard in &imported.senders {
            let mut next = Some(key(0));
            while let Some(start) = next.take() {
                let scan = Scan {
                    limit: PAGE_LEN,
                    ..Scan::latest(shard, start..key(imported.message_generation))
                };
                let pages = self
                    .runtime
                    .read_all(&self.name, vec![scan], PAGE_LEN)
                    .await;
                let pages = pages.map_err(|error| Refusal::Unavailable(error.to_string()))?;
                for (key, value) in pages.iter().flatten() {
                    if let Queued::Message { sender, .. } = decode(value)?
                        && projection_of(&sender) == Some(&definition.name)
                    {
                        return Err(undelivered(&definition.name));
                    }
                    next = Some(successor(key));
                }
            }
        }
        Ok(())
    }

    /// Passes the items of `part` to `handler`, and commits their messages with the cursor.
    pub(super) fn send_part(
        &self,
        definition: &Definition,
        handler: &SendHandler,
        part: &mut Part,
    ) -> Result<(), Refusal> {
        let shard = part.ownership.shard;
        let sender = self
            .state
            .lock()
            .projections
            .sender(shard, &definition.name)
            .cloned();
        let sender = sender.expect("a projection into entities has a sender in each shard");
        let mut commit = Commit::default();
        let mut count = 0;
        let mut result = Ok(());
        let cursor_size = CURSOR_SIZE + part.imported.as_ref().map_or(0, |it| encode(it).len());
        let limit = self.max_commit_size().saturating_sub(cursor_size);
        for item in &part.items {
            let messages = self.messages_of(handler, item, &sender, part);
            let messages = messages.and_then(|it| match it.size > limit {
                true => Err(Refusal::failed(format_args!(
                    "the messages take {} bytes, but the store's limit is {limit}",
                    it.size
                ))),
                false => Ok(it),
            });
            match messages {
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
                offset: part.offset + count as u64,
                ..StoredCursor::default()
            };
            commit.append(store(&definition.name, &cursor));
            if !self.commit_messages(&definition.name, part, commit, cursor)? {
                return Ok(());
            }
        }
        part.handled = count;
        if result.is_ok() {
            part.items.truncate(count);
        }
        result
    }

    /// Returns `false`, and commits nothing, if the projection was paused or rebuilt meanwhile.
    fn commit_messages(
        &self,
        name: &str,
        part: &Part,
        commit: Commit,
        stored: StoredCursor,
    ) -> Result<bool, Refusal> {
        let mut state = self.state.lock();
        if !state.may_continue(name, part)? {
            return Ok(false);
        }
        self.commit_locked(&mut state, part.ownership, commit, false)?;
        // At once, so that a pause cannot store the earlier offset again.
        if let Some(cursor) = state.projections.cursor_mut(part.ownership.shard, name) {
            cursor.stored = stored;
            cursor.is_delivering = true;
        }
        Ok(true)
    }

    fn messages_of(
        &self,
        handler: &SendHandler,
        item: &Item,
        sender: &Arc<str>,
        part: &Part,
    ) -> Result<Commit, Refusal> {
        let outbox = Outbox(Mutex::default());
        let mut commit = Commit::default();
        if item.content == Content::Absent {
            return Ok(commit);
        }
        let handled = catch_panic(|| handler(item, &outbox)).map_err(Refusal::failed)??;
        let changes = outbox.0.into_inner();
        changes
            .error
            .map_or(handled, Err)
            .map_err(Refusal::failed)?;
        for (to, body) in changes.messages {
            let id = self.next_id(part.ownership);
            let entry = Queued::Message {
                sender: Arc::clone(sender),
                to,
                since: self.wall_time(),
                body: Arc::new(body),
            };
            commit.enqueue_message(part.ownership.shard, Position { due: 0, id }, entry);
        }
        Ok(commit)
    }
}

impl State {
    /// Fails while the projection `name` has undelivered messages in a shard.
    pub(super) fn check_delivered(
        &mut self,
        ownership: Ownership,
        name: &str,
    ) -> Result<(), Refusal> {
        let shard = self.shards.get(ownership.shard);
        let update = |it: &Shard| self.projections.update_delivery(it, name, &self.dispatcher);
        match shard.is_some_and(update) {
            true => Err(undelivered(name)),
            false => Ok(()),
        }
    }
}

pub(super) fn undelivered(name: &str) -> Refusal {
    Refusal::Unavailable(format!(
        "the projection {name:?} has undelivered messages; see `greenroom parked list`"
    ))
}
