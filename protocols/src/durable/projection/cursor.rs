//! [`Cursor`]: the progress of a projection in one shard, and the requests that concern it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::definition::{Definition, Mode};
use super::outbox::undelivered;
use crate::durable::runtime::hosted_type::{HostedType, State};
use crate::durable::shard::commit::Commit;
use crate::durable::shard::feed::Item;
use crate::durable::shard::queue::projection_of;
use crate::durable::shard::state::{AwaitedWrite, Ownership, Shard};
use crate::durable::store::records::{ShardKey, StoredCursor, encode};
use crate::durable::wire::{Control, ProjectionRequest, Refusal, Response};

/// The number of items that are read first. It is small, because their size is not known yet.
const FIRST_PAGE_LEN: usize = 4;

/// The first handled item whose progress waits for the timer.
#[derive(Clone, Copy)]
pub(crate) struct Unsaved {
    pub(super) offset: u64,
    /// In milliseconds since the Unix epoch.
    pub(crate) time: u64,
}

pub(crate) struct Cursor {
    pub(crate) stored: StoredCursor,
    pub(crate) unsaved: Option<Unsaved>,
    /// The time of the oldest item that is not handled, or an estimate of it.
    pub(crate) behind_since: Option<u64>,
    /// Whether the offset is known to agree with the one in the user's database.
    pub(super) is_verified: bool,
    pub(super) is_running: bool,
    /// Whether messages for the items before the offset may be undelivered.
    pub(super) is_delivering: bool,
    pub(super) page_len: usize,
    /// The number of attempts in a row that have failed.
    pub(super) failures: u32,
    pub(super) retry_at: Duration,
    /// The callers that wait for an offset.
    waiters: Vec<(u64, Response<()>)>,
    /// The callers that wait until the handler has returned.
    pub(super) stoppers: Vec<Response<()>>,
}

impl Cursor {
    pub(super) const fn new(stored: StoredCursor) -> Self {
        Self {
            stored,
            unsaved: None,
            behind_since: None,
            is_verified: false,
            is_running: false,
            is_delivering: true,
            page_len: FIRST_PAGE_LEN,
            failures: 0,
            retry_at: Duration::ZERO,
            waiters: Vec::new(),
            stoppers: Vec::new(),
        }
    }

    pub(super) const fn has_work(&self) -> bool {
        let is_behind = self.behind_since.is_some() || !self.is_verified;
        self.is_running || self.is_delivering || (is_behind && !self.stored.is_paused)
    }

    /// Returns whether to store what a round has changed since `before`, or leaves it to the timer.
    /// `first` is the first item of the round.
    pub(super) fn must_save(
        &mut self,
        definition: &Definition,
        before: &StoredCursor,
        first: Option<&Item>,
    ) -> bool {
        if self.stored == *before {
            return false;
        }
        let (offset, time) = (before.offset, first.map_or(0, |it| it.time));
        let unsaved = self.unsaved.unwrap_or(Unsaved { offset, time });
        let can_wait = matches!(definition.mode, Mode::AtLeastOnce(_))
            && !self.stored.is_paused
            && self.stored.error == before.error
            && self.stored.offset.abs_diff(unsaved.offset) < definition.batch_size as u64;
        self.unsaved = can_wait.then_some(unsaved);
        !can_wait
    }

    /// Returns the number of items that have taken effect, if that is known.
    fn reached(&self) -> Option<u64> {
        (self.is_verified && !self.is_delivering).then_some(self.stored.offset)
    }

    /// Answers the callers whose offsets have been reached. If the projection is stuck, the others
    /// ask again, and so learn why.
    pub(super) fn answer_waiters(&mut self) {
        let reached = self.reached();
        let is_stuck = self.stored.is_paused || self.stored.error.is_some();
        for (target, reply) in self
            .waiters
            .extract_if(.., |(target, _)| is_stuck || Some(*target) <= reached)
        {
            reply.send(match Some(target) <= reached {
                true => Ok(()),
                false => Err(Refusal::Unavailable("it is paused or failing".to_owned())),
            });
        }
    }
}

/// Returns the commit that stores the cursor `name`.
pub(super) fn store(name: &str, cursor: &StoredCursor) -> Commit {
    let mut commit = Commit::default();
    commit.put(ShardKey::Cursor(name).encode(), encode(cursor));
    commit
}

impl HostedType {
    /// Registers a projection in all shards. Returns `false` if this node already runs it.
    pub(super) fn add_projection(&self, definition: &Definition) -> bool {
        let senders = match definition.mode {
            Mode::ToEntities(_) => self
                .runtime
                .shard_keys(&definition.name)
                .map(Arc::from)
                .collect(),
            Mode::AtLeastOnce(_) => Vec::new(),
            #[cfg(feature = "postgres")]
            Mode::ExactlyOnce(_) => Vec::new(),
        };
        let mut state = self.state.lock();
        let name = &definition.name;
        if !state
            .projections
            .add(name, definition.starts_at_oldest, senders)
        {
            return false;
        }
        self.has_projections.store(true, Ordering::Relaxed);
        let open = state.shards.values().filter(|shard| shard.is_open());
        for ownership in open.map(Shard::ownership).collect::<Vec<_>>() {
            self.register_projections(&mut state, ownership);
        }
        true
    }

    /// Gives each projection of this node a cursor in a shard, unless it has one.
    pub(crate) fn register_projections(&self, state: &mut State, ownership: Ownership) {
        for name in state.projections.unregistered(ownership.shard) {
            if state.shards.owned(ownership).is_ok() {
                let cursor = state.projections.register(ownership.shard, &name);
                let commit = store(&name, &cursor.stored);
                self.on_feed_grown(state, ownership.shard);
                drop(self.push(state, ownership, commit));
            }
        }
    }

    /// Wakes the projections that are behind in `shard`.
    pub(crate) fn on_feed_grown(&self, state: &mut State, shard: u32) {
        let Some(end) = state.shards.get(shard).map(|it| it.feed().durable) else {
            return;
        };
        let now = || self.wall_time();
        if state.projections.note_feed_end(shard, end, now) {
            self.wakers(shard).projections.notify_waiters();
        }
    }

    /// Handles a request about the projection `name` in one shard. The events of the entity `key`,
    /// which has received it, are before `feed_end`, if that is known. Unless a caller waits, `key`
    /// is the sender of the projection's messages.
    pub(crate) fn control(
        &self,
        ownership: Ownership,
        key: &str,
        feed_end: Option<u64>,
        &ProjectionRequest { ref name, control }: &ProjectionRequest,
        reply: Response<()>,
    ) {
        let mut state = self.state.lock();
        let mut reply = Some(reply);
        // An earlier release may have sent them, so this does not ask the running projection.
        let mut has_messages = state.dispatcher.has_sender(key);
        // With another number of shards, it had other senders.
        let cursor = state.projections.cursor(ownership.shard, name);
        if control != Control::Wait && cursor.is_some_and(|it| it.stored.imported.is_some()) {
            let mut routes = state.dispatcher.routes();
            has_messages |= routes
                .any(|it| it.shard == ownership.shard && projection_of(&it.sender) == Some(name));
        }
        let result = match control {
            Control::CheckRebuild if has_messages => Err(undelivered(name)),
            Control::Wait => self.wait(&mut state, ownership, name, feed_end, &mut reply),
            Control::CheckRebuild => self.check_rebuild(&state, ownership, name),
            Control::CheckRemove => self.check_remove(&state, name),
            Control::Remove => self.remove(&mut state, ownership, name),
            _ => self.change(&mut state, ownership, name, control, &mut reply),
        };
        drop(state);
        match (reply, result) {
            (Some(reply), Ok(())) if control == Control::Pause && has_messages => {
                reply.send(Err(undelivered(name)));
            }
            (Some(reply), Ok(())) if control != Control::Wait => {
                self.after_write(ownership, AwaitedWrite::Last, |written| reply.send(written));
            }
            (Some(reply), result) => reply.send(result),
            (None, _) => {}
        }
    }

    fn wait(
        &self,
        state: &mut State,
        ownership: Ownership,
        name: &str,
        feed_end: Option<u64>,
        reply: &mut Option<Response<()>>,
    ) -> Result<(), Refusal> {
        let is_running = state.projections.is_running(name);
        let end = state.shards.owned(ownership)?.feed().end;
        let target = feed_end.map_or(end, |it| it.min(end));
        let cursor = state.projections.cursor_mut(ownership.shard, name);
        let cursor = cursor.filter(|_| is_running);
        let problem = match cursor {
            None => "does not run on the entity's node".to_owned(),
            Some(cursor) if cursor.reached() >= Some(target) => {
                return Ok(());
            }
            // The caller asks again, and learns the reason if its time runs out.
            Some(cursor) if cursor.stored.is_paused => "is paused".to_owned(),
            Some(Cursor {
                stored: StoredCursor {
                    error: Some(error), ..
                },
                ..
            }) => {
                format!("is failing: {error}")
            }
            Some(Cursor { waiters, .. }) => {
                if waiters.len() == waiters.capacity() {
                    waiters.retain(|(_, reply)| reply.is_awaited());
                }
                waiters.extend(reply.take().map(|reply| (target, reply)));
                return Ok(());
            }
        };
        let text = format!("the projection {name:?} of {:?} {problem}", self.name);
        Err(Refusal::Unavailable(text))
    }

    fn check_rebuild(
        &self,
        state: &State,
        ownership: Ownership,
        name: &str,
    ) -> Result<(), Refusal> {
        let needs_all = state.projections.needs_all_events(name);
        if needs_all && state.shards.owned(ownership)?.feed().start > 0 {
            return Err(Refusal::failed(format_args!(
                "the retention has deleted events of {:?}; to rebuild the projection {name:?} \
                 without them, deploy it with `start_at_oldest` first",
                self.name
            )));
        }
        Ok(())
    }

    fn check_remove(&self, state: &State, name: &str) -> Result<(), Refusal> {
        if state.projections.is_running(name) {
            return Err(Refusal::failed(format_args!(
                "a node still runs the projection {name:?} of {:?}; deploy a release \
                 without it first",
                self.name
            )));
        }
        Ok(())
    }

    fn remove(&self, state: &mut State, ownership: Ownership, name: &str) -> Result<(), Refusal> {
        self.check_remove(state, name)?;
        state.shards.owned(ownership)?;
        state.projections.remove_cursor(ownership.shard, name);
        let mut commit = Commit::default();
        commit.delete(ShardKey::Cursor(name).encode());
        self.push(state, ownership, commit).map(drop)
    }

    fn change(
        &self,
        state: &mut State,
        ownership: Ownership,
        name: &str,
        control: Control,
        reply: &mut Option<Response<()>>,
    ) -> Result<(), Refusal> {
        state.shards.owned(ownership)?;
        let cursor = state.projections.register(ownership.shard, name);
        if let Control::Rebuild(generation) = control
            && generation > cursor.stored.generation
        {
            cursor.stored = StoredCursor {
                generation,
                ..StoredCursor::default()
            };
        }
        cursor.stored.is_paused = control == Control::Pause;
        // The user's database may have been restored.
        cursor.is_verified &= cursor.stored.is_paused;
        cursor.failures = 0;
        cursor.retry_at = Duration::ZERO;
        cursor.answer_waiters();
        if cursor.is_running && cursor.stored.is_paused {
            cursor.stoppers.retain(Response::is_awaited);
            cursor.stoppers.extend(reply.take());
        }
        let commit = store(name, &cursor.stored);
        self.on_feed_grown(state, ownership.shard);
        self.wakers(ownership.shard).projections.notify_waiters();
        self.push(state, ownership, commit)?;
        match control {
            Control::Pause if reply.is_some() => state.check_delivered(ownership, name),
            _ => Ok(()),
        }
    }
}
