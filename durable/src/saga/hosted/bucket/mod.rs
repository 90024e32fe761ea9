//! [`SagaBucket`]: the sagas of one bucket under one claim of its shard, as a state machine.
//!
//! # Design
//!
//! Like the [engine](crate::engine), it never locks, logs, awaits or reads a clock. Each
//! *transition* takes an [`Event`] and the time, and leaves [`Effect`]s for the
//! [worker](super::worker). If that loses the shard, it drops the bucket with all that is not
//! durable, so no transition can fail.

mod attempts;
mod commits;
mod drain;
mod erasure;
mod failing;
mod invariants;
mod loads;
mod outputs;
mod requests;
mod starts;
mod suspended;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_protocols_core::saga::Input;

use self::commits::Unwritten;
use self::failing::Failing;
use self::loads::PendingLoad;
use super::active::Active;
use super::catalog::Catalog;
use super::events::{Caller, Census, Effect, Effects, Event, Moment, Report};
use super::stored::{Head, Keys};
use crate::memory::WorkAccount;
use crate::saga::Executor;
use crate::sagas::{BUCKETS, max_value_size};
use crate::shard::context::{CommitContext, MessageIds};
use crate::shard::settings::Settings;
use crate::shard::state::Ownership;

/// The longest time until a timer or a deadline, which keeps instants from overflowing.
pub(super) const MAX_SLEEP: Duration = Duration::from_hours(24);

/// Where a bucket is stored, and what it may keep in memory.
pub(super) struct Home {
    pub(super) keys: Keys,
    pub(super) ownership: Ownership,
    pub(super) settings: Arc<Settings>,
    pub(super) ids: Arc<MessageIds>,
    pub(super) memory: WorkAccount,
}

/// What a bucket begins with, once its new epoch is durable.
pub(super) struct Opened {
    pub(super) catalog: Arc<Catalog>,
    pub(super) head: Head,
    pub(super) next_run: u64,
    /// The sagas that are listed as running, with the numbers of their runs.
    pub(super) running: Vec<(Arc<str>, u64)>,
}

pub(super) struct SagaBucket {
    home: Home,
    catalog: Arc<Catalog>,
    executor: Executor,
    head: Head,
    slots: BTreeMap<Arc<str>, Slot>,
    /// The number of sagas that are listed as running.
    running: usize,
    /// How many of the running sagas this node cannot resume.
    suspended: usize,
    /// The sagas that need an operator.
    stuck: BTreeSet<Arc<str>>,
    failing: Failing,
    /// The callers that wait for the result of each saga, which need not be in memory.
    watchers: BTreeMap<Arc<str>, Vec<Caller>>,
    /// The uptime at which the next caller gives up.
    sweep_at: Option<Duration>,
    /// The sagas in memory that have a timer, by its uptime.
    timers: BTreeSet<(Duration, Arc<str>)>,
    /// The commits that are not durable yet, oldest first.
    unwritten: VecDeque<Unwritten>,
    /// While the gate is held, the sagas whose last attempts have not stored their ends.
    drain: Option<BTreeSet<Arc<str>>>,
    jitter: SeededRng,
    /// The time of the current transition.
    moment: Moment,
    effects: Effects,
}

enum Slot {
    Loading(PendingLoad),
    Active(Box<Active>),
    /// The current transition is changing the saga, and will put it back or remove the slot.
    Taken,
    /// The records of the saga are unusable, for the given reason.
    Unusable(String),
}

/// A limit of the sagas in memory, relative to `max_running` and to the memory budget.
#[derive(Clone, Copy)]
enum Limit {
    /// The limit up to which new sagas are started.
    New,
    /// Twice that, for sagas that exist already.
    Existing,
}

impl Limit {
    const fn factor(self) -> usize {
        match self {
            Self::New => 1,
            Self::Existing => 2,
        }
    }
}

impl SagaBucket {
    /// Creates a bucket that loads the sagas which were running. Its gate is held. `seed` is for
    /// the jitter of retries.
    pub(super) fn new(home: Home, opened: Opened, moment: Moment, seed: u64) -> Self {
        let Opened {
            catalog,
            head,
            next_run,
            running,
        } = opened;
        let runs = running.iter().map(|(_, run)| *run).collect();

        let mut bucket = Self {
            home,
            catalog,
            executor: Executor::new(head.executor.clone(), head.epoch, next_run, runs),
            head,
            slots: BTreeMap::new(),
            running: running.len(),
            suspended: 0,
            stuck: BTreeSet::new(),
            failing: Failing::default(),
            watchers: BTreeMap::new(),
            sweep_at: None,
            timers: BTreeSet::new(),
            unwritten: VecDeque::new(),
            drain: Some(BTreeSet::new()),
            jitter: SeededRng::new(seed),
            moment,
            effects: Effects::default(),
        };
        for (id, _) in running {
            bucket.load(id, PendingLoad::of_running());
        }
        bucket
    }

    pub(super) fn handle(&mut self, moment: Moment, event: Event) {
        self.moment = moment;
        match event {
            Event::Request(id, action, caller) => self.on_request(id, action, caller),
            Event::Loaded(id, loaded) => self.on_loaded(id, loaded),
            Event::Attempted(attempted) => self.on_attempted(attempted),
            Event::Written(count) => self.on_written(count),
            Event::Gate(gate) => self.on_gate(gate),
            Event::Tick => {}
        }

        // After each event, so that a steady load does not hold up the timers.
        self.on_time(moment.now.uptime);
    }

    /// Exchanges the effects of the transitions so far for an `empty` list, whose memory is reused.
    pub(super) fn take_effects(&mut self, empty: Vec<Effect>) -> Vec<Effect> {
        debug_assert!(empty.is_empty(), "each effect is performed once");
        replace(&mut self.effects.0, empty)
    }

    /// Returns the uptime at which the bucket needs an [`Event::Tick`].
    pub(super) fn wake_at(&self) -> Option<Duration> {
        let timer = self.timers.first().map(|(at, _)| *at);
        timer.into_iter().chain(self.sweep_at).min()
    }

    pub(super) fn census(&self) -> Census {
        Census {
            running: self.running,
            waiting: self.head.waiting,
            is_busy: self.drain.as_ref().is_none_or(|busy| !busy.is_empty()),
        }
    }

    fn on_time(&mut self, uptime: Duration) {
        if self.sweep_at.is_some_and(|at| at <= uptime) {
            self.sweep(uptime);
        }

        while self.timers.first().is_some_and(|(at, _)| *at <= uptime)
            && let Some((_, id)) = self.timers.pop_first()
        {
            let mut saga = self
                .take_active(&id)
                .expect("a saga with a timer is active");
            let timer = saga.timer.take().expect("a saga knows its timer");

            // The wall clock may have been set back.
            saga.age = saga.age.max(timer.age);
            self.drive(saga);
        }
    }

    fn on_written(&mut self, count: usize) {
        for _ in 0..count {
            let commit = self.unwritten.pop_front();
            let commit = commit.expect("each commit is written once");
            if let Some(run) = commit.ended_run {
                self.executor.end_run(run);
            }

            let saga = self.take_active(&commit.id);
            let mut saga = saga.expect("a saga stays in memory until its commits are durable");
            saga.log.unwritten -= 1;
            if let Some(write) = commit.write {
                saga.handle(Input::Persisted(write));
            }
            self.drive(saga);
        }
    }

    /// Takes the saga `id` out of its slot. It must then be passed to [`drive`](Self::drive).
    fn take_active(&mut self, id: &str) -> Option<Box<Active>> {
        let slot = self.slots.get_mut(id)?;
        match replace(slot, Slot::Taken) {
            Slot::Active(saga) => Some(saga),
            other => {
                *slot = other;
                None
            }
        }
    }

    fn put_back(&mut self, mut saga: Box<Active>) {
        let size = saga.size();
        self.home
            .memory
            .resize(replace(&mut saga.counted_size, size), size);
        self.update_drain(&saga);
        self.slots.insert(Arc::clone(&saga.id), Slot::Active(saga));
    }

    fn free_slot(&mut self, saga: &Active) {
        self.home.memory.resize(saga.counted_size, 0);
        self.failing.remove(saga);
        self.update_drain(saga);
        self.slots.remove(&saga.id);
    }

    fn context(&self) -> CommitContext<'_> {
        let home = &self.home;
        CommitContext::new(
            &home.settings,
            &home.ids,
            home.ownership,
            self.moment.now.wall,
        )
    }

    fn max_value_size(&self) -> usize {
        max_value_size(self.home.settings.max_write_size)
    }

    /// Returns this bucket's share of `limit`.
    fn share_of(&self, limit: Limit) -> usize {
        let max_running = self.catalog.current().config.max_running;
        max_running
            .div_ceil(BUCKETS.into())
            .saturating_mul(limit.factor())
    }

    /// Suspended sagas have a limit of their own, because they never make room.
    fn has_room(&self, limit: Limit) -> bool {
        self.running - self.suspended < self.share_of(limit)
            && self.home.memory.room(limit.factor()) > 0
    }

    /// Notes that the saga `id` needs an operator, and returns whether that is new.
    fn set_stuck(&mut self, id: &Arc<str>) -> bool {
        let is_new = self.stuck.insert(Arc::clone(id));
        if is_new {
            self.effects.report(Report::Stuck(Arc::clone(id)));
        }
        is_new
    }

    fn clear_stuck(&mut self, id: &str) {
        if let Some(id) = self.stuck.take(id) {
            self.effects.report(Report::Unstuck(id));
        }
    }
}
