//! [`SharedQueue`]: the one queue from which all workers of a pool take their jobs.
//!
//! # Design
//!
//! The jobs are in a [`Mailbox`] without a consumer, so every mailbox setting applies to them. A
//! worker takes one job at a time, and only when it can start it, so none waits behind another.
//!
//! Each job wakes one idle worker. It would take fewer wakeups if each worker woke the next, but
//! tokio runs a task on the thread that woke it last, where a handler that computes would hold it
//! up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use super::admission::{Gate, Wakers};
use super::config::MailboxPolicy;
use super::envelope::Envelope;
use super::pool_role::{Backlog, PoolRole, StashState};
use super::queue::Queue;
use super::state::{Mailbox, State};
use super::waiters::Waiters;
use crate::sync::{Mutex, SpinLock};

/// The jobs of a pool, and the workers that take them.
pub(crate) struct SharedQueue<M> {
    jobs: Mailbox<M>,
    /// The limits that the user has set for one worker.
    capacity_per_worker: u32,
    max_bytes_per_worker: usize,
    /// Locked before `jobs`, if both are.
    roster: Mutex<Roster>,
    idle: SpinLock<Waiters>,
    /// Whether `idle` has a worker to wake, which spares the senders of a busy pool its lock. A
    /// worker sets it before it last locks `jobs`, and a sender reads it after, so one of the two
    /// sees the other.
    has_idle: AtomicBool,
}

/// The ID of a worker in its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemberId(u64);

#[derive(Default)]
struct Roster {
    last_id: u64,
    members: BTreeSet<MemberId>,
    /// The members that have not been asked to stop.
    staying: BTreeSet<MemberId>,
    /// The members that have stashed messages.
    stashing: BTreeMap<MemberId, (StashState, Waker)>,
    /// Whether the pool itself is stopping.
    is_ending: bool,
}

impl Roster {
    /// Returns whether `member` may take jobs.
    fn is_eligible(&self, member: MemberId) -> bool {
        if self.stashing.contains_key(&member) {
            self.next_stasher() == Some(member)
        } else {
            self.is_needed(member)
        }
    }

    fn is_needed(&self, member: MemberId) -> bool {
        self.staying.contains(&member) || self.must_finish(member)
    }

    /// Returns the member that takes the next job although it has a stash.
    ///
    /// Such a worker is not free. But if all are like that, the message that they wait for may be
    /// among the jobs. They then fill their stashes evenly, or one would take the whole queue.
    fn next_stasher(&self) -> Option<MemberId> {
        if !self.are_all_stashing() {
            return None;
        }

        let waiting = self
            .stashing
            .iter()
            .filter_map(|(member, (stash, _))| match stash {
                StashState::AwaitsMessage(len) if self.is_needed(*member) => Some((len, *member)),
                _ => None,
            });
        waiting.min().map(|(_, member)| member)
    }

    /// Returns the waker of the [`next_stasher`](Self::next_stasher), whose turn nothing announces.
    fn stasher_to_wake(&self) -> Option<Waker> {
        let (_, waker) = &self.stashing[&self.next_stasher()?];
        Some(waker.clone())
    }

    /// Returns whether `member` cannot leave the jobs to workers that stay.
    fn must_finish(&self, member: MemberId) -> bool {
        (self.is_ending || self.staying.is_empty()) && self.members.contains(&member)
    }

    fn are_all_stashing(&self) -> bool {
        self.stashing.len() == self.members.len()
    }
}

/// A job that has left the queue.
pub(super) enum Taken<M> {
    Job(Envelope<M>),
    Shed(Envelope<M>),
}

impl<M> SharedQueue<M> {
    /// Creates a queue that has the limits of `policy` once for each worker.
    pub(crate) fn new(mut policy: MailboxPolicy<M>) -> Self {
        let classifier = policy.classifier.as_ref();
        let max_bytes_per_worker = classifier.map_or(usize::MAX, |classifier| classifier.max_bytes);

        policy.pool_role = Some(PoolRole::Queue);
        let jobs = Mailbox::new(policy);
        let capacity_per_worker = jobs.lock().admission.capacity;

        Self {
            jobs,
            capacity_per_worker,
            max_bytes_per_worker,
            roster: Mutex::new(Roster::default()),
            idle: SpinLock::new(Waiters::default()),
            has_idle: AtomicBool::new(false),
        }
    }

    /// Returns the side of the senders. They must call [`wake_worker`](Self::wake_worker) for each
    /// job that they queue.
    pub(crate) fn jobs(&self) -> &Mailbox<M> {
        &self.jobs
    }

    /// Wakes the worker that has been idle for the longest, if any is.
    #[inline]
    pub(crate) fn wake_worker(&self) {
        if self.has_idle.load(Ordering::Relaxed)
            && let Some(worker) = self.update_idle(Waiters::grant)
        {
            worker.wake();
        }
    }

    pub(super) fn update_idle<T>(&self, update: impl FnOnce(&mut Waiters) -> T) -> T {
        let mut idle = self.idle.lock();
        let result = update(&mut idle);
        self.has_idle.store(idle.has_waiting(), Ordering::Relaxed);
        result
    }

    /// Takes the next job, unless all that were queued at `before` have been taken.
    #[inline(always)]
    pub(super) fn take(&self, before: Option<&[u64]>) -> Option<Taken<M>> {
        let mut state = self.jobs.lock();
        if before.is_some_and(|positions| state.queue.has_removed(positions)) {
            return None;
        }

        let taken = match &mut state.queue {
            Queue::Lanes(lanes) if lanes.index.is_shedding_enabled() => {
                lanes.pop_or_shed()?.map_or_else(Taken::Shed, Taken::Job)
            }
            queue => Taken::Job(queue.pop()?),
        };

        let senders = state.grant();
        drop(state);
        senders.wake();
        Some(taken)
    }

    /// Returns the position of the end of the queue, for [`take`](Self::take).
    pub(super) fn end_positions(&self) -> Vec<u64> {
        self.jobs.lock().queue.total_enqueued()
    }

    /// Returns whether no job is queued, and then frees the buffer that a burst has left.
    pub(super) fn settle_if_empty(&self) -> bool {
        let mut state = self.jobs.lock();
        let is_empty = state.is_empty();
        if is_empty {
            state.free_buffer();
        }
        is_empty
    }

    /// Adds a worker. This reopens the queue of a pool that had lost all its workers.
    pub(super) fn join(&self) -> MemberId {
        self.update_roster(|roster| {
            roster.last_id += 1;
            let member = MemberId(roster.last_id);
            roster.members.insert(member);
            roster.staying.insert(member);
            member
        })
    }

    pub(super) fn retire(&self, member: MemberId) {
        self.update_roster(|roster| roster.staying.remove(&member));
    }

    fn update_roster<T>(&self, update: impl FnOnce(&mut Roster) -> T) -> T {
        let mut roster = self.roster.lock();
        let result = update(&mut roster);

        let senders = self.adjust(&roster, &mut self.jobs.lock());
        let stasher = roster.stasher_to_wake();
        drop(roster);

        senders.wake();
        stasher.into_iter().for_each(Waker::wake);
        result
    }

    /// Removes `member` if its `departure` is due, and returns whether it has left.
    pub(super) fn leave(&self, member: MemberId, departure: Departure) -> bool {
        let mut roster = self.roster.lock();
        if !roster.members.contains(&member) {
            return true;
        }

        // One lock covers the check and the closing, so that no job arrives in between.
        let mut state = self.jobs.lock();
        let owes_jobs = !state.is_empty() && roster.is_eligible(member);
        if departure == Departure::AfterJobs && owes_jobs {
            return false;
        }

        roster.members.remove(&member);
        roster.staying.remove(&member);
        let own_stash = roster.stashing.remove(&member);
        let senders = self.adjust(&roster, &mut state);
        drop(state);

        let heir = roster.stasher_to_wake();
        drop((roster, own_stash));

        senders.wake();
        heir.into_iter().for_each(Waker::wake);
        true
    }

    /// Sets the limits and the gate for the workers in `roster`. Returns the senders to wake.
    fn adjust(&self, roster: &Roster, state: &mut State<M>) -> Wakers {
        let workers = roster.members.len().max(1);
        let factor = u32::try_from(workers).unwrap_or(u32::MAX);
        state.admission.capacity = self.capacity_per_worker.saturating_mul(factor);
        if let Queue::Lanes(lanes) = &mut state.queue {
            let max_bytes = self.max_bytes_per_worker.saturating_mul(workers);
            lanes.index.set_max_bytes(max_bytes);
        }

        if roster.members.is_empty() {
            return state.admission.close();
        }

        if roster.is_ending || roster.staying.is_empty() {
            return state.admission.start_draining();
        }

        state.admission.gate = Gate::Open;
        state.grant()
    }

    /// Records the `stash` of `member`, and returns whether it may take jobs.
    pub(super) fn report_stash(&self, member: MemberId, stash: StashState, waker: &Waker) -> bool {
        let mut roster = self.roster.lock();
        let replaced = if stash != StashState::Empty && roster.members.contains(&member) {
            roster.stashing.insert(member, (stash, waker.clone()))
        } else {
            roster.stashing.remove(&member)
        };

        // Only a change can pass the turn on, so two members never keep waking each other.
        let is_eligible = roster.is_eligible(member);
        let has_changed = replaced
            .as_ref()
            .is_none_or(|(earlier, _)| *earlier != stash);
        let next = (has_changed && !is_eligible).then(|| roster.stasher_to_wake());
        drop((roster, replaced));

        next.into_iter().flatten().for_each(Waker::wake);
        is_eligible
    }

    /// Returns the number of jobs that `member` must finish, or else record as dead letters.
    pub(super) fn owed_by(&self, member: MemberId) -> usize {
        let roster = self.roster.lock();
        if roster.must_finish(member) || roster.members.is_empty() {
            self.jobs.lock().queue.len()
        } else {
            0
        }
    }

    /// Removes the next job if no worker is left.
    pub(super) fn drain_one(&self) -> Option<Envelope<M>> {
        let mut state = self.jobs.lock();
        if state.admission.gate == Gate::Closed {
            state.queue.pop()
        } else {
            None
        }
    }
}

/// When a worker leaves its pool.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    /// Only if no job is left that it would have to take.
    AfterJobs,
    Now,
}

impl<M: Send> Backlog for SharedQueue<M> {
    fn len_and_capacity(&self) -> (usize, usize) {
        self.jobs.len_and_capacity()
    }

    fn shed_count(&self) -> u64 {
        self.jobs.shed_count()
    }

    fn end(&self) {
        self.update_roster(|roster| roster.is_ending = true);
    }
}
