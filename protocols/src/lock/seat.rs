//! [`Seat`]: where a singleton runs, and the rules by which the nodes change that.
//!
//! # Design
//!
//! The log's leader takes a vacant seat at once and holds it for its term, which costs no renewals
//! and fails over as quickly as the log. If the leader lacks the singleton or cannot start it,
//! another node takes the seat after a delay, with a lease of its own.
//!
//! A holder that is not well says so in the seat, and leaves only once a healthier candidate has
//! answered there. A problem that all candidates have therefore moves nothing.

use std::time::Duration;

use greenroom_protocols_core::Health;
use serde::{Deserialize, Serialize};

/// For how long the seat of a node that is not the leader outlasts its last change.
pub(super) const TTL: Duration = Duration::from_secs(5);

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a healthy node leaves a vacant seat to the leader. It exceeds the second by which the
/// replica of an external log can lag.
const LEADER_PRIORITY: Duration = Duration::from_secs(2);

/// How long a node that is not well leaves a vacant seat to all others.
pub(super) const HEALTHY_PRIORITY: Duration = Duration::from_secs(6);

/// The record of one singleton in the lock table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    /// The number of changes.
    pub(super) version: u64,
    /// The fencing token of the latest holder.
    pub(super) token: u64,
    pub(super) holder: Option<SeatHolder>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SeatHolder {
    pub(super) node: String,
    /// A random number that tells this run of the node from others.
    pub(super) process: u64,
    pub(super) tenure: Tenure,
    health: Health,
    /// Whether a candidate that the holder yields to has asked for the seat.
    is_wanted: bool,
}

/// How long a seat is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Tenure {
    /// While the holder leads the log in this term.
    Term(u64),
    /// Until the seat has not changed for this long.
    Lease(Duration),
}

/// What a candidate knows when it looks at the seat.
pub(super) struct Standpoint<'a> {
    pub(super) node: &'a str,
    pub(super) process: u64,
    /// The token with which it has the singleton.
    pub(super) token: Option<u64>,
    /// The term of the log's latest known leader.
    pub(super) term: u64,
    pub(super) is_leader: bool,
    /// Its health as far as it concerns only this singleton.
    pub(super) own_health: Health,
    /// The worse of that and its node's.
    pub(super) health: Health,
    /// For how long it has seen this version of the seat.
    pub(super) unchanged_for: Duration,
    /// For how long it has seen the seat vacant.
    pub(super) vacant_for: Duration,
}

impl Seat {
    /// Returns the holder, unless it certainly runs the singleton no more.
    pub(super) fn live_holder(&self, view: &Standpoint<'_>) -> Option<&SeatHolder> {
        self.holder.as_ref().filter(|holder| match holder.tenure {
            _ if holder.process == view.process => view.token == Some(self.token),
            Tenure::Term(term) => term >= view.term,
            Tenure::Lease(ttl) => view.unchanged_for < ttl,
        })
    }

    /// Returns the next version that the candidate should write, if any.
    pub(super) fn next(&self, view: &Standpoint<'_>) -> Option<Self> {
        let Some(holder) = self.live_holder(view) else {
            return self.claim(view);
        };

        if holder.process != view.process {
            let wanted = SeatHolder {
                is_wanted: true,
                ..holder.clone()
            };
            let should_ask = !holder.is_wanted && holder.health.yields_to(view.health);
            return should_ask.then(|| self.with_holder(Some(wanted)));
        }

        // The seat of a leader whose node is not well moves with the leadership.
        let (health, is_due) = match holder.tenure {
            Tenure::Term(_) => (view.own_health, false),
            Tenure::Lease(_) => (view.health, view.unchanged_for >= RENEWAL_INTERVAL),
        };
        if holder.is_wanted && health < Health::Suspect {
            return Some(self.with_holder(None));
        }

        let renewed = SeatHolder {
            health,
            is_wanted: false,
            ..holder.clone()
        };
        (is_due || renewed != *holder).then(|| self.with_holder(Some(renewed)))
    }

    fn claim(&self, view: &Standpoint<'_>) -> Option<Self> {
        let delay = if view.is_leader && view.own_health == Health::Healthy {
            Duration::ZERO
        } else if view.health >= Health::Suspect {
            LEADER_PRIORITY
        } else {
            HEALTHY_PRIORITY
        };
        if view.vacant_for < delay {
            return None;
        }

        // Before there were seats, and after a restore, a singleton's earlier tokens are terms.
        let (tenure, floor, health) = if view.is_leader {
            (Tenure::Term(view.term), view.term, view.own_health)
        } else {
            (Tenure::Lease(TTL), view.term + 1, view.health)
        };

        let holder = SeatHolder {
            node: view.node.to_owned(),
            process: view.process,
            tenure,
            health,
            is_wanted: false,
        };
        Some(Self {
            token: floor.max(self.token + 1),
            ..self.with_holder(Some(holder))
        })
    }

    pub(super) const fn with_holder(&self, holder: Option<SeatHolder>) -> Self {
        Self {
            version: self.version + 1,
            token: self.token,
            holder,
        }
    }
}
