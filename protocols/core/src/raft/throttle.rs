//! Flow control: the leader slows proposals down while a follower is catching up.
//!
//! # Design
//!
//! A follower receives entries no faster than the others, so it would never catch up while clients
//! saturate the log. The leader therefore appends one window of proposals at a time, and after its
//! commit pauses for as long as that took. The quorum is then idle for half of the time, whatever
//! the number of clients, and the follower is not.
//!
//! Unlike a quota that the follower must return, as in CockroachDB, this does not depend on the
//! follower's speed. One that is slow or stuck cannot stop the log.

use std::collections::VecDeque;
use std::time::Duration;

use super::machine::{Raft, Timer};
use super::membership_config::MemberKind;
use super::role::Role;

/// The memory that a waiting proposal needs besides its command.
const PROPOSAL_OVERHEAD: usize = 64;

/// The proposals that a leader holds back.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Throttle<C> {
    is_active: bool,
    /// The request ID, the size and the command of each proposal.
    waiting: VecDeque<(u64, u32, C)>,
    pub(super) waiting_size: usize,
    /// The last index of the window that is not committed yet, and when it was appended.
    window: Option<(u64, Duration)>,
}

impl<C> Throttle<C> {
    pub(super) const fn new() -> Self {
        Self {
            is_active: false,
            waiting: VecDeque::new(),
            waiting_size: 0,
            window: None,
        }
    }
}

impl<C> Raft<C> {
    /// Returns whether this is a leader that slows proposals down for a follower. See
    /// [`max_follower_lag`](super::RaftConfig::max_follower_lag).
    #[must_use]
    pub const fn is_throttling(&self) -> bool {
        self.throttle.is_active
    }

    /// Starts to throttle once a follower lags by the limit, and stops once none lags at all.
    pub(super) fn update_throttle(&mut self) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let Some(limit) = self.config.max_follower_lag else {
            return;
        };

        let limit = if self.throttle.is_active { 0 } else { limit };
        let log = &self.log;
        let committed = self.commit_index;
        let mut peers = leader
            .peers
            .iter()
            .filter(|(_, progress)| progress.is_responsive());
        self.throttle.is_active = peers.any(|(peer, progress)| {
            // A promotion needs the uncommitted entries too, so there must be few of them.
            log.configuration().kind_of(peer) == Some(MemberKind::Staging)
                || !log.is_range_within(progress.next_index - 1, committed, limit)
        });
    }

    /// Appends a proposal, or queues it for the next window.
    pub(super) fn admit(&mut self, now: Duration, id: u64, size: u32, command: C) {
        let throttle = &mut self.throttle;
        if !throttle.is_active {
            self.append_proposal(id, size, command);
            return;
        }

        throttle.waiting.push_back((id, size, command));
        throttle.waiting_size += size as usize + PROPOSAL_OVERHEAD;
        self.advance_throttle(now);
    }

    /// Appends the next window if it is due. Without a reason to throttle, appends or refuses all
    /// waiting proposals.
    pub(super) fn advance_throttle(&mut self, now: Duration) {
        let throttle = &mut self.throttle;
        let can_throttle = matches!(&self.role, Role::Leader(leader) if leader.transfer.is_none());
        if !can_throttle {
            throttle.is_active = false;
        }

        let mut room = usize::MAX;
        if throttle.is_active {
            if let Some((last_index, appended_at)) = throttle.window
                && last_index <= self.commit_index
            {
                throttle.window = None;

                // The pause is limited, because the commit may have waited for a quorum to return.
                let pause = now
                    .saturating_sub(appended_at)
                    .min(self.config.election_timeout_min);
                self.timers.set(Timer::Throttle, now.saturating_add(pause));
            }

            if throttle.window.is_some() || self.timers.get(&Timer::Throttle).is_some() {
                return;
            }

            room = self.config.max_inflight_bytes();
        }

        throttle.window = None;
        while room > 0
            && let Some((id, size, command)) = self.throttle.waiting.pop_front()
        {
            let waiting_size = size as usize + PROPOSAL_OVERHEAD;
            self.throttle.waiting_size -= waiting_size;
            room = room.saturating_sub(waiting_size);

            if self.accepts_proposal(id) {
                self.append_proposal(id, size, command);
                let window = (self.log.last_entry_id().index, now);
                self.throttle.window = self.throttle.is_active.then_some(window);
            }
        }
    }
}
