//! The task of a [`HostedType`] that reads the due entries of its shards' queues from the store.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::time::timeout;

use super::queues::{DueTimers, UnreadSpan};
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::shard::commit::Commit;
use crate::durable::shard::queue::dispatchable;
use crate::durable::shard::state::Ownership;
use crate::durable::shard::writes::RETRY_DELAYS;
use crate::durable::store::Page;
use crate::durable::store::records::{Position, Queued, ShardKey, decode};
use crate::durable::wire::Refusal;
use crate::host::Retry;

/// The longest sleep before a timer, because a step of the wall clock causes no event.
pub(crate) const CLOCK_CHECK_INTERVAL: u64 = 1_000;

/// How far ahead the next timer is sought first, in milliseconds. A store looks beyond the record
/// that it returns, and would pass all cancelled timers that follow it.
const LOOKAHEAD: u64 = 60_000;

impl HostedType {
    pub(crate) async fn run_timers(self: Arc<Self>, partition: usize) -> Infallible {
        let mut retry = Retry::new(RETRY_DELAYS, self.runtime.system());
        loop {
            let now = self.wall_time();
            let DueTimers {
                shards: due,
                limit,
                wake_at,
            } = {
                let mut state = self.state.lock();
                let wanted = state.dispatcher.timers_wanted(partition);
                state.queues.take_due(partition, now, wanted)
            };
            if due.is_empty() {
                let woken = self.wake.partitions[partition].timers.notified();
                match wake_at {
                    None => woken.await,
                    Some(wake_at) => {
                        let delay = (wake_at - now).min(CLOCK_CHECK_INTERVAL);
                        _ = timeout(Duration::from_millis(delay), woken).await;
                    }
                }
                continue;
            }
            let mut loads = Vec::new();
            for (ownership, span) in due {
                loads.push(self.load_due(ownership, span, now, limit));
            }
            match join_all(loads).await.into_iter().all(|is_loaded| is_loaded) {
                true => retry.reset(),
                false => retry.wait().await,
            }
        }
    }

    /// Returns a page with the first entry after `now`, if it is due by `last_due`.
    async fn find_next(
        &self,
        ownership: Ownership,
        now: u64,
        last_due: u64,
    ) -> Result<Page, Refusal> {
        let (near, mut page) = (last_due.min(now + LOOKAHEAD), Page::default());
        for (after, until) in [(now, near), (near, last_due)] {
            if after < until && page.records.is_empty() {
                page = self
                    .scan(ownership, key_after(after)..key_after(until), 1)
                    .await?;
            }
        }
        Ok(page)
    }

    /// Dispatches up to `limit` entries of `span` that are due. Returns whether that succeeded.
    async fn load_due(
        &self,
        ownership: Ownership,
        span: UnreadSpan,
        now: u64,
        limit: usize,
    ) -> bool {
        let UnreadSpan { first, last_due } = span;
        let due = ShardKey::Queue(first).encode()..key_after(now.min(last_due));
        let due = self.scan(ownership, due, limit);
        let result = match join(due, self.find_next(ownership, now, last_due)).await {
            (Ok(due), Ok(later)) => self.dispatch_due(ownership, &due, &later, last_due),
            (Err(refusal), _) | (_, Err(refusal)) => Err(refusal),
        };
        let Err(refusal) = result else {
            return true;
        };
        if let Refusal::Failed(error) = refusal
            && let Some(suppressed) = self.admit_warning("timers")
        {
            let entity_type = &*self.name;
            let shard = ownership.shard;
            tracing::error!(
                entity_type,
                shard,
                error,
                suppressed,
                "cannot read timers; retrying"
            );
        }
        let mut state = self.state.lock();
        if state.shards.owned(ownership).is_ok() {
            state.queues.mark_unread(ownership.shard, span);
        }
        false
    }

    fn dispatch_due(
        &self,
        ownership: Ownership,
        due: &Page,
        later: &Page,
        last_due: u64,
    ) -> Result<(), Refusal> {
        let position = |key: &[u8]| match ShardKey::decode(key)? {
            ShardKey::Queue(position) => Ok(position),
            _ => Err(Refusal::failed(
                "the store returned a key outside the range",
            )),
        };
        let next = match (due.records.last(), later.records.first()) {
            (Some((last, _)), _) if due.has_more => Some(position(last)?.successor()),
            (_, first) => first.map(|(key, _)| position(key)).transpose()?,
        };
        let mut entries = Vec::new();
        for (key, value) in &due.records {
            entries.push((key, position(key)?, decode::<Queued>(value)?));
        }
        let mut state = self.state.lock();
        for (key, position, entry) in entries {
            let shard = state.shards.owned(ownership)?;
            if shard.unwritten(key) == Some(&None) {
                continue;
            }
            let mut commit = Commit::default();
            match entry {
                Queued::Expiry(keys) => keys.into_iter().for_each(|it| commit.delete(it.into())),
                Queued::ListExpiry(prefix, numbers) => {
                    for number in numbers {
                        commit.delete([&prefix, &number.to_be_bytes()[..]].concat());
                    }
                }
                Queued::Trim(trim) => self.on_trim_due(&mut state, ownership, trim, &mut commit)?,
                Queued::Message { .. } => {
                    if let Some((route, pending)) = dispatchable(ownership.shard, position, entry) {
                        self.dispatch_stored(&mut state, route, pending);
                    }
                    continue;
                }
            }
            commit.delete(key.clone());
            self.push(&mut state, ownership, commit)?;
        }
        if let Some(first) = next {
            state.shards.owned(ownership)?;
            state
                .queues
                .mark_unread(ownership.shard, UnreadSpan { first, last_due });
        }
        self.wake.delivery.notify_one();
        Ok(())
    }
}

/// Returns the first key of the queue that is due after `due`.
fn key_after(due: u64) -> Vec<u8> {
    ShardKey::queue_from(Position::first_at(due + 1)).start
}
