//! Lifeguard's dynamic suspicion timeout.

use std::time::Duration;

use greenroom_machine::NodeName;

use super::config::GossipConfig;
use super::machine::{Gossip, Timer};
use super::message::Body;

/// How often a suspect is asked, one probe timeout apart, before its time is up.
const LAST_CALLS: u32 = 4;

/// A suspicion of a member, with the nodes whose own probes of it failed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Suspicion {
    started_at: Duration,
    accusers: Vec<NodeName>,
    /// Whether another node has already declared the member down.
    is_declared_down: bool,
}

impl Suspicion {
    pub(super) const fn new(started_at: Duration) -> Self {
        Self {
            started_at,
            accusers: Vec::new(),
            is_declared_down: false,
        }
    }

    /// Records `accusers`, the nodes whose own probes of the suspected member failed. Returns
    /// `false` if none is new or the suspicion already has enough confirmations.
    pub(super) fn confirm(&mut self, accusers: &[NodeName], config: &GossipConfig) -> bool {
        let previous_len = self.accusers.len();
        for accuser in accusers {
            if self.needs(accuser, config) {
                self.accusers.push(accuser.clone());
            }
        }

        self.accusers.len() > previous_len
    }

    /// Returns whether a failed probe by `accuser` would count as a confirmation.
    pub(super) fn needs(&self, accuser: &NodeName, config: &GossipConfig) -> bool {
        self.accusers.len() <= config.indirect_checks && !self.accusers.contains(accuser)
    }

    /// Records that another node declared the member down. Returns `false` if already recorded.
    pub(super) const fn mark_declared_down(&mut self) -> bool {
        !std::mem::replace(&mut self.is_declared_down, true)
    }

    pub(super) fn accusers(&self) -> &[NodeName] {
        &self.accusers
    }

    /// Returns the time until which the member can refute, in a cluster of `member_count` members.
    /// The timeout shrinks with each of the `expected` confirmations (Lifeguard paper, section
    /// IV.B).
    fn deadline(&self, member_count: usize, expected: usize, config: &GossipConfig) -> Duration {
        let min_timeout = config.min_suspicion_timeout(member_count).as_secs_f64();
        let max_timeout = config.max_suspicion_timeout(member_count).as_secs_f64();
        let confirmations = self.accusers.len().saturating_sub(1) as f64;

        let fraction = if self.is_declared_down || expected == 0 {
            1.0
        } else {
            ((confirmations + 1.0).ln() / (expected as f64 + 1.0).ln()).min(1.0)
        };

        let timeout =
            Duration::try_from_secs_f64(max_timeout - (max_timeout - min_timeout) * fraction);
        self.started_at
            .saturating_add(timeout.unwrap_or(Duration::MAX))
    }
}

impl<A: Clone + Eq> Gossip<A> {
    /// Returns the number of confirmations that reduce a suspicion timeout to its minimum. Neither
    /// the first accuser nor any suspect can give one, so a small side of a partition needs fewer.
    fn possible_confirmations(&self) -> usize {
        let witnesses = self.table.alive_count().saturating_sub(1);
        self.config.indirect_checks.min(witnesses)
    }

    /// Sets the timer of the member at `index`, if it is suspected.
    pub(super) fn schedule_suspicion(&mut self, index: u32) {
        if let Some(suspicion) = &self.table.get(index).suspicion {
            let expected = self.possible_confirmations();
            let deadline = suspicion.deadline(self.table.active_count(), expected, &self.config);
            self.timers.set(Timer::Suspicion(index), deadline);

            let last_calls_at = deadline.saturating_sub(self.config.probe_timeout * LAST_CALLS);
            self.timers.set(Timer::LastCall(index), last_calls_at);
        }
    }

    pub(super) fn cancel_suspicion_timers(&mut self, index: u32) {
        self.timers.cancel(&Timer::Suspicion(index));
        self.timers.cancel(&Timer::LastCall(index));
    }

    /// Asks the suspect at `index` itself, in case this node has missed its refutation. Most nodes
    /// never probe it otherwise.
    pub(super) fn make_last_call(&mut self, now: Duration, index: u32) {
        let suspect = self.table.get(index);
        let (to, suspicion) = (suspect.member.address.clone(), suspect.to_update());
        self.send_with_updates(to, Body::Gossip, vec![suspicion]);
        self.timers
            .set(Timer::LastCall(index), now + self.config.probe_timeout);
    }

    /// Sets the timers of all suspicions again, if the number of possible confirmations has
    /// changed.
    pub(super) fn reschedule_suspicions(&mut self) {
        let expected = self.possible_confirmations();
        if std::mem::replace(&mut self.expected_confirmations, expected) != expected {
            for index in 0..self.table.slot_count() {
                self.schedule_suspicion(index);
            }
        }
    }
}
