//! A seeded test of the [`Engine`] alone: no runtime, no clock and no threads.
//!
//! The test plays the entities, the workers and the store. A worker runs only if an effect has
//! woken it, or its time has come, and its I/O ends at a random later step. After each transition
//! the invariants must hold, and after each step no worker that sleeps may have work.

mod entities;
mod model;
mod workers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::SeededRng;
use greenroom_resilience::Backoff;
use greenroom_sim::{Coverage, for_seeds};
use greenroom_support::effort;

use self::model::Model;
use self::workers::{Io, Polled, Sleep};
use super::Engine;
use crate::attempt::TaskKind;
use crate::config::DurableConfig;
use crate::cursor::rounds::RoundConfig;
use crate::effects::{Action, Effects, Wakeup};
use crate::memory::WorkShare;
use crate::partitions::Partitions;
use crate::shard::queue::PROJECTION_KEY_PREFIX;
use crate::shard::settings::Settings;
use crate::shard::state::Shard;
use crate::tests::faulty_store::{FaultyStore, SHARDS};
use crate::wall_time::{Now, WallTime};
use crate::wire::{Control, ProjectionRequest, Response};

const STEPS: usize = 400;
const MAX_RUNNING_TASKS: usize = 2;
const MAX_ROUNDS: usize = 2;
const PROJECTION: &str = "totals";

/// A kind of task without limits, and one that needs a permit.
const KINDS: [&str; 2] = ["post", "charge"];

const BACKOFF: Backoff =
    Backoff::exponential(Duration::from_millis(10)..=Duration::from_millis(100));

/// The wall time at the start of a run.
const START: WallTime = WallTime::from_millis(1_000_000);

struct Run {
    rng: SeededRng,
    engine: Engine,
    model: Model,
    time: WallTime,
    /// The epoch of each shard that is assigned to the node.
    epochs: Vec<Option<u64>>,
    /// The shards in which attempts may begin.
    released: BTreeSet<u32>,
    /// The workers that sleep. The others can run, unless they wait for their I/O.
    sleeping: BTreeMap<Wakeup, Sleep>,
    in_flight: Vec<Io>,
    /// The shards and epochs for which a request waits to be admitted.
    entering: Vec<(u32, u64)>,
    has_faults: bool,
    coverage: Coverage,
}

impl Run {
    fn new(seed: u64) -> Self {
        // With the least, each kind runs one task at a time.
        let work_memory = if seed.is_multiple_of(4) { 0 } else { 1 << 30 };

        let config = DurableConfig::default()
            .max_backlog([2, 60][seed as usize / 2 % 2])
            .max_concurrent_recipients(2)
            .max_attempts(2)
            .backoff(BACKOFF)
            .max_running_tasks(MAX_RUNNING_TASKS)
            .task_retention(Duration::from_millis(100));
        // Whether it pipelines depends on the seed.
        let store = FaultyStore::with_seed(seed);
        let settings = Settings::new("a", config, &store, &Partitions::new(&store, SHARDS));

        let mut kinds = KINDS.map(TaskKind::new);
        kinds[1].max_concurrent = Some(1);

        let mut run = Self {
            rng: SeededRng::new(!seed),
            engine: Engine::new(
                &Arc::new(settings),
                &Arc::default(),
                &kinds,
                &WorkShare::new(work_memory),
                seed,
            ),
            model: Model::default(),
            time: START,
            epochs: vec![Some(1); SHARDS as usize],
            released: BTreeSet::new(),
            sleeping: BTreeMap::new(),
            in_flight: Vec::new(),
            entering: Vec::new(),
            has_faults: true,
            coverage: Coverage::default(),
        };
        run.add_projection();
        run.release((0..SHARDS).collect());
        run
    }

    fn add_projection(&mut self) {
        let config = RoundConfig {
            concurrency: MAX_ROUNDS,
            batch_size: 3,
            shards_per_round: 1,
            backoff: BACKOFF,
            starts_at_oldest: false,
            can_repeat_items: false,
            pauses_after_restore: false,
        };
        let sender = |shard| format!("{PROJECTION_KEY_PREFIX}{PROJECTION}.{shard}").into();
        let senders = (0..SHARDS).map(sender).collect();

        let name = PROJECTION.into();
        assert!(self.update(|engine, now| engine.add_projection(now, &name, config, senders)));
    }

    fn now(&self) -> Now {
        Now {
            uptime: self.time.since(START),
            wall: self.time,
        }
    }

    /// Runs one transition, checks the invariants, and performs the effects.
    fn update<T>(&mut self, transition: impl FnOnce(&mut Engine, Now) -> T) -> T {
        let now = self.now();
        let result = transition(&mut self.engine, now);
        assert_eq!(self.engine.check_invariants(), Ok(()));

        let Effects { wakeups, actions } = self.engine.take_effects();
        for wakeup in wakeups {
            self.sleeping.remove(&wakeup);
        }
        for action in actions {
            match action {
                Action::Answer(waiter, result) => waiter(result),
                Action::Interrupt(attempt) => attempt.abort(),
                Action::Reply(..)
                | Action::DropReply(_)
                | Action::LogUnnoticed(_)
                | Action::LogHeldErasure(_) => {}
            }
        }

        self.model.check_answers();
        result
    }

    fn pick(&mut self, len: usize) -> usize {
        self.rng.random_below(len as u64) as usize
    }

    /// Returns whether the fault `name` happens now, and counts it.
    fn happens(&mut self, name: &'static str, probability: f64) -> bool {
        let happens = self.has_faults && self.rng.random_bool(probability);
        self.coverage.add(name, u64::from(happens));
        happens
    }

    fn step(&mut self) {
        let shard = self.pick(SHARDS as usize) as u32;
        match self.pick(200) {
            0 => self.model.fence(shard),
            1 => self.assign(shard, None),
            2..6 => self.assign(
                shard,
                self.epochs[shard as usize].or(Some(self.time.as_millis())),
            ),
            6 => self.release(&self.released ^ &BTreeSet::from([shard])),
            7 => self.control_projection(shard, Control::Pause),
            8 => self.control_projection(shard, Control::Resume),
            9..20 => self.time += Duration::from_millis(self.rng.random_below(60)),
            20..60 => self.run_command(shard),
            60..120 => {
                let runnable = self.runnable();
                if !runnable.is_empty() {
                    let index = self.pick(runnable.len());
                    self.run_worker(runnable[index]);
                }
            }
            _ if self.in_flight.is_empty() => self.run_workers(),
            _ => {
                let index = self.pick(self.in_flight.len());
                let io = self.in_flight.swap_remove(index);
                self.complete(io);
            }
        }

        self.check_sleepers();
    }

    /// Changes the routes, which the loader learns from the sharding and not from the engine.
    fn assign(&mut self, shard: u32, epoch: Option<u64>) {
        self.epochs[shard as usize] = epoch;
        let partition = self.engine.partition_of(shard);
        self.sleeping.remove(&Wakeup::Claims(partition));
    }

    fn release(&mut self, shards: BTreeSet<u32>) {
        self.released.clone_from(&shards);
        self.update(|engine, _| engine.hold_tasks_except(shards));
    }

    fn control_projection(&mut self, shard: u32, control: Control) {
        // The request comes from an entity, which only an open shard has.
        let is_open = self.engine.shards.get(shard).is_some_and(Shard::is_open);
        let Some(ownership) = self.engine.ownership_of(shard).filter(|_| is_open) else {
            return;
        };

        let request = ProjectionRequest {
            name: PROJECTION.to_owned(),
            control,
            remaining: 100,
        };
        self.update(|engine, now| {
            engine.control_projection(now, ownership, "a", None, &request, Response::ignored());
        });
    }

    fn is_asleep(&self, worker: Wakeup) -> bool {
        match self.sleeping.get(&worker) {
            Some(Sleep::UntilWoken) => true,
            Some(Sleep::Until(time)) => *time > self.time,
            None => false,
        }
    }

    fn runnable(&self) -> Vec<Wakeup> {
        let mut workers = workers::ALL.to_vec();
        workers.retain(|worker| !self.is_asleep(*worker) && !self.is_busy(*worker));
        workers
    }

    fn run_workers(&mut self) {
        for worker in self.runnable() {
            self.run_worker(worker);
        }
    }

    fn run_worker(&mut self, worker: Wakeup) {
        // It sleeps before the poll, so that a wake-up during the poll is not lost.
        self.sleeping.insert(worker, Sleep::UntilWoken);
        let Polled { sleep, .. } = self.poll(worker);

        match (sleep, self.sleeping.get_mut(&worker)) {
            (Some(sleep), Some(current)) => *current = sleep,
            _ => _ = self.sleeping.remove(&worker),
        }
    }

    /// Checks that whenever work is possible, an effect has asked for it.
    fn check_sleepers(&mut self) {
        for worker in workers::ALL {
            // The runner passes its wake-ups on to the permits.
            let is_covered = worker == Wakeup::Permits && !self.is_asleep(Wakeup::TaskRunner);
            if !self.is_asleep(worker) || self.is_busy(worker) || is_covered {
                continue;
            }

            let sleeping = self.sleeping.clone();
            let polled = self.poll(worker);
            assert!(!polled.has_work, "{worker:?} sleeps, but has work");
            assert!(
                polled.sleep >= Some(sleeping[&worker]),
                "{worker:?} sleeps for too long"
            );

            // These polls wake others in any case, which would hide a missing wake-up.
            if matches!(worker, Wakeup::Claims(_) | Wakeup::TaskRunner) {
                self.sleeping = sleeping;
            }
        }
    }

    /// Ends the faults, and runs until all workers sleep without a time.
    fn drain(&mut self) {
        self.has_faults = false;
        self.release((0..SHARDS).collect());
        for shard in 0..SHARDS {
            self.assign(
                shard,
                self.epochs[shard as usize].or(Some(self.time.as_millis())),
            );
        }

        for _ in 0..10_000 {
            self.run_workers();
            for io in std::mem::take(&mut self.in_flight) {
                self.complete(io);
            }
            for shard in 0..SHARDS {
                self.retry_parked(shard);
                if self
                    .engine
                    .projections
                    .cursor(shard, PROJECTION)
                    .is_some_and(|cursor| cursor.stored.is_paused)
                {
                    self.control_projection(shard, Control::Resume);
                }
            }

            if self.runnable().is_empty() && self.in_flight.is_empty() {
                match self.sleeping.values().min() {
                    Some(&Sleep::Until(time)) => self.time = time,
                    _ => return,
                }
            }
        }
        panic!("the engine must come to rest");
    }
}

#[test]
fn engine_matches_the_model_and_asks_for_all_work_under_random_faults() {
    let mut coverage = Coverage::default();
    for_seeds(effort::seeds(0..40), |seed| {
        let mut run = Run::new(seed);
        for _ in 0..STEPS {
            run.step();
        }
        run.drain();

        assert_eq!(run.engine.unfinished(run.time, WallTime::LATEST), [""; 0]);
        run.model.check_finished();
        coverage += run.coverage;
    });

    if effort::IS_FULL {
        let cases = [
            "lost request",
            "lost response",
            "fenced write",
            "overtaking write",
            "failed open",
            "failed read of timers",
            "failed read of tasks",
            "unavailable recipient",
            "failed handler",
            "failed attempt",
            "failed round",
            "refused commit",
            "retried parked entry",
            "cancelled timer",
            "cancelled attempt",
            "denied attempt",
            "inherited attempt",
            "attempt begun with its task",
            "full dispatcher",
        ];
        coverage.require(cases.map(|case| (case, 1)));
    }
}
