//! The requests that wait for a projection in one shard, or pause, resume, rebuild or remove it.

use std::time::Duration;

use greenroom_protocols::internal::cluster_id_of;

use super::Engine;
use super::projections::undelivered;
use crate::cursor::progress::{Caller, Cursor};
use crate::effects::Action;
use crate::shard::commit::Commit;
use crate::shard::feed::FeedKind;
use crate::shard::queue::projection_of;
use crate::shard::state::{AwaitedWrite, Ownership};
use crate::store::records::{ProjectedKeys, ShardKey};
use crate::wall_time::Now;
use crate::wire::{Control, ProjectionRequest, Refusal, Response};

impl Engine {
    /// Handles a request about a projection in one shard. The events of the entity `key`, which has
    /// received it, are before `feed_end`, if that is known. Unless a caller waits, `key` is the
    /// sender of the projection's messages.
    pub(crate) fn control_projection(
        &mut self,
        now: Now,
        ownership: Ownership,
        key: &str,
        feed_end: Option<u64>,
        request: &ProjectionRequest,
        reply: Response<()>,
    ) {
        let name = &*request.name;
        let remaining = Duration::from_millis(request.remaining);
        let deadline = now.uptime.saturating_add(remaining);
        let caller = Caller { deadline, reply };

        let result = match request.control {
            Control::Wait => return self.await_offset(now, ownership, name, feed_end, caller),
            Control::Pause => return self.pause(now, ownership, name, key, caller),
            Control::Resume => {
                let cluster_id = cluster_id_of(ownership.owner.epoch);
                self.change_cursor(now, ownership, name, |cursor| cursor.resume(cluster_id))
            }
            Control::CheckRebuild => self.check_rebuild(ownership, name, key),
            Control::Rebuild(generation) => self.rebuild(now, ownership, name, key, generation),
            Control::CheckRemove => self.check_remove(name),
            Control::Remove => self.remove_cursor(now, ownership, name),
        };
        self.reply_if_stored(ownership, caller.reply, result);
    }

    /// Sends `result` once the writes of the shard are durable.
    pub(super) fn reply_after_write(
        &mut self,
        ownership: Ownership,
        reply: Response<()>,
        result: Result<(), Refusal>,
    ) {
        let send = move |written: Result<(), Refusal>| reply.send(written.and(result));
        self.after_write(ownership, AwaitedWrite::Last, Box::new(send));
    }

    /// Sends a refusal at once, and a success once it is durable.
    fn reply_if_stored(
        &mut self,
        ownership: Ownership,
        reply: Response<()>,
        result: Result<(), Refusal>,
    ) {
        match result {
            Ok(()) => self.reply_after_write(ownership, reply, Ok(())),
            Err(refusal) => self.effects.push(Action::Reply(reply, Err(refusal))),
        }
    }

    /// Answers once the projection has reached `feed_end`, or else the current end of the feed.
    fn await_offset(
        &mut self,
        now: Now,
        ownership: Ownership,
        name: &str,
        feed_end: Option<u64>,
        caller: Caller,
    ) {
        let end = match self.shards.owned(ownership) {
            Ok(shard) => shard.feed().end,
            Err(refusal) => return self.effects.push(Action::Reply(caller.reply, Err(refusal))),
        };
        let offset = feed_end.map_or(end, |feed_end| feed_end.min(end));

        let is_running = self.projections.is_running(name);
        let cursor = self.projections.cursor_mut(ownership.shard, name);
        let problem = match cursor.filter(|_| is_running) {
            None => "does not run on the entity's node".to_owned(),
            Some(cursor) if cursor.has_reached(offset) => {
                return self.effects.push(Action::Reply(caller.reply, Ok(())));
            }
            Some(cursor) if cursor.stored.is_paused => match &cursor.stored.error {
                Some(error) => format!("is paused: {error}"),
                None => "is paused".to_owned(),
            },
            Some(cursor) => match &cursor.stored.error {
                Some(error) => format!("is failing: {error}"),
                None => return cursor.add_waiter(now, offset, caller, &mut self.effects),
            },
        };

        // The caller asks again, and learns the reason if its time runs out.
        let entity_type = &self.settings.name;
        let text = format!("the projection {name:?} of {entity_type:?} {problem}");
        let refusal = Refusal::Unavailable(text);
        self.effects.push(Action::Reply(caller.reply, Err(refusal)));
    }

    /// Answers once no handler runs, and the messages of the projection's `sender` are delivered.
    fn pause(&mut self, now: Now, ownership: Ownership, name: &str, sender: &str, caller: Caller) {
        let paused = self.change_cursor(now, ownership, name, Cursor::pause);
        if paused.is_ok()
            && let Some(cursor) = self.projections.cursor_mut(ownership.shard, name)
            && cursor.is_running()
        {
            return cursor.add_pauser(now, caller, &mut self.effects);
        }

        let result = paused
            .and_then(|()| self.check_delivered(ownership, name))
            .and_then(|()| self.check_no_messages(ownership, name, sender));
        self.reply_if_stored(ownership, caller.reply, result);
    }

    /// Applies `change` to the cursor, and stores that.
    pub(super) fn change_cursor(
        &mut self,
        now: Now,
        ownership: Ownership,
        name: &str,
        change: impl FnOnce(&mut Cursor),
    ) -> Result<(), Refusal> {
        self.check_owned(ownership)?;

        let cursor = self.projections.register(ownership.shard, name);
        change(cursor);
        cursor.answer_waiters(&mut self.effects);

        let commit = cursor.to_commit(name);
        self.store(now, ownership, commit);
        self.on_feed_grown(now, ownership.shard);
        self.wake_projectors(ownership.shard);
        Ok(())
    }

    /// Fails while the dispatcher has messages of the projection. An earlier release may have sent
    /// them, so this does not ask the running projection.
    fn check_no_messages(
        &self,
        ownership: Ownership,
        name: &str,
        sender: &str,
    ) -> Result<(), Refusal> {
        let mut has_messages = self.dispatcher.has_sender(sender);

        // With another number of shards, it had other senders.
        let cursor = self.projections.cursor(ownership.shard, name);
        if cursor.is_some_and(|cursor| cursor.stored.imported.is_some()) {
            has_messages |= self.dispatcher.routes().any(|route| {
                route.shard == ownership.shard && projection_of(&route.sender) == Some(name)
            });
        }

        if has_messages {
            return Err(undelivered(name));
        }
        Ok(())
    }

    fn check_rebuild(&self, ownership: Ownership, name: &str, sender: &str) -> Result<(), Refusal> {
        self.check_no_messages(ownership, name, sender)?;

        let entity_type = &self.settings.name;
        let feed = self.shards.owned(ownership)?.feed();
        let cursor = self.projections.cursor(ownership.shard, name);

        // A deletion that the cursor has passed is erased, or can be at any moment.
        let gap = if feed.start > 0 {
            Some("the retention has deleted events")
        } else if cursor.is_some_and(|cursor| cursor.stored.deletions > 0) {
            Some("deletions have erased events")
        } else {
            None
        };
        if let Some(gap) = gap
            && self.projections.needs_all_events(name)
        {
            return Err(Refusal::failed(format_args!(
                "{gap} of {entity_type:?}; to rebuild the projection {name:?} without them, deploy \
                 it with `start_at_oldest` first"
            )));
        }

        // Otherwise the read model cannot be empty, and its items would take effect twice.
        let is_stopped = |cursor: &Cursor| cursor.stored.is_paused && !cursor.is_running();
        if !cursor.is_some_and(is_stopped) {
            return Err(Refusal::failed(format_args!(
                "the projection {name:?} of {entity_type:?} is not paused; pause it, clear its \
                 read model, and then rebuild it"
            )));
        }

        Ok(())
    }

    /// Starts again as `generation`, unless that has been done.
    fn rebuild(
        &mut self,
        now: Now,
        ownership: Ownership,
        name: &str,
        sender: &str,
        generation: u64,
    ) -> Result<(), Refusal> {
        // A late attempt of the request must not end a later pause.
        let cursor = self.projections.cursor(ownership.shard, name);
        if cursor.is_some_and(|cursor| cursor.stored.generation == generation) {
            return Ok(());
        }
        if cursor.is_some_and(|cursor| cursor.stored.generation > generation) {
            return Err(Refusal::failed("another rebuild has overtaken this one"));
        }

        // Another operator may have resumed or rebuilt it since the first check.
        self.check_rebuild(ownership, name, sender)?;
        self.forget_revisions(now, ownership, name);

        let kind = self.feed_kind();
        let cluster_id = cluster_id_of(ownership.owner.epoch);
        self.change_cursor(now, ownership, name, |cursor| {
            cursor.rebuild(generation, kind, cluster_id);
        })
    }

    fn check_remove(&self, name: &str) -> Result<(), Refusal> {
        if self.projections.is_running(name) {
            return Err(Refusal::failed(format_args!(
                "a node still runs the projection {name:?} of {:?}; deploy a release without it \
                 first",
                self.settings.name
            )));
        }

        Ok(())
    }

    fn remove_cursor(&mut self, now: Now, ownership: Ownership, name: &str) -> Result<(), Refusal> {
        self.check_remove(name)?;
        self.check_owned(ownership)?;

        self.projections
            .remove_cursor(ownership.shard, name, &mut self.effects);

        self.forget_revisions(now, ownership, name);

        let mut commit = Commit::default();
        commit.delete(ShardKey::Cursor(name).encode());
        self.store(now, ownership, commit);
        self.trim_states(now, ownership);
        Ok(())
    }

    /// Deletes the revisions that the projection `name` has sent messages for. It must precede the
    /// change of the cursor, so that a new scan never finds them.
    fn forget_revisions(&mut self, now: Now, ownership: Ownership, name: &str) {
        if self.feed_kind() == FeedKind::States {
            let mut commit = Commit::default();
            commit.delete_range(ProjectedKeys(name).all());
            self.store(now, ownership, commit);
        }
    }
}
