//! The workers: what each asks the engine when it runs, and what it reports when its I/O ends.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::AbortHandle;

use super::{KINDS, MAX_ROUNDS, MAX_RUNNING_TASKS, PROJECTION, Run, START};
use crate::attempt::{StepError, TaskKind};
use crate::cursor::rounds::{Part, PlanRequest};
use crate::delivery::dispatcher::DeliveryBatch;
use crate::delivery::queues::UnreadSpan;
use crate::effects::Wakeup;
use crate::engine::{AttemptResult, Beginning, DueEntries, Lease};
use crate::shard::commit::Progress;
use crate::shard::load::{LoadedShard, ShardLoad};
use crate::shard::queue::{Pending, Route};
use crate::shard::state::Ownership;
use crate::shard::table::StoreCall;
use crate::store::records::{Position, ShardKey, StoredCursor, decode};
use crate::store::task_records::{StoredTask, TaskKey};
use crate::store::{Owner, Page, Rejection, ShardWrite};
use crate::task::retries::Setback;
use crate::task::table::{AttemptJob, Job, LaneRead};
use crate::wall_time::WallTime;
use crate::wire::{Permit, Receipt, Refusal, Sequel};

pub(super) const ALL: [Wakeup; 15] = [
    Wakeup::Availability,
    Wakeup::Writer(0),
    Wakeup::Writer(1),
    Wakeup::Claims(0),
    Wakeup::Claims(1),
    Wakeup::Reads(0),
    Wakeup::Reads(1),
    Wakeup::Timers(0),
    Wakeup::Timers(1),
    Wakeup::Projectors(0),
    Wakeup::Projectors(1),
    Wakeup::Expiry,
    Wakeup::Sender,
    Wakeup::Permits,
    Wakeup::TaskRunner,
];

/// For how long a worker sleeps, unless it is woken. A longer sleep is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sleep {
    /// Until this wall time.
    Until(WallTime),
    UntilWoken,
}

/// What a worker has found.
pub(super) struct Polled {
    pub(super) has_work: bool,
    /// `None` if it asks again without being woken.
    pub(super) sleep: Option<Sleep>,
}

impl Polled {
    /// Creates the result for a worker that then sleeps, at most until the wall time `wake_at`.
    fn then_sleep(has_work: bool, wake_at: Option<WallTime>) -> Self {
        let sleep = Some(wake_at.map_or(Sleep::UntilWoken, Sleep::Until));
        Self { has_work, sleep }
    }

    /// Creates the result for a worker that asks until it finds nothing.
    fn until_idle(has_work: bool) -> Self {
        let sleep = (!has_work).then_some(Sleep::UntilWoken);
        Self { has_work, sleep }
    }
}

/// I/O that has begun. A read already has its records, which may be out of date when it ends.
pub(super) enum Io {
    Write(usize, Vec<Arc<ShardWrite>>),
    Open(usize, Box<LoadedShard>),
    Timers(usize, Ownership, UnreadSpan, DueEntries),
    Delivery(DeliveryBatch, Option<Owner>),
    Recovery(Ownership, Page),
    /// A task that has a slot, and has not begun.
    Slot(Ownership, Arc<StoredTask>, AbortHandle),
    /// An attempt that waits for the write with its task.
    Begun {
        ownership: Ownership,
        task: Arc<StoredTask>,
        stop: AbortHandle,
        sequence: u64,
    },
    Discovery(Ownership, Page),
    Lane(LaneRead, Page),
    /// The delay after a failed read of a lane.
    LaneRetry(LaneRead),
    Attempt {
        ownership: Ownership,
        task: Arc<StoredTask>,
        stop: AbortHandle,
    },
    AttemptEnd(Ownership, Arc<StoredTask>),
    Round(usize, Box<Part>),
}

/// Returns the wall time of `uptime`, rounded up.
fn wall_time(uptime: Duration) -> WallTime {
    START + uptime.saturating_add(Duration::from_nanos(999_999))
}

// A worker runs.
impl Run {
    /// Returns whether `worker` waits for its I/O before it asks for more.
    pub(super) fn is_busy(&self, worker: Wakeup) -> bool {
        let is_of_worker = |io: &&Io| match **io {
            Io::Open(partition, _) => worker == Wakeup::Claims(partition),
            Io::Timers(partition, ..) => worker == Wakeup::Timers(partition),
            Io::Round(partition, _) => worker == Wakeup::Projectors(partition),
            _ => false,
        };
        let limit = match worker {
            Wakeup::Projectors(_) => MAX_ROUNDS,
            _ => 1,
        };
        self.in_flight.iter().filter(is_of_worker).count() >= limit
    }

    pub(super) fn poll(&mut self, worker: Wakeup) -> Polled {
        match worker {
            Wakeup::Availability => self.poll_availability(),
            Wakeup::Writer(partition) => self.poll_writes(partition),
            Wakeup::Claims(partition) => self.poll_claims(partition),
            Wakeup::Reads(partition) => {
                let reads = self.update(|engine, _| engine.take_reads(partition, 2));
                Polled::until_idle(!reads.is_empty())
            }
            Wakeup::Timers(partition) => self.poll_timers(partition),
            Wakeup::Projectors(partition) => self.poll_rounds(partition),
            Wakeup::Expiry => {
                let has_calls = self.update(|engine, now| engine.expire_calls(now));
                Polled::then_sleep(
                    false,
                    has_calls.then_some(self.time + Duration::from_secs(10)),
                )
            }
            Wakeup::Sender => self.poll_deliveries(),
            Wakeup::TaskRunner => self.poll_jobs(),
            Wakeup::Permits => self.poll_permits(),
        }
    }

    fn poll_availability(&mut self) -> Polled {
        let waiting = self.entering.len();
        self.entering
            .retain(|&(shard, epoch)| self.engine.try_enter(shard, epoch).is_none());
        Polled::then_sleep(self.entering.len() < waiting, None)
    }

    fn poll_writes(&mut self, partition: usize) -> Polled {
        let mut call = StoreCall::default();
        let is_full = self.update(|engine, _| engine.seal_writes(partition, &mut call));

        let has_work = !call.writes.is_empty();
        if has_work {
            self.in_flight.push(Io::Write(partition, call.writes));
        }
        let sleep = (!is_full).then_some(Sleep::UntilWoken);
        Polled { has_work, sleep }
    }

    fn poll_claims(&mut self, partition: usize) -> Polled {
        let epochs = self.epochs.clone();
        let mut owners = Vec::new();
        for (shard, epoch) in self.update(|engine, _| engine.on_routes(partition, &epochs)) {
            let token = self.rng.next_u64();
            owners.push((shard, Owner { epoch, token }));
        }

        let claims = self.update(|engine, _| engine.assign(partition, owners));
        for &(shard, owner) in &claims {
            let claim = Ownership::claimed(shard, owner);
            let sequence = self.model.claim(shard, owner);

            let now = self.now();
            let mut load = ShardLoad::new(claim, partition, sequence);
            while let Some(keys) = load.next_keys() {
                let page = self.model.read(shard, keys, 3);
                load.add_page(&page, now.uptime)
                    .expect("the records are valid");
            }
            let loaded = load.finish(now).expect("the records are valid");
            self.in_flight.push(Io::Open(partition, Box::new(loaded)));
        }
        Polled::until_idle(!claims.is_empty())
    }

    fn poll_timers(&mut self, partition: usize) -> Polled {
        let is_full = self.engine.dispatcher.timers_wanted(partition) == 0;
        self.coverage.add("full dispatcher", u64::from(is_full));

        let due = self.update(|engine, now| engine.poll_timers(now.wall, partition));
        if due.shards.is_empty() {
            return Polled::then_sleep(false, due.wake_at);
        }

        let after = |due: WallTime| ShardKey::Queue(Position::first_at(due.successor())).encode();
        for (ownership, span) in due.shards {
            let end = after(self.time.min(span.last_due));
            let keys = ShardKey::Queue(span.first).encode()..end.clone();
            let page = self.model.read(ownership.shard, keys, due.limit);
            let later = self
                .model
                .read(ownership.shard, end..after(span.last_due), 1);

            let entries = DueEntries::decode(span, &page, &later).expect("the records are valid");
            self.in_flight
                .push(Io::Timers(partition, ownership, span, entries));
        }
        Polled::until_idle(true)
    }

    fn poll_deliveries(&mut self) -> Polled {
        let deliveries = self.update(|engine, now| engine.poll_deliveries(now.uptime));
        let has_work = !deliveries.batches.is_empty();

        for (batch, timer_owner) in deliveries.batches {
            for message in batch.channels.iter().flat_map(|(_, messages)| messages) {
                self.model.check_start(message.position, self.time);
            }
            self.in_flight.push(Io::Delivery(batch, timer_owner));
        }
        Polled::then_sleep(has_work, deliveries.wake_at.map(wall_time))
    }

    fn poll_jobs(&mut self) -> Polled {
        let polled = self.update(|engine, now| engine.poll_jobs(now.wall, Lease::Held));
        let has_work = !polled.jobs.is_empty();

        for job in polled.jobs {
            let io = match job {
                Job::Recover(ownership) => {
                    let keys = TaskKey::attempts();
                    Io::Recovery(
                        ownership,
                        self.model.read(ownership.shard, keys, usize::MAX),
                    )
                }
                Job::Discover(ownership) => {
                    let page = self.model.read(ownership.shard, TaskKey::all(), usize::MAX);
                    Io::Discovery(ownership, page)
                }
                Job::Read(read) => {
                    let keys = read.first().and_later();
                    let page = self.model.read(read.ownership.shard, keys, 2 * read.slots);
                    Io::Lane(read, page)
                }
                Job::Attempt(job) => self.take_attempt(job),
            };
            self.in_flight.push(io);
        }
        Polled::then_sleep(has_work, polled.wake_at)
    }

    fn take_attempt(&mut self, job: AttemptJob) -> Io {
        let AttemptJob {
            ownership, task, ..
        } = job;
        let stop = job.stop.handle();
        let Some(sequence) = job.begun_in else {
            return Io::Slot(ownership, task, stop);
        };

        self.coverage.add("attempt begun with its task", 1);
        assert!(
            stop.is_aborted() || self.exists(ownership, &task.summary.attempt_key()),
            "no attempt is overlooked"
        );
        Io::Begun {
            ownership,
            task,
            stop,
            sequence,
        }
    }

    fn begin_attempt(&mut self, ownership: Ownership, task: Arc<StoredTask>, stop: AbortHandle) {
        let summary = &task.summary;
        let was_begun = self.exists(ownership, &summary.attempt_key());
        let Some(beginning) =
            self.update(|engine, now| engine.begin_attempt(now, ownership, &task))
        else {
            return self.coverage.add("denied attempt", 1);
        };

        assert!(
            self.released.contains(&ownership.shard),
            "a held shard begins no attempt"
        );
        assert_eq!(
            beginning == Beginning::Inherited,
            was_begun,
            "no attempt is overlooked"
        );
        self.coverage.add("inherited attempt", u64::from(was_begun));
        self.check_attempt(ownership, &task);

        self.in_flight.push(Io::Attempt {
            ownership,
            task,
            stop,
        });
    }

    /// Lets an attempt run if the write `sequence` is stored.
    fn continue_attempt(
        &mut self,
        ownership: Ownership,
        task: Arc<StoredTask>,
        stop: AbortHandle,
        sequence: u64,
    ) {
        if stop.is_aborted() {
            return self.end_attempt(ownership, task, &stop);
        }
        if !self.model.has_write(ownership.shard, sequence) {
            return self.in_flight.push(Io::Begun {
                ownership,
                task,
                stop,
                sequence,
            });
        }

        self.check_attempt(ownership, &task);
        self.in_flight.push(Io::Attempt {
            ownership,
            task,
            stop,
        });
    }

    fn check_attempt(&self, ownership: Ownership, task: &StoredTask) {
        let position = task.summary.position;
        self.model.check_start(position, self.time);
        self.model.check_attempt(ownership, position.id);

        let mut of_kind = 0;
        for io in &self.in_flight {
            if let Io::Attempt {
                task: other, stop, ..
            } = io
                && other.summary.kind == task.summary.kind
            {
                let is_same = other.summary.position.id == position.id;
                assert!(!is_same || stop.is_aborted(), "a task runs once at a time");
                of_kind += 1;
            }
        }

        let needs_permit = *task.summary.kind == *KINDS[1];
        let limit = if needs_permit { 1 } else { MAX_RUNNING_TASKS };
        assert!(of_kind < limit, "the attempts of a kind are limited");
    }

    /// Plays a limiter that has one permit.
    fn poll_permits(&mut self) -> Polled {
        let demands = self.update(|engine, now| engine.demand(now.wall, 8));
        let demand = &demands[KINDS[1]];
        let is_free = demand.held.is_empty() && demand.room > 0;
        let Some(key) = demand.wanted.keys().next().filter(|_| is_free) else {
            return Polled::until_idle(false);
        };

        let permit = Permit {
            kind: KINDS[1].into(),
            key: Arc::clone(key),
        };
        self.update(|engine, now| engine.on_permits(now.wall, &[permit]));
        Polled::until_idle(true)
    }

    fn poll_rounds(&mut self, partition: usize) -> Polled {
        let is_running = |io: &&Io| matches!(io, Io::Round(other, _) if *other == partition);
        let request = PlanRequest {
            name: PROJECTION,
            partition,
            room: MAX_ROUNDS - self.in_flight.iter().filter(is_running).count(),
            last_shard: 0,
        };
        let plan = self.update(|engine, now| engine.poll_rounds(now.uptime, request));

        let has_work = !plan.rounds.is_empty();
        for part in plan.rounds.into_iter().flatten() {
            self.in_flight.push(Io::Round(partition, Box::new(part)));
        }
        Polled::then_sleep(has_work, plan.retry_at.map(wall_time))
    }
}

// Its I/O ends.
impl Run {
    pub(super) fn complete(&mut self, io: Io) {
        match io {
            Io::Write(partition, writes) => self.end_write(partition, writes),
            Io::Open(_, loaded) if self.happens("failed open", 0.1) => {
                self.update(|engine, _| engine.on_open_failed(loaded.shard.ownership(), "down"));
            }
            Io::Open(_, loaded) => {
                let opened = self.update(|engine, now| engine.open_shard(now, *loaded));
                opened.expect("only the loader removes a shard that is not open");
            }
            Io::Timers(_, ownership, span, _) if self.happens("failed read of timers", 0.1) => {
                self.update(|engine, _| engine.on_timers_failed(ownership, span));
            }
            Io::Timers(_, ownership, _, due) => {
                // It fails if the shard has been lost.
                _ = self.update(|engine, now| engine.on_timers_read(now, ownership, due));
            }
            Io::Delivery(batch, timer_owner) => self.end_delivery(batch, timer_owner),
            Io::Recovery(ownership, page) => {
                let keys = page
                    .records
                    .iter()
                    .filter_map(|(key, _)| Position::split_off(key));
                let begun = keys.map(|(_, position)| position).collect();
                self.update(|engine, _| engine.on_attempts_recovered(ownership, begun));
            }
            Io::Slot(ownership, task, stop) => self.begin_attempt(ownership, task, stop),
            Io::Begun {
                ownership,
                task,
                stop,
                sequence,
            } => {
                self.continue_attempt(ownership, task, stop, sequence);
            }
            Io::Discovery(ownership, page) => {
                for (key, _) in &page.records {
                    let task = TaskKey::decode(key).expect("the key is valid");
                    self.update(|engine, now| engine.on_task_found(now.wall, ownership, task));
                }
                self.update(|engine, _| engine.on_tasks_discovered(ownership));
            }
            Io::Lane(read, page) => self.end_lane_read(read, &page),
            Io::LaneRetry(read) => {
                let ownership = read.ownership;
                self.update(|engine, now| engine.on_task_found(now.wall, ownership, read.first()));
            }
            Io::Attempt {
                ownership,
                task,
                stop,
            } => self.end_attempt(ownership, task, &stop),
            Io::AttemptEnd(ownership, task) => {
                self.update(|engine, _| engine.on_attempt_stored(ownership, &task));
            }
            Io::Round(partition, part) => self.end_round(partition, *part),
        }
    }

    fn end_write(&mut self, partition: usize, mut writes: Vec<Arc<ShardWrite>>) {
        if !self.happens("lost request", 0.05) {
            let results: Vec<_> = writes.iter().map(|write| self.model.write(write)).collect();
            for rejection in results.iter().filter_map(|result| result.err()) {
                match rejection {
                    Rejection::Gap(_) => self.coverage.add("overtaking write", 1),
                    _ => self.coverage.add("fenced write", 1),
                }
            }

            if !self.happens("lost response", 0.05) {
                let lost =
                    self.update(|engine, now| engine.on_written(now, partition, &writes, &results));
                return assert!(lost.is_none(), "the store has lost no write");
            }
        }

        writes.retain(|write| !self.update(|engine, _| engine.defer_write(write)));
        for write in &writes {
            self.update(|engine, _| engine.on_write_failed(partition, write, "down".to_owned()));
        }

        writes.retain(|write| self.engine.must_repeat(write));
        if !writes.is_empty() {
            self.in_flight.push(Io::Write(partition, writes));
        }
    }

    fn end_delivery(&mut self, batch: DeliveryBatch, timer_owner: Option<Owner>) {
        let mut receipts = None;
        if !self.happens("unavailable recipient", 0.1) {
            let receipts = receipts.insert(Vec::new());
            for (turn, messages) in &batch.channels {
                receipts.push(self.handle(&turn.route, messages, timer_owner));
            }
        }

        self.update(|engine, now| engine.on_delivered(now, batch, receipts));
        self.sleeping.remove(&Wakeup::Sender);
    }

    /// Plays the recipient of the `messages` of one channel.
    fn handle(
        &mut self,
        route: &Route,
        messages: &[Pending],
        timer_owner: Option<Owner>,
    ) -> Receipt {
        let mut receipt = Receipt::default();
        for &Pending { position, .. } in messages {
            let claim = self.engine.ownership_of(route.shard);
            let claim = claim.filter(|claim| Some(claim.owner) == timer_owner);
            let key = ShardKey::Queue(position).encode();
            let set_timer = claim.filter(|claim| position.is_timer() && self.exists(*claim, &key));

            // An entity ignores a timer that has fired or was cancelled.
            let runs_handler = !position.is_timer() || set_timer.is_some();
            if runs_handler && self.happens("failed handler", 0.4) {
                receipt.refusal = Some(Refusal::failed("poison"));
                break;
            }

            if let Some(ownership) = set_timer {
                self.remove_timer(
                    ownership,
                    Arc::clone(&route.sender),
                    route.to.clone(),
                    position,
                );
            } else if runs_handler {
                self.model.finish(position.id);
            }
            receipt.handled += 1;
        }
        receipt
    }

    fn end_lane_read(&mut self, read: LaneRead, page: &Page) {
        if self.happens("failed read of tasks", 0.1) {
            self.update(|engine, now| engine.on_lane_failed(now.wall, &read));
            return self.in_flight.push(Io::LaneRetry(read));
        }

        let tasks = page.records.iter().map(|(_, value)| decode(value));
        let tasks: VecDeque<StoredTask> = tasks.collect::<Result<_, _>>().expect("valid tasks");
        let last = tasks.back().filter(|_| page.has_more);
        let rest = last.map(|task| task.summary.position.successor());
        self.update(|engine, now| engine.on_lane_read(now.wall, &read, tasks, rest));
    }

    fn end_attempt(&mut self, ownership: Ownership, task: Arc<StoredTask>, stop: &AbortHandle) {
        let summary = &task.summary;
        self.update(|engine, _| engine.on_attempt_ended(summary, AttemptResult::Succeeded));

        let is_pending = self.exists(ownership, &summary.queue_key().encode());
        assert_eq!(
            stop.is_aborted(),
            !is_pending,
            "an attempt is stopped exactly if its task is cancelled or its shard is lost"
        );

        if is_pending {
            let mut commit = self.model.begin_commit();
            if self.happens("failed attempt", 0.3) {
                let setback = Setback::Failed(StepError::Unknown("down".to_owned()));
                let kind = TaskKind::new("any");
                let sequel = setback.sequel(&kind, &task, Progress::NotStarted, self.time, 0);
                let Sequel::Retry(next) = sequel else {
                    unreachable!("the attempts are unlimited");
                };
                commit.delete_task(summary);
                commit.put_task(next);
            } else {
                let context = self.engine.context(self.now(), ownership);
                context.end_task(&mut commit, &task, &Ok(Bytes::new()));
                self.model.end_task(ownership, summary.position.id);
            }
            self.commit(ownership, commit);
        }
        self.in_flight.push(Io::AttemptEnd(ownership, task));
    }

    fn end_round(&mut self, partition: usize, mut part: Part) {
        part.is_verified = true;
        part.error = self.project(&mut part).err();

        self.update(|engine, now| engine.on_part_ended(now, PROJECTION, &part));
        self.sleeping.remove(&Wakeup::Projectors(partition));
    }

    /// Handles the items of `part`, which sometimes causes a message.
    fn project(&mut self, part: &mut Part) -> Result<(), Refusal> {
        if self.happens("failed round", 0.2) {
            return Err(Refusal::failed("poison"));
        }

        let ownership = part.ownership;
        let offsets = part.offset..part.feed.end.min(part.offset + part.limit as u64);
        if !offsets.is_empty() && self.rng.random_bool(0.5) {
            let sender = self.engine.projection_sender(ownership.shard, PROJECTION);
            let mut commit = self.model.begin_commit();
            self.enqueue(
                &mut commit,
                ownership,
                sender.expect("it has senders"),
                None,
            );

            let cursor = StoredCursor {
                offset: offsets.end,
                ..StoredCursor::default()
            };
            self.update(|engine, now| {
                engine.commit_projected(now, PROJECTION, part, commit, cursor)
            })?;
        }

        part.handled = (offsets.end - offsets.start) as usize;
        self.model.project(ownership.shard, offsets);
        Ok(())
    }
}
