//! [`SagaBucket`]: runs the sagas of one bucket while this node has the lease on its shard.

use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map};
use std::mem::{replace, take};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, poll_immediate, try_join};
use futures::stream::FuturesUnordered;
use greenroom_machine::Machine;
use greenroom_protocols::internal::cluster_id_of;
use greenroom_protocols_core::saga::{Input, Output, SagaOutcome};
use greenroom_resilience::logging;
use tokio::sync::mpsc;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

use super::active::{Active, Attempted, Handler, Wakeup};
use super::commits::{RESERVED_RUNS, Unwritten, is_misplaced};
use super::host::{Gauges, SagaHost};
use super::stored::{Head, Keys, Place, RUNNING, StoredSaga, scan_all};
use super::traces::TracedStart;
use super::wire::{Action, Answer, Caller, Order};
use crate::handle::OwnedShard;
use crate::saga::Executor;
use crate::saga::stand_in::{StandIn, StoredSteps};
use crate::sagas::{key_of, max_value_size};
use crate::shard::commit::Commit;
use crate::shard::state::AwaitedWrite;
use crate::store::records::{decode, encode, successor};
use crate::wire::{Refusal, StepId, not_owned};
use crate::workers::waiting::{Woken, next_event};

/// A bucket that was restored from a backup, or has lost writes, must not repeat an epoch or the
/// number of a run. So both are at least the cluster's ID, followed by the wall clock in this many
/// bits. Numbers then have room for 1,024 runs per millisecond.
const CLOCK_BITS: u32 = 45;
const RUN_BITS: u32 = 10;

/// The longest sleep before the timer of a saga in memory, which keeps instants from overflowing.
pub(super) const MAX_SLEEP: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) enum Event {
    Loaded(Arc<str>, Result<Loaded, Refusal>),
    /// An attempt of the saga with this ID and number has ended.
    Attempted {
        id: Arc<str>,
        number: u64,
        attempted: Attempted,
    },
    /// The write with this sequence number is durable, or has failed and is repeated.
    Written {
        sequence: u64,
        is_durable: bool,
    },
    /// An attempt has found that the lease is no longer valid.
    LeaseLost,
    /// A query has been answered, or an attempt was cancelled.
    Ended,
}

/// What a load has read.
pub(super) struct Loaded {
    pub(super) stored: StoredSaga,
    /// Set if the first request that waits for the load is a start that needs it.
    pub(super) traced: Option<TracedStart>,
}

pub(super) enum Slot {
    Loading(PendingLoad),
    Active(Box<Active>),
    /// The records of the saga are unusable, for the given reason.
    Suspended(String),
}

/// A saga that is being read from the store.
pub(super) struct PendingLoad {
    /// The requests that wait for the load.
    pub(super) waiting: Vec<(Action, Caller)>,
    /// Whether the saga is listed as running.
    pub(super) is_running: bool,
}

impl PendingLoad {
    /// Returns the load of a saga that is listed as running, and that no request has asked for.
    pub(super) const fn of_running() -> Self {
        Self {
            waiting: Vec::new(),
            is_running: true,
        }
    }

    /// Returns the load of a saga that is needed only for a request.
    pub(super) fn for_request(action: Action, caller: Caller) -> Self {
        Self {
            waiting: vec![(action, caller)],
            is_running: false,
        }
    }
}

pub(super) struct SagaBucket {
    pub(super) sagas: Arc<SagaHost>,
    pub(super) keys: Keys,
    pub(super) shard: OwnedShard,
    pub(super) executor: Executor,
    pub(super) head: Head,
    /// For each definition that the bucket has had, by its fingerprint.
    pub(super) stand_ins: Arc<BTreeMap<u32, StandIn>>,
    pub(super) slots: BTreeMap<Arc<str>, Slot>,
    /// The number of sagas that are listed as running.
    pub(super) running: usize,
    /// How many of them this node cannot resume.
    pub(super) suspended: usize,
    /// The callers that wait for the result of each saga, which need not be in memory.
    pub(super) watchers: BTreeMap<Arc<str>, Vec<Caller>>,
    /// When the next caller gives up.
    pub(super) sweep_at: Option<Instant>,
    pub(super) events: FuturesUnordered<BoxFuture<'static, Event>>,
    timers: BTreeSet<(Instant, Arc<str>)>,
    /// The commits that are not durable yet, oldest first.
    pub(super) unwritten: VecDeque<Unwritten>,
}

impl SagaBucket {
    /// Begins a new epoch, and starts to load the sagas that were running.
    pub(super) async fn open(
        sagas: &Arc<SagaHost>,
        bucket: u8,
        shard: OwnedShard,
    ) -> Result<Self, Refusal> {
        let engine = &sagas.engine;
        let keys = Keys { bucket };
        shard.flush(AwaitedWrite::Last).await?;

        let head = shard.get(keys.head());
        let mut commit = Commit::default();
        let listed = scan_all(&shard, keys.listed_after(RUNNING, ""));
        let stand_ins = Self::load_stand_ins(sagas, keys, &shard, &mut commit);
        let (listed, stand_ins) = try_join(listed, stand_ins).await?;

        let head = head.await?.as_deref().map(decode).transpose()?;
        let mut head = head.unwrap_or_else(|| Head {
            executor: Executor::new_name(&engine.node.system, sagas.definitions[0].graph.name()),
            epoch: 0,
            reserved: 0,
            waiting: 0,
        });

        let cluster_id = u64::from(cluster_id_of(shard.ownership.owner.epoch));
        let floor =
            cluster_id << CLOCK_BITS | engine.wall_time().as_millis().min((1 << CLOCK_BITS) - 1);
        let next_run = head.reserved.max(floor << RUN_BITS);
        head.epoch = floor.max(head.epoch + 1);
        head.reserved = next_run + RESERVED_RUNS;

        let runs = listed.iter().map(|(_, run)| decode(run));
        let runs = runs.collect::<Result<_, _>>()?;
        let mut this = Self {
            sagas: Arc::clone(sagas),
            keys,
            shard,
            executor: Executor::new(head.executor.clone(), head.epoch, next_run, runs),
            head,
            stand_ins: Arc::new(stand_ins),
            slots: BTreeMap::new(),
            running: listed.len(),
            suspended: 0,
            watchers: BTreeMap::new(),
            sweep_at: None,
            events: FuturesUnordered::new(),
            timers: BTreeSet::new(),
            unwritten: VecDeque::new(),
        };

        commit.put(keys.head(), encode(&this.head));
        let sequence = this.shard.add_to_write(commit)?;
        this.shard.flush(AwaitedWrite::Sequence(sequence)).await?;

        for (key, _) in listed {
            this.load(Keys::listed(&key).into(), PendingLoad::of_running());
        }
        this.update_gauges();
        Ok(this)
    }

    /// Reads the steps of all definitions, and adds those of new ones to `commit`.
    async fn load_stand_ins(
        sagas: &SagaHost,
        keys: Keys,
        shard: &OwnedShard,
        commit: &mut Commit,
    ) -> Result<BTreeMap<u32, StandIn>, Refusal> {
        let known = &sagas.definitions;
        let mut stand_ins = BTreeMap::new();

        let range = keys.steps(0)..successor(&keys.steps(u32::MAX));
        for (key, value) in scan_all(shard, range).await? {
            let fingerprint = key.last_chunk().copied().map_or(0, u32::from_be_bytes);
            let steps: StoredSteps = decode(&value)?;
            stand_ins.insert(fingerprint, StandIn::new(fingerprint, &steps, known));
        }

        for definition in known {
            let fingerprint = definition.fingerprint;
            if let btree_map::Entry::Vacant(entry) = stand_ins.entry(fingerprint) {
                let steps = StoredSteps::of(definition);
                commit.put(keys.steps(fingerprint), encode(&steps));
                entry.insert(StandIn::new(fingerprint, &steps, known));
            }
        }

        Ok(stand_ins)
    }

    /// Serves `orders` until this node loses the shard or its lease.
    pub(super) async fn run(&mut self, orders: &mut mpsc::Receiver<Order>) -> Result<(), Refusal> {
        let shard = self.shard.clone();
        let mut lost = pin!(shard.lost());

        loop {
            let mut next_order = pin!(async {
                tokio::select! {
                    biased;
                    () = &mut lost => Err(not_owned()),
                    order = orders.recv() => order.ok_or_else(not_owned),
                }
            });
            let wake_at = self.wake_at();
            let woken = next_event(&mut self.events, &mut next_order, wake_at).await;
            let (event, order) = match woken {
                // A step that fails and is retried at once has an event ready in every round. So
                // each round also takes an order, and counts against the budget of the task.
                Woken::Job(event) => {
                    consume_budget().await;
                    (Some(event), poll_immediate(next_order).await)
                }
                Woken::Signal(order) => (None, Some(order)),
                Woken::Timeout => (None, None),
            };

            // A paused process can get here before it has noticed anything else.
            shard.check_lease()?;
            let order = order.transpose()?;
            if let Some(event) = event {
                self.on_event(event)?;
            }
            if let Some(Order { request, reply }) = order {
                self.on_request(*request, reply)?;
            }

            // After each event, so that a steady load does not hold up the timers.
            self.on_time(Instant::now())?;
        }
    }

    fn wake_at(&self) -> Option<Instant> {
        let timer = self.timers.first().map(|(at, _)| *at);
        timer.into_iter().chain(self.sweep_at).min()
    }

    /// Does what is due by `now`.
    fn on_time(&mut self, now: Instant) -> Result<(), Refusal> {
        if self.sweep_at.is_some_and(|at| at <= now) {
            self.sweep(now);
        }

        while self.timers.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, id)) = self.timers.pop_first()
        {
            self.update(&id, |saga| {
                // The wall clock may have been set back.
                if let Some(timer) = saga.timer.take() {
                    saga.now = saga.now.max(timer.saga_time);
                }
            })?;
        }
        Ok(())
    }

    fn on_event(&mut self, event: Event) -> Result<(), Refusal> {
        match event {
            Event::Loaded(id, loaded) => self.on_loaded(id, loaded),
            Event::Attempted {
                id,
                number,
                attempted,
            } => {
                let max_size = self.max_value_size();
                let now = self.sagas.engine.wall_time();
                let sagas = Arc::clone(&self.sagas);
                self.update(&id, |saga| {
                    // The ID can belong to a new saga by now, if an operator has finished this one.
                    if saga.number == number {
                        saga.advance(now);
                        saga.on_attempted(attempted, max_size, &sagas);
                    }
                })
            }
            Event::Written {
                sequence,
                is_durable,
            } => self.on_written(sequence, is_durable),
            Event::LeaseLost => Err(not_owned()),
            Event::Ended => Ok(()),
        }
    }

    fn on_written(&mut self, sequence: u64, is_durable: bool) -> Result<(), Refusal> {
        if !is_durable {
            self.shard.check_owned()?;
        }

        let is_written = |commit: &&Unwritten| is_durable && commit.sequence <= sequence;
        let count = self.unwritten.iter().take_while(is_written).count();
        let written: Vec<_> = self.unwritten.drain(..count).collect();
        self.await_first_write();

        for commit in written {
            if let Some(run) = commit.ended_run {
                self.executor.end_run(run);
            }
            self.update(&commit.id, |saga| {
                saga.unwritten -= 1;
                if let Some(write) = commit.write {
                    saga.handle(Input::Persisted(write));
                }
            })?;
        }
        Ok(())
    }

    /// Has [`Event::Written`] follow the write of the oldest commit that is not durable yet.
    pub(super) fn await_first_write(&self) {
        let Some(&Unwritten { sequence, .. }) = self.unwritten.front() else {
            return;
        };

        let shard = self.shard.clone();
        self.events.push(Box::pin(async move {
            let is_durable = shard.flush(AwaitedWrite::Sequence(sequence)).await.is_ok();
            Event::Written {
                sequence,
                is_durable,
            }
        }));
    }

    pub(super) fn max_value_size(&self) -> usize {
        max_value_size(self.shard.settings().max_write_size)
    }

    /// Changes the saga `id` if it is in memory, and does what follows from that.
    fn update(&mut self, id: &str, change: impl FnOnce(&mut Active)) -> Result<(), Refusal> {
        let Some(mut saga) = self.take_active(id) else {
            return Ok(());
        };

        change(&mut saga);
        self.drive(saga)
    }

    /// Takes the saga `id` out of its slot. It must then be passed to [`drive`](Self::drive).
    pub(super) fn take_active(&mut self, id: &str) -> Option<Box<Active>> {
        let slot = self.slots.get_mut(id)?;
        match replace(slot, Slot::Suspended(String::new())) {
            Slot::Active(saga) => Some(saga),
            other => {
                *slot = other;
                None
            }
        }
    }

    /// Carries out the outputs of `saga`. Keeps it in memory, unless it has finished or only waits.
    pub(super) fn drive(&mut self, mut saga: Box<Active>) -> Result<(), Refusal> {
        if saga.suspension.is_some() {
            if let Some(saga) = self.settle_suspended(saga) {
                self.slots.insert(Arc::clone(&saga.id), Slot::Active(saga));
            }
            return Ok(());
        }

        if let Some(failures) = saga.take_failures() {
            let mut commit = Commit::default();
            commit.put(self.keys.failures(&saga.id), failures);
            self.shard.add_to_write(commit)?;
        }

        saga.advance(self.sagas.engine.wall_time());
        self.report_doubt(&saga);

        while let Some(output) = saga.machine.poll_output() {
            match output {
                Output::Persist(write, records) => self.persist(&mut saga, Some(write), records)?,
                Output::Execute(step) => self.attempt(&mut saga, step, Handler::Execute),
                Output::ResolveOrReject(step) => self.attempt(&mut saga, step, Handler::Resolve),
                Output::Compensate(step) => self.attempt(&mut saga, step, Handler::Compensate),
                Output::CompensationStuck(step) => self.on_stuck(&saga, step),
                Output::Finished(outcome) => self.on_finished(&saga, outcome),
            }
        }

        // Without any record, after the first part of a large write.
        if saga.machine.is_durable() && is_misplaced(&saga) {
            self.persist(&mut saga, None, Vec::new())?;
        }

        let is_durable = saga.is_durable();
        let is_resident = !is_durable || matches!(saga.place, Place::Running(_));
        if is_durable {
            for (reply, answer) in saga.answers.drain(..) {
                reply.send(Ok(answer));
            }
        }

        let timeout = saga.machine.poll_timeout().filter(|_| is_resident);
        self.set_timer(&mut saga, timeout);

        if is_resident {
            self.slots.insert(Arc::clone(&saga.id), Slot::Active(saga));
        } else {
            self.unload(&mut saga);
        }
        Ok(())
    }

    /// Frees the slot of a saga that has finished or only waits, and answers those who await that.
    fn unload(&mut self, saga: &mut Active) {
        self.slots.remove(&saga.id);
        saga.cancel_attempts(|_| true);

        let mut callers = take(&mut saga.settled);
        let answer = if saga.place == Place::Finished {
            callers.extend(self.watchers.remove(&saga.id).unwrap_or_default());
            Answer::Finished(saga.result())
        } else {
            Answer::Done
        };
        for caller in callers {
            caller.send(Ok(answer.clone()));
        }
    }

    /// Replaces the timer of `saga` with one for `timeout`, which is in the saga's time.
    fn set_timer(&mut self, saga: &mut Active, timeout: Option<Duration>) {
        let next = timeout.map(|timeout| timeout.min(saga.now.saturating_add(MAX_SLEEP)));
        if next == saga.timer.map(|timer| timer.saga_time) {
            return;
        }

        if let Some(Wakeup { at, .. }) = saga.timer.take() {
            self.timers.remove(&(at, Arc::clone(&saga.id)));
        }
        if let Some(next) = next {
            let at = Instant::now() + next.saturating_sub(saga.now);
            self.timers.insert((at, Arc::clone(&saga.id)));
            saga.timer = Some(Wakeup {
                at,
                saga_time: next,
            });
        }
    }

    fn attempt(&mut self, saga: &mut Active, step: usize, handler: Handler) {
        let Place::Running(run) = saga.place else {
            return;
        };

        let span = saga.span(&self.sagas, step, handler);
        let id = StepId {
            sender_type: Arc::clone(self.sagas.engine.name()),
            sender: key_of(self.keys.bucket).into(),
            saga: saga.number,
            started_at: saga.started_at,
            index: step as u32,
            earliest: saga.earliest_time(),
            start: saga.start_message().cloned().map(Box::new),
        };
        let attempt = saga.attempt(&self.executor, run, id, step, handler, span);

        let shard = self.shard.clone();
        let id = Arc::clone(&saga.id);
        let number = saga.number;
        self.events.push(Box::pin(async move {
            shard.engine.node.sharding.resumed().await;

            // Checked right before the handler, which a paused process may reach much later.
            if shard.check_lease().is_err() {
                return Event::LeaseLost;
            }

            match attempt.await {
                Some(attempted) => Event::Attempted {
                    id,
                    number,
                    attempted,
                },
                None => Event::Ended,
            }
        }));
    }

    fn on_stuck(&self, saga: &Active, step: usize) {
        let id = &*saga.id;
        let step = saga.definition.graph.name_of(step);
        let failing = saga.status(&self.head.executor).failing;
        let error = failing
            .iter()
            .find(|failed| failed.step == step)
            .map(|failed| &failed.error);

        logging::error!(
            saga = id,
            step,
            error,
            "saga compensation exhausted its retries; fix the cause and resume the saga"
        );

        self.gauges().stuck.lock().insert(Arc::clone(&saga.id));
    }

    pub(super) fn on_finished(&self, saga: &Active, outcome: SagaOutcome) {
        let count = match outcome {
            SagaOutcome::Completed => &self.sagas.completed,
            SagaOutcome::Compensated => &self.sagas.compensated,
        };
        count.fetch_add(1, Ordering::Relaxed);
        self.gauges().stuck.lock().remove(&saga.id);
    }

    pub(super) fn gauges(&self) -> &Gauges {
        &self.sagas.gauges[usize::from(self.keys.bucket)]
    }

    pub(super) fn update_gauges(&self) {
        let gauges = self.gauges();
        gauges.running.store(self.running, Ordering::Relaxed);
        gauges.waiting.store(self.head.waiting, Ordering::Relaxed);
    }
}

impl Drop for SagaBucket {
    fn drop(&mut self) {
        self.running = 0;
        self.head.waiting = 0;
        self.update_gauges();
        self.gauges().stuck.lock().clear();
    }
}
