//! [`CommitContext`]: adds the records that need an ID, the time or a setting to a commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;

use super::commit::Commit;
use super::settings::Settings;
use super::state::Ownership;
use super::tail::MAX_TAIL_AGE;
use crate::attempt::TaskError;
use crate::store::SHARD_BITS;
use crate::store::records::{
    Address, Body, Destination, MessageId, Position, Queued, TailEntry, encode,
};
use crate::store::task_records::Source;
use crate::wall_time::WallTime;

/// The shortest time between two checks of a dedup record, so that a short retention costs
/// little.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The source of the IDs of one type's messages, timers and tasks.
///
/// It is shared, so that an entity builds its commit without the engine's lock.
#[derive(Default)]
pub(crate) struct MessageIds {
    issued: AtomicU64,
}

impl MessageIds {
    /// Returns an ID that is greater than all earlier ones in the shard of `ownership`.
    pub(crate) fn next(&self, ownership: Ownership) -> MessageId {
        let number = self.issued.fetch_add(1, Ordering::Relaxed) + 1;
        let shard = u64::from(ownership.shard) % (1 << SHARD_BITS);
        MessageId {
            generation: ownership.generation,
            counter: number << SHARD_BITS | shard,
        }
    }
}

/// The shard and the time for which a commit is built.
#[derive(Clone, Copy)]
pub(crate) struct CommitContext<'a> {
    pub(crate) settings: &'a Settings,
    ids: &'a MessageIds,
    ownership: Ownership,
    pub(crate) now: WallTime,
}

impl<'a> CommitContext<'a> {
    pub(crate) const fn new(
        settings: &'a Settings,
        ids: &'a MessageIds,
        ownership: Ownership,
        now: WallTime,
    ) -> Self {
        Self {
            settings,
            ids,
            ownership,
            now,
        }
    }

    /// Returns a new position in the queue, which is due at the wall time `due`.
    pub(crate) fn position(self, due: WallTime) -> Position {
        let id = self.ids.next(self.ownership);
        Position::due_at(due, id)
    }

    /// Returns a new position in the queue for a record that expires at the wall time `at`.
    pub(crate) fn expiry_position(self, at: WallTime) -> Position {
        // Whole seconds, so that many expire in one read.
        let millis = at.min(WallTime::LATEST).as_millis();
        self.position(WallTime::from_millis(millis.next_multiple_of(1_000)))
    }

    /// Has the record `key` deleted after `retention`.
    pub(crate) fn add_expiry(self, commit: &mut Commit, key: &[u8], retention: Duration) {
        let due = self.now + retention;

        // The records of one tail expire with the last of them, which must add little to their
        // time.
        let is_usual = retention == self.settings.config.request_retention;
        if is_usual && retention >= 100 * MAX_TAIL_AGE {
            commit.add_to_tail(&TailEntry::Expiry { due, key });
        } else {
            let expiry = Queued::Expiry(vec![Bytes::copy_from_slice(key)]);
            commit.enqueue(self.expiry_position(due), encode(&expiry));
        }
    }

    /// Adds a message from `sender` to `commit`.
    pub(crate) fn enqueue_message(
        self,
        commit: &mut Commit,
        sender: Arc<str>,
        to: Address,
        body: Body,
    ) {
        let entry = Queued::Message {
            sender,
            to,
            since: self.now,
            body: Arc::new(body),
        };
        let position = Position::of_message(self.ids.next(self.ownership));
        commit.enqueue_message(self.ownership.shard, position, entry);
    }

    /// Adds an outcome for `entity` of this shard to `commit`. It is queued like a timer, so that
    /// it is retried and parked by itself.
    pub(crate) fn enqueue_outcome(self, commit: &mut Commit, entity: &Arc<str>, body: Arc<Body>) {
        let due = self.now;
        commit.latest_outcome = commit.latest_outcome.max(Some(due));

        let entry = Queued::Message {
            sender: Arc::clone(entity),
            to: Address::entity(&self.settings.name, entity),
            since: due,
            body,
        };
        commit.enqueue_message(self.ownership.shard, self.position(due), entry);
    }

    /// Tells `sender` that its `message` gets no answer, if it waits for one.
    pub(crate) fn enqueue_error(
        self,
        commit: &mut Commit,
        sender: &Arc<str>,
        message: &Body,
        error: TaskError,
    ) {
        if let Some(callback) = &message.callback {
            let cause = message.cause.as_deref().copied();
            let body = callback.body(Err(error), Source::Message, cause);
            self.enqueue_outcome(commit, sender, Arc::new(body));
        }
    }

    /// Adds the next check of the dedup record `key` of `entity` to `commit`.
    pub(crate) fn schedule_cleanup(self, commit: &mut Commit, entity: &Arc<str>, key: &[u8]) {
        let retention = self.settings.config.request_retention;
        let due = self.now + retention.max(MIN_CHECK_INTERVAL);
        self.schedule_check(commit, entity, key, due);
    }

    /// Makes `entity` check its record `key` at `due`.
    pub(crate) fn schedule_check(
        self,
        commit: &mut Commit,
        entity: &Arc<str>,
        key: &[u8],
        due: WallTime,
    ) {
        let position = self.expiry_position(due);

        let entry = Queued::Message {
            sender: Arc::clone(entity),
            to: Address {
                destination: Destination::Cleanup,
                key: Arc::clone(entity),
            },
            since: position.due(),
            body: Arc::new(Body::message(Bytes::copy_from_slice(key))),
        };
        commit.enqueue(position, encode(&entry));
    }
}
