//! [`TimerReader`]: reads the entries of the queues in one partition when they are due.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all, try_join_all};
use greenroom_protocols::host::Retry;
use greenroom_resilience::logging;
use tokio::time::timeout;

use super::waiting::{RETRY_DELAYS, delay_until};
use crate::delivery::queues::UnreadSpan;
use crate::effects::Wakeup;
use crate::engine::DueEntries;
use crate::handle::{OwnedShard, SharedEngine};
use crate::shard::state::Ownership;
use crate::store::Page;
use crate::store::records::revision::floor_of;
use crate::store::records::{EntityKeys, Position, ShardKey, Trim, last_number};
use crate::wall_time::WallTime;
use crate::wire::Refusal;

/// How far ahead the next timer is sought first. A store looks beyond the record
/// that it returns, and would pass all cancelled timers that follow it.
const LOOKAHEAD: Duration = Duration::from_mins(1);

pub(crate) struct TimerReader {
    engine: Arc<SharedEngine>,
    partition: usize,
}

impl TimerReader {
    pub(crate) fn new(engine: &Arc<SharedEngine>, partition: usize) -> Self {
        let engine = Arc::clone(engine);
        Self { engine, partition }
    }

    pub(crate) async fn run(self) -> ! {
        let mut retry = Retry::new(RETRY_DELAYS, &self.engine.node.system);
        loop {
            self.engine.node.sharding.resumed().await;

            let now = self.engine.wall_time();
            let due = self
                .engine
                .update(|engine| engine.poll_timers(now, self.partition));
            if due.shards.is_empty() {
                let woken = self.engine.woken(Wakeup::Timers(self.partition));
                match due.wake_at {
                    None => woken.await,
                    Some(wake_at) => _ = timeout(delay_until(wake_at, now), woken).await,
                }
                continue;
            }

            let mut reads = Vec::new();
            for (ownership, span) in due.shards {
                reads.push(self.dispatch(ownership, span, now, due.limit));
            }
            if join_all(reads).await.contains(&false) {
                retry.wait().await;
            } else {
                retry.reset();
            }
        }
    }

    /// Passes up to `limit` entries of `span` that are due at `now` to the engine. Returns whether
    /// that has succeeded.
    async fn dispatch(
        &self,
        ownership: Ownership,
        span: UnreadSpan,
        now: WallTime,
        limit: usize,
    ) -> bool {
        let shard = OwnedShard::new(&self.engine, ownership);
        let dispatched = read_due(&shard, span, now, limit).await.and_then(|due| {
            let now = self.engine.now();
            self.engine
                .update(|engine| engine.on_timers_read(now, ownership, due))
        });
        let Err(refusal) = dispatched else {
            return true;
        };

        if let Refusal::Failed(error) = refusal
            && let Some(suppressed) = self.engine.admit_warning("timers")
        {
            logging::error!(
                entity_type = &**self.engine.name(),
                shard = ownership.shard,
                error,
                suppressed,
                "cannot read timers; retrying"
            );
        }

        self.engine
            .update(|engine| engine.on_timers_failed(ownership, span));
        false
    }
}

async fn read_due(
    shard: &OwnedShard,
    span: UnreadSpan,
    now: WallTime,
    limit: usize,
) -> Result<DueEntries, Refusal> {
    let keys = ShardKey::Queue(span.first).encode()..key_after(now.min(span.last_due));
    let (due, later) = join(
        shard.scan(keys, limit),
        find_next(shard, now, span.last_due),
    )
    .await;
    let mut due = DueEntries::decode(span, &due?, &later?)?;

    let skips: Vec<_> = due.trims_mut().map(|trim| skip_jump(shard, trim)).collect();
    try_join_all(skips).await?;
    Ok(due)
}

/// Lets `trim` begin at its first stored event, if its numbers span a restore. Its steps would
/// otherwise go through the billions of numbers that the entity has skipped.
async fn skip_jump(shard: &OwnedShard, trim: &mut Trim) -> Result<(), Refusal> {
    let last = trim.events.end.saturating_sub(1);
    if trim.events.start >= floor_of(last) {
        return Ok(());
    }

    let keys = EntityKeys(&trim.entity).events(trim.events.clone());
    let page = shard.scan(keys, 1).await?;
    trim.events.start = match page.records.first() {
        Some((key, _)) => last_number(key)?,
        None => last,
    };
    Ok(())
}

/// Returns a page with the first entry after `now`, if it is due by `last_due`.
async fn find_next(shard: &OwnedShard, now: WallTime, last_due: WallTime) -> Result<Page, Refusal> {
    let near = last_due.min(now + LOOKAHEAD);

    let mut page = Page::default();
    for (after, until) in [(now, near), (near, last_due)] {
        if after < until && page.records.is_empty() {
            page = shard.scan(key_after(after)..key_after(until), 1).await?;
        }
    }
    Ok(page)
}

/// Returns the first key of the queue that is due after `due`.
fn key_after(due: WallTime) -> Vec<u8> {
    ShardKey::queue_from(Position::first_at(due.successor())).start
}
