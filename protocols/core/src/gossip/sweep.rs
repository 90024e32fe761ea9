//! [`Sweep`]: finds the members on the other side of a partition.
//!
//! # Design
//!
//! With one probe per interval, a node would need minutes to miss half of a large cluster. So when
//! a probe fails and there are signs of more failures, the node probes a sample of all members at
//! once. Each silent one adds four to the next batch, which ends a false alarm at once, and covers
//! a partition in a logarithmic number of intervals.
//!
//! Silence counts against a member only if another one of the same batch has answered. A node that
//! nobody answers may itself be slow, so it first waits for as long as the others wait for it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::machine::{Gossip, Timer};
use super::member::MemberId;
use super::probe::Piggyback;
use super::random::insert_randomly;

/// The size of the first batch. It covers a small cluster, and shows the loss of a third of a large
/// one four times out of five.
const FIRST_BATCH: usize = 12;

/// The number of members that the next batch has for each silent one.
const GROWTH: usize = 4;

/// The extra probes that follow a failed one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Sweep {
    started_at: Duration,
    /// The local health multiplier from before the failure. A partition raises it, too.
    multiplier: u32,
    remaining: VecDeque<MemberId>,
    batch_size: usize,
    batch_started_at: Duration,
    /// The members of the batch that have not answered, by the sequence number of their ping.
    silent: BTreeMap<u32, MemberId>,
}

impl Sweep {
    fn has_answer(&self) -> bool {
        self.silent.len() < self.batch_size
    }
}

impl<A: Clone + Eq> Gossip<A> {
    pub(super) fn start_sweep(&mut self, now: Duration, multiplier: u32) {
        if self.sweep.is_some() {
            return;
        }

        let mut members = Vec::new();
        for index in self.table.active_peers() {
            let id = self.table.get(index).member.id.clone();
            insert_randomly(&mut members, id, &mut self.rng);
        }

        let sweep = Sweep {
            started_at: now,
            multiplier,
            remaining: members.into(),
            batch_size: 0,
            batch_started_at: now,
            silent: BTreeMap::new(),
        };
        self.start_batch(now, sweep, FIRST_BATCH);
    }

    pub(super) fn end_sweep(&mut self) {
        self.sweep = None;
        for timer in [Timer::SweepRetry, Timer::SweepBatch, Timer::Isolation] {
            self.timers.cancel(&timer);
        }
    }

    /// Returns whether a failed probe of the member at `index` would tell anything new.
    fn is_worth_probing(&self, index: u32) -> bool {
        let suspicion = self.table.get(index).suspicion.as_ref();
        let name = &self.local_member().id.name;
        suspicion.is_none_or(|suspicion| suspicion.needs(name, &self.config))
    }

    /// Probes the next `size` members of `sweep`, or ends it if none remains.
    fn start_batch(&mut self, now: Duration, mut sweep: Sweep, size: usize) {
        let mut batch = Vec::new();
        while batch.len() < size
            && let Some(id) = sweep.remaining.pop_front()
        {
            let index = self.table.find_active(&id);
            batch.extend(index.filter(|index| self.is_worth_probing(*index)));
        }

        if batch.is_empty() {
            return;
        }

        // On a small side, the member that has answered last may be the only one that can.
        let witness = self.prober.last_ack.as_ref();
        let witness = witness.and_then(|(_, id)| self.table.find_active(id));
        batch.extend(witness.filter(|index| !batch.contains(index)));

        sweep.batch_size = batch.len();
        sweep.batch_started_at = now;
        for index in batch {
            let seq = self.prober.next_seq();
            let id = self.table.get(index).member.id.clone();
            sweep.silent.insert(seq, id);
            self.ping(index, seq, Piggyback::Nothing);
        }

        let timeout = self.config.probe_timeout * sweep.multiplier;
        let interval = self.config.probe_interval * sweep.multiplier;
        self.timers.set(Timer::SweepRetry, now + timeout);
        self.timers.set(Timer::SweepBatch, now + interval);
        self.sweep = Some(sweep);
    }

    pub(super) fn handle_sweep_ack(&mut self, now: Duration, seq: u32) {
        if let Some(sweep) = &mut self.sweep
            && let Some(id) = sweep.silent.remove(&seq)
        {
            self.prober.last_ack = Some((now, id));
        }
    }

    pub(super) fn retry_sweep(&mut self) {
        let Some(sweep) = &self.sweep else { return };
        let helper_count = if sweep.has_answer() {
            self.config.indirect_checks
        } else {
            0
        };

        for (seq, id) in sweep.silent.clone() {
            if let Some(index) = self.table.find_active(&id) {
                self.retry_ping(index, seq, helper_count);
            }
        }
    }

    pub(super) fn finish_batch(&mut self, now: Duration) {
        let Some(mut sweep) = self.sweep.take() else {
            return;
        };

        let has_answer = sweep.has_answer();
        if !has_answer && sweep.remaining.is_empty() {
            let patience = self.config.min_suspicion_timeout(self.table.active_count());
            let deadline = sweep.started_at.saturating_add(patience);
            self.timers.set(Timer::Isolation, deadline);
            self.sweep = Some(sweep);
            return;
        }

        let silent = std::mem::take(&mut sweep.silent);
        let next_size = silent.len() * GROWTH;
        if has_answer {
            self.accuse_all(now, silent);
        } else {
            let unproven: Vec<_> = silent
                .into_values()
                .filter(|id| !sweep.remaining.contains(id))
                .collect();
            sweep.remaining.extend(unproven);
        }

        if next_size >= sweep.batch_size {
            self.start_batch(now, sweep, next_size);
        }
    }

    /// Suspects all members of a sweep that nobody has answered, unless one was heard since.
    pub(super) fn confirm_isolation(&mut self, now: Duration) {
        if let Some(sweep) = self.sweep.take()
            && self.last_heard_at < sweep.batch_started_at
        {
            self.accuse_all(now, sweep.silent);
        }
    }

    fn accuse_all(&mut self, now: Duration, silent: BTreeMap<u32, MemberId>) {
        for id in silent.into_values() {
            if let Some(index) = self.table.find_active(&id) {
                self.accuse(now, index);
            }
        }
    }
}
