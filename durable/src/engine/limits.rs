//! Whether a request may begin, and whether its commit is within the limits.

use super::Engine;
#[cfg(any(feature = "postgres", feature = "testkit"))]
use crate::delivery::dispatcher::{Room, Uncommitted};
use crate::shard::commit::{Commit, Committed, TaskChange};
use crate::shard::queue::Route;
use crate::shard::state::Ownership;
use crate::shard::table::StoreWork;
use crate::store::records::Address;
use crate::wall_time::Now;
use crate::wire::Refusal;

/// The limit of undelivered messages that applies to a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BacklogLimit {
    Normal,
    /// For the handler of a message, so that the backlog can drain while new commands are refused.
    Doubled,
}

impl BacklogLimit {
    const fn factor(self) -> usize {
        match self {
            Self::Normal => 1,
            Self::Doubled => 2,
        }
    }
}

impl Engine {
    /// Returns whether a request to `shard` can begin under the lease with `epoch`, or `None` if it
    /// must wait for [`Wakeup::Availability`](crate::effects::Wakeup::Availability).
    pub(crate) fn try_enter(&self, shard: u32, epoch: u64) -> Option<Result<Ownership, Refusal>> {
        self.shards.try_enter(shard, epoch)
    }

    /// Adds the commit of a command, a message or a timer to the next write, if it is within the
    /// limits. `space_alarm` is why the store has no room for it.
    pub(crate) fn commit(
        &mut self,
        now: Now,
        ownership: Ownership,
        commit: Commit,
        limit: BacklogLimit,
        space_alarm: Option<String>,
    ) -> Result<Committed, Refusal> {
        let admitted = check_space(space_alarm)
            .and_then(|()| self.check_backlog(&commit, limit))
            .and_then(|()| self.check_task_keys(&commit));
        admitted.inspect_err(|_| self.counters.refusals += 1)?;

        let sequence = self.add_to_write(now, ownership, commit)?;
        self.shards.count_commit(ownership)?;

        let feed_end = self.shards.owned(ownership)?.feed().end;
        Ok(Committed { sequence, feed_end })
    }

    /// Sets the most bytes of unacknowledged writes, and those of the bodies of messages.
    pub(crate) fn limit_buffers(&mut self, size: usize) {
        self.shards.limit_unwritten_size(size);
        self.dispatcher.limit_cached_size(size);
    }

    /// Returns all reads and writes that `partition` of the store has been asked for.
    pub(crate) fn requested_work(&self, partition: usize) -> StoreWork {
        self.shards.requested_work(partition)
    }

    /// Returns whether `partition` has caught up with `work`.
    pub(crate) fn has_finished(&self, partition: usize, work: StoreWork) -> bool {
        self.shards.has_finished(partition, work)
    }

    /// Returns whether the backlog has room for a message from `sender` in `shard`.
    pub(crate) fn has_backlog_room(&self, shard: u32, sender: &str, to: &Address) -> bool {
        let route = Route {
            shard,
            sender: sender.into(),
            to: to.clone(),
            timer: None,
        };
        let limit = BacklogLimit::Normal;
        self.dispatcher.blockage(&route, limit.factor()).is_none()
    }

    /// Returns whether the inbox can add a message to `route`, after `uncommitted` others.
    #[cfg(any(feature = "postgres", feature = "testkit"))]
    pub(crate) fn inbox_room(&self, route: &Route, uncommitted: Uncommitted) -> Room {
        self.dispatcher.room_of_sole_sender(route, uncommitted)
    }

    fn check_backlog(&self, commit: &Commit, limit: BacklogLimit) -> Result<(), Refusal> {
        if commit.exceeds_backlog {
            return Ok(());
        }

        let is_full = |route| Some((route, self.dispatcher.blockage(route, limit.factor())?));
        let mut routes = commit.messages.iter().map(|(route, _)| route);
        let Some((route, hops)) = routes.find_map(is_full) else {
            return Ok(());
        };

        let text = format!(
            "the backlog has no room for a message from {}/{} to {}; look for slow recipients and \
             parked messages, or raise `max_backlog`",
            self.settings.name, route.sender, route.to
        );
        Err(Refusal::Backlogged(hops.saturating_add(1), text))
    }

    fn check_task_keys(&self, commit: &Commit) -> Result<(), Refusal> {
        let max_keys = self.settings.config.max_task_keys;
        for change in &commit.task_changes {
            if let TaskChange::Stored(task) = change
                && !self.tasks.has_room(task.summary.queue_key(), max_keys)
            {
                return Err(Refusal::Overloaded(format!(
                    "tasks `{}` wait for too many keys; use fewer, or raise `max_task_keys`",
                    task.summary.kind
                )));
            }
        }

        Ok(())
    }
}

fn check_space(alarm: Option<String>) -> Result<(), Refusal> {
    match alarm {
        None => Ok(()),
        Some(reason) => Err(Refusal::Overloaded(format!(
            "the store is nearly full: {reason}; enlarge the disk or delete data"
        ))),
    }
}
