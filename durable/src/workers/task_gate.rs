//! [`TaskGate`]: decides in which shards the attempts of tasks or saga steps may begin, and lets
//! them finish before a move.
//!
//! # Design
//!
//! A shard that is asked to move is first *drained*: it begins no attempt, and its entities work as
//! usual until the running attempts have stored their ends. Only then does its handoff begin. A
//! node that shuts down drains all its shards, even if no other node can take them.
//!
//! A drain polls, like a handoff, because a notification at the end of each attempt would slow down
//! all tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::OptionFuture;
use greenroom::ShutdownPhase;
use greenroom_resilience::logging;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::handle::SharedEngine;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What makes the attempts of one type.
pub(crate) trait Gated: Send + Sync {
    /// Keeps attempts from beginning in all shards except those that are `released`.
    fn hold_except(&self, released: BTreeSet<u32>);

    /// Returns whether the end of an attempt in the held `shard` is not stored yet.
    fn has_attempts(&self, shard: u32) -> bool;

    /// Tells the attempts of `shard` that their time is up.
    fn interrupt(&self, shard: u32);
}

impl Gated for SharedEngine {
    fn hold_except(&self, released: BTreeSet<u32>) {
        self.update(|engine| engine.hold_tasks_except(released));
    }

    fn has_attempts(&self, shard: u32) -> bool {
        self.read(|engine| engine.has_unfinished_attempts(shard))
    }

    fn interrupt(&self, shard: u32) {
        self.update(|engine| engine.interrupt_attempts(shard));
    }
}

pub(crate) struct TaskGate {
    engine: Arc<SharedEngine>,
    gated: Arc<dyn Gated>,
    /// The time that the attempts of a drained shard have to finish.
    grace: Duration,
    /// The further time that they have to store their interruption.
    store_grace: Duration,
    is_stopping: AtomicBool,
    stop_requested: Notify,
}

/// A shard that begins no attempts, because it is about to be given up.
struct Drain {
    since: Instant,
    has_interrupted: bool,
}

impl TaskGate {
    /// Creates the gate, for whose drains a shutdown then waits.
    pub(crate) fn new(engine: &Arc<SharedEngine>, gated: Arc<dyn Gated>) -> Arc<Self> {
        // The shards must have moved when 90% of the shutdown's time has passed.
        let system = &engine.node.system;
        let gate = Arc::new(Self {
            engine: Arc::clone(engine),
            gated,
            grace: system.shutdown_timeout() / 5 * 4,
            store_grace: system.shutdown_timeout() / 25,
            is_stopping: AtomicBool::new(false),
            stop_requested: Notify::new(),
        });

        // Weak, because the gate refers to the system.
        let weak = Arc::downgrade(&gate);
        let name = format!("tasks of {}", engine.name());
        system.on_shutdown(
            ShutdownPhase::Announce,
            &name,
            Duration::MAX,
            async move || {
                if let Some(gate) = weak.upgrade() {
                    gate.stop().await;
                }
            },
        );
        gate
    }

    pub(crate) async fn run(self: Arc<Self>) -> ! {
        let mut drains = BTreeMap::new();
        loop {
            let changed = self.engine.node.sharding.routes_changed();
            let is_draining = self.update(&mut drains);

            let poll = is_draining.then(|| sleep(POLL_INTERVAL));
            tokio::select! {
                biased;
                () = changed => {}
                () = self.stop_requested.notified() => {}
                Some(()) = OptionFuture::from(poll) => {}
            }
        }
    }

    /// Holds, drains and gives up the shards. Returns whether a drain has not ended yet.
    fn update(&self, drains: &mut BTreeMap<u32, Drain>) -> bool {
        let sharding = &self.engine.node.sharding;
        let moving = sharding.moving_epochs(self.engine.name());
        let is_stopping = self.is_stopping.load(Ordering::Relaxed);
        let is_leaving = |shard: u32| is_stopping || moving[shard as usize].is_some();

        let shards = 0..sharding.shard_count();
        let is_paused = sharding.is_paused();
        let released = shards
            .clone()
            .filter(|shard| !is_paused && !is_leaving(*shard));
        self.gated.hold_except(released.collect());

        // The coordinator can withdraw a move.
        drains.retain(|shard, _| is_leaving(*shard));

        let mut allowed = BTreeSet::new();
        let mut is_draining = false;
        for shard in shards.filter(|shard| is_leaving(*shard)) {
            let drain = drains.entry(shard).or_insert_with(|| Drain {
                since: Instant::now(),
                has_interrupted: false,
            });

            if self.advance(shard, drain) {
                allowed.extend(moving[shard as usize].map(|epoch| (shard, epoch)));
            } else {
                is_draining = true;
            }
        }

        sharding.allow_handoffs(self.engine.name(), allowed);
        is_draining
    }

    /// Interrupts the attempts of `shard` if their time is up. Returns whether its drain has ended.
    fn advance(&self, shard: u32, drain: &mut Drain) -> bool {
        // An impaired node could not store the ends.
        if !self.gated.has_attempts(shard) || self.engine.node.sharding.is_impaired() {
            return true;
        }

        let elapsed = drain.since.elapsed();
        if elapsed >= self.grace && !drain.has_interrupted {
            drain.has_interrupted = true;
            self.gated.interrupt(shard);
            self.log_interruption();
        }

        elapsed.saturating_sub(self.grace) > self.store_grace
    }

    /// Drains all shards.
    async fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.stop_requested.notify_one();
        // The worker may not run before the first check below.
        self.gated.hold_except(BTreeSet::new());

        let sharding = &self.engine.node.sharding;
        let since = Instant::now();
        let has_attempts =
            || (0..sharding.shard_count()).any(|shard| self.gated.has_attempts(shard));
        let has_time = || since.elapsed().saturating_sub(self.grace) <= self.store_grace;
        while has_attempts() && has_time() && !sharding.is_impaired() {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn log_interruption(&self) {
        if let Some(suppressed) = self.engine.admit_warning("drain") {
            logging::warn!(
                entity_type = &**self.engine.name(), limit = ?self.grace, suppressed,
                "interrupted the attempts of tasks or saga steps to give up their shard, so their \
                 outcomes are unknown; to give them more time, raise `shutdown_timeout`"
            );
        }
    }
}
