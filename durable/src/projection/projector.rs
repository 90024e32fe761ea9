//! [`Projector`]: runs the [rounds](crate::cursor::rounds) of one projection in one
//! partition of the store.

use std::fmt::Display;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::OptionFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use greenroom::panic::catch_panic;
use greenroom::{ActorResult, Failure};
use greenroom_protocols::internal::{cluster_id_of, token_floor};
use greenroom_resilience::logging;
use tokio::time::{Instant, sleep_until, timeout};

use super::definition::{Definition, Handler, Mode};
use super::feed_reader::{read_contents, read_feed};
use super::state_reader::{read_states, scan_states};
use crate::cursor::rounds::{Part, Plan, PlanRequest};
use crate::effects::Wakeup;
use crate::handle::{OwnedShard, SharedEngine};
use crate::losses::Losses;
use crate::shard::feed::{Content, FeedKind, Item};
use crate::shard::state::Ownership;
use crate::wall_time::WallTime;
use crate::wire::Refusal;
use crate::workers::waiting::{Woken, next_event};

/// How long the progress of an at-least-once projection stays unsaved, unless it fills a batch.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time between two wake-ups for changed states. Under load, a round then has several
/// items instead of one, and a busy entity is handled once for several of its changes.
const STATES_INTERVAL: Duration = Duration::from_millis(25);

/// How long after the work was resumed a new projection may still be one that the backup lacked.
/// Another node's clock has recorded that time, and this node may have been starting.
const RESUME_MARGIN: Duration = Duration::from_secs(10);

pub(super) struct Projector {
    pub(super) engine: Arc<SharedEngine>,
    pub(super) definition: Arc<Definition>,
    pub(super) partition: usize,
    /// The wall time at which this node has started the projection.
    pub(super) started_at: WallTime,
}

impl Projector {
    pub(super) async fn run(self) -> ! {
        let name = &*self.definition.name;
        let concurrency = self.definition.concurrency;
        let mut running = FuturesUnordered::new();
        let mut last_shard = 0;
        let mut save_at = None;
        let mut quiet_until = None;

        loop {
            let changed = self.engine.woken(Wakeup::Projectors(self.partition));
            let uptime = self.engine.uptime();
            if save_at.is_some_and(|at| at <= uptime) {
                save_at = None;
                self.save_cursors();
            }

            let request = PlanRequest {
                name,
                partition: self.partition,
                room: concurrency - running.len(),
                last_shard,
            };
            let Plan {
                rounds,
                retry_at,
                unchecked,
            } = self
                .engine
                .update(|engine| engine.poll_rounds(uptime, request));
            self.check_restore(&unchecked);
            if let Some(part) = rounds.iter().flatten().next_back() {
                last_shard = part.ownership.shard;
            }
            running.extend(rounds.into_iter().map(|parts| self.run_round(parts)));

            // Without room, the next plan follows the end of a round.
            let has_room = running.len() < concurrency;
            let changed = async {
                if !has_room {
                    return pending().await;
                }
                OptionFuture::from(quiet_until.map(sleep_until)).await;
                changed.await;
            };
            let wake_at = retry_at.into_iter().chain(save_at).min();
            let wake_at = wake_at.and_then(|uptime| self.engine.instant_of(uptime));
            match next_event(&mut running, changed, wake_at).await {
                Woken::Job(()) => {
                    // One plan serves all the rounds that end without waiting.
                    while running.next().now_or_never().flatten().is_some() {}
                    save_at.get_or_insert_with(|| self.engine.uptime() + SAVE_INTERVAL);
                }
                Woken::Signal(()) if self.definition.kind == FeedKind::States => {
                    quiet_until = Some(Instant::now() + STATES_INTERVAL);
                }
                Woken::Signal(()) | Woken::Timeout => {}
            }
        }
    }

    fn check_restore(&self, shards: &[Ownership]) {
        if shards.is_empty() {
            return;
        }

        let now = self.engine.now();
        let name = &self.definition.name;
        let sharding = &self.engine.node.sharding;
        let earliest = self.started_at - RESUME_MARGIN;
        let has_started_in_doubt = Losses::of(sharding).may_include(earliest);
        self.engine.update(|engine| {
            for &ownership in shards {
                engine.check_restore(now, ownership, name, has_started_in_doubt);
            }
        });
    }

    fn save_cursors(&self) {
        let now = self.engine.now();
        let name = &self.definition.name;
        self.engine
            .update(|engine| engine.save_cursors(now, name, self.partition));
    }

    async fn run_round(&self, mut parts: Vec<Part>) {
        match &self.definition.mode {
            Mode::AtLeastOnce(handler) => {
                for part in &mut parts {
                    part.is_verified = true;
                    part.error = self.load_part(part).await.err();
                    self.handle_part(handler, &(), part).await;
                }
            }
            Mode::ToEntities(handler) => {
                for part in &mut parts {
                    part.error = self.send_part(handler, part).await.err();
                }
            }
            #[cfg(feature = "postgres")]
            Mode::ExactlyOnce(database) => Box::pin(database.run_round(self, &mut parts)).await,
        }

        for part in &parts {
            self.finish_part(part);
        }
    }

    pub(super) fn shard_of(&self, part: &Part) -> OwnedShard {
        OwnedShard::new(&self.engine, part.ownership)
    }

    /// Reads the items of `part`.
    pub(super) async fn load_part(&self, part: &mut Part) -> Result<(), Refusal> {
        let shard = self.shard_of(part);
        shard.check_lease()?;

        if part.offset == 0 && self.definition.starts_at_oldest {
            part.offset = part.feed.start;
        }
        if part.offset < part.feed.start {
            return Err(self.missed_items(part));
        }

        if let Some(after) = &part.scanned {
            part.items = Box::pin(scan_states(&shard, after, part.limit)).await?;
            if !part.items.is_empty() {
                return Ok(());
            }
            part.scanned = None;
        }

        let offsets = part.offset..part.feed.end.min(part.offset + part.limit as u64);
        if offsets.is_empty() {
            return Ok(());
        }

        part.items = self
            .engine
            .update(|engine| engine.recent_items(part, &offsets))?;
        if !part.items.is_empty() {
            return Ok(());
        }

        // Boxed, so that the future of a round is small.
        let mut items = Box::pin(read_feed(&shard, offsets)).await?;
        if self.definition.kind == FeedKind::States {
            Box::pin(read_states(&shard, &mut items)).await?;
            part.items = items;
            return Ok(());
        }
        Box::pin(read_contents(&shard, &mut items)).await?;
        self.skip_unwanted(part, &mut items)?;
        part.items = items;
        Ok(())
    }

    /// Skips the `items` of a type with events that the handler must not get. Fails if a rebuild
    /// lacks an event, whose deletion its check could not know from the cursor.
    fn skip_unwanted(&self, part: &Part, items: &mut [Item]) -> Result<(), Refusal> {
        let needs_erased = part.generation > 0 && !self.definition.starts_at_oldest;
        let imported = part.imported.as_deref();

        for item in items {
            // An import keeps the items that the projection had handled before it.
            let provenance = item.provenance.as_ref();
            let is_handled = provenance.is_some_and(|provenance| provenance.is_handled(imported));

            // A state is from before the type had events.
            if is_handled || item.content == Content::UnreadState {
                item.content = Content::Absent;
            } else if item.content == Content::Absent && needs_erased {
                return Err(self.item_failed(
                    item,
                    "it was erased with its entity; to finish the rebuild without such events, \
                     deploy the projection with `start_at_oldest`",
                ));
            }
        }
        Ok(())
    }

    /// Returns why `part` cannot continue before the start of its feed.
    pub(super) fn missed_items(&self, part: &Part) -> Refusal {
        match self.definition.kind {
            FeedKind::Events => Refusal::failed(format_args!(
                "the retention has deleted the first {} items, but only {} have been handled; to \
                 go without them, use `start_at_oldest` and rebuild the projection",
                part.feed.start, part.offset
            )),
            FeedKind::States => Refusal::failed(
                "the read model has lost changes that it had handled, for example in a restore; \
                 clear it, and rebuild the projection",
            ),
        }
    }

    /// Passes the items of `part` to `handler`, until one fails or the projection must stop.
    pub(super) async fn handle_part<T: Clone + Sync>(
        &self,
        handler: &Handler<T>,
        argument: &T,
        part: &mut Part,
    ) {
        let shard = self.shard_of(part);
        let limit = self.definition.attempt_timeout;

        for item in &part.items {
            let may_continue = self.may_continue(&shard, part);
            if may_continue != Ok(true) {
                part.error = may_continue.err();
                return;
            }

            if item.content != Content::Absent
                && let Err(error) = call(handler, argument, item, revision_floor(part), limit).await
            {
                part.error = Some(self.item_failed(item, error));
                return;
            }
            part.handled += 1;
        }
    }

    pub(super) fn item_failed(&self, item: &Item, error: impl Display) -> Refusal {
        let Item { number, entity, .. } = item;
        let entity_type = self.engine.name();
        Refusal::failed(format_args!(
            "item {number} of {entity_type}/{entity}: {error:#}"
        ))
    }

    fn may_continue(&self, shard: &OwnedShard, part: &Part) -> Result<bool, Refusal> {
        shard.check_lease()?;
        self.engine
            .read(|engine| engine.may_continue(&self.definition.name, part))
    }

    fn finish_part(&self, part: &Part) {
        let now = self.engine.now();
        let name = &*self.definition.name;
        let attempts = self
            .engine
            .update(|engine| engine.on_part_ended(now, name, part));

        if let Some(attempts) = attempts
            && let Some(Refusal::Failed(error)) = &part.error
            && let Some(suppressed) = self.engine.admit_warning("projection")
        {
            logging::error!(
                entity_type = &**self.engine.name(),
                projection = name,
                shard = part.ownership.shard,
                attempts,
                error = error.as_str(),
                suppressed,
                "a projection failed; retrying"
            );
        }
    }
}

/// Returns a number above the revisions of all earlier clusters, and below those of this one.
pub(super) fn revision_floor(part: &Part) -> u64 {
    token_floor(cluster_id_of(part.ownership.owner.epoch))
}

/// Runs `handler`, and treats a panic or a timeout as a failure.
async fn call<T: Clone + Sync>(
    handler: &Handler<T>,
    argument: &T,
    item: &Item,
    floor: u64,
    limit: Duration,
) -> ActorResult {
    let mut handled = catch_panic(|| handler(argument.clone(), item, floor))??;
    let handled = poll_fn(|cx| {
        catch_panic(|| handled.as_mut().poll(cx)).unwrap_or_else(|panic| Poll::Ready(Err(panic)))
    });
    let late = |_| Failure::message(format!("the handler has not returned within {limit:?}"));
    // A handler that never waits must not keep the other tasks from running.
    tokio::task::coop::consume_budget().await;
    timeout(limit, handled).await.map_err(late)?
}
