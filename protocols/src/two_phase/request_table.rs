//! [`RequestTable`]: the outcomes of the transactions that have their caller's ID.
//!
//! # Design
//!
//! An attempt *opens* the ID before it locks anything. The entry that records its decision to
//! commit also settles the ID, and is refused if that is no longer open. So any number of
//! coordinators can try at once, and the log lets one of them commit.
//!
//! An attempt that fails for a passing reason *withdraws* the opening, which leaves the ID unused.
//! Each opening has a new number, so that no delayed entry can commit what has been aborted since.
//!
//! The table has no clock. The log's leader adds a tick each minute while there is anything to
//! expire, so an outage only prolongs the retention.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::discovery::EndpointName;

/// The least time between two ticks.
pub(super) const TICK: Duration = Duration::from_secs(60);

/// The most IDs in the table, which every node holds in memory at about 100 bytes each.
pub(super) const MAX_REQUESTS: usize = 1_000_000;

/// The number of ticks after which a lookup takes an open ID for abandoned by its caller.
const ABANDONED_AFTER_TICKS: u64 = 2;

/// A hash of the ID that a caller has given to a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestKey(pub(super) u64, pub(super) u64);

/// One opening of an ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    pub(super) key: RequestKey,
    pub(super) number: u64,
}

/// The participant that has declined a transaction, and its reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub(super) participant: String,
    pub(super) reason: String,
}

/// What an attempt learns about its ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RequestState {
    Unused,
    /// An attempt can commit in the opening with this number.
    Open(u64),
    /// The transaction with this hash of its coordinator's own ID has committed.
    Committed(u64),
    /// It was declined, or a lookup has found it abandoned.
    Aborted(Option<Box<Refusal>>),
    /// It was open in the backup from which the log was restored.
    InDoubt,
    /// The ID belongs to other operations.
    Conflict,
    /// The table has no room for it.
    Full,
}

/// What has become of the transaction with a request ID. See
/// [`Coordinator::status`](super::Coordinator::status).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionStatus {
    /// It has committed.
    Committed,
    /// It has had no effect, and no repeat with this ID can commit.
    Aborted,
    /// It has begun, and can still commit.
    Undecided,
    /// None with this ID is known. One may still be on its way, may have failed for a passing
    /// reason, or may be older than the retention.
    NotFound,
    /// It may have committed in the time that a restore has lost.
    InDoubt,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RequestTable {
    entries: BTreeMap<RequestKey, Entry>,
    last_opening: u64,
    tick: u64,
    /// The tick of the latest restore, until the IDs that it may have lost would have expired.
    restored_at: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    /// A hash of the operations.
    content: u64,
    state: RequestState,
    /// The tick of the last attempt or of the outcome.
    changed_at: u64,
    /// The coordinator of the last attempt and its epoch, while the ID is open.
    attempt: Option<Box<(EndpointName, u64)>>,
    /// Whether a restore may have lost an earlier use of the ID.
    follows_restore: bool,
}

impl RequestTable {
    pub(super) const fn is_unused(&self) -> bool {
        self.last_opening == 0 && self.tick == 0 && self.restored_at.is_none()
    }

    pub(super) fn needs_ticks(&self) -> bool {
        !self.entries.is_empty() || self.restored_at.is_some()
    }

    /// Opens `key` for an `attempt` with the operations `content`, unless it has an outcome.
    pub(super) fn open(
        &mut self,
        key: RequestKey,
        content: u64,
        attempt: (EndpointName, u64),
    ) -> RequestState {
        if self.entries.len() >= MAX_REQUESTS && !self.entries.contains_key(&key) {
            return RequestState::Full;
        }

        let entry = self.entries.entry(key).or_insert_with(|| {
            self.last_opening += 1;
            Entry {
                content,
                state: RequestState::Open(self.last_opening),
                changed_at: self.tick,
                attempt: None,
                follows_restore: self.restored_at.is_some(),
            }
        });
        if entry.content != content {
            return RequestState::Conflict;
        }

        if let RequestState::Open(_) = entry.state {
            entry.changed_at = self.tick;
            entry.attempt = Some(Box::new(attempt));
        }
        entry.state.clone()
    }

    /// Ends `opening` with `outcome`, unless it has ended. Returns whether it had not.
    pub(super) fn settle(&mut self, opening: Opening, outcome: RequestState) -> bool {
        let is_open = |entry: &&mut Entry| entry.state == RequestState::Open(opening.number);
        let Some(entry) = self.entries.get_mut(&opening.key).filter(is_open) else {
            return false;
        };

        if outcome == RequestState::Unused {
            self.entries.remove(&opening.key);
        } else {
            entry.state = outcome;
            entry.changed_at = self.tick;
            entry.attempt = None;
        }
        true
    }

    /// Returns the state of `key` for an attempt with the operations `content`.
    pub(super) fn state(&self, key: RequestKey, content: u64) -> RequestState {
        match self.entries.get(&key) {
            None => RequestState::Unused,
            Some(entry) if entry.content == content => entry.state.clone(),
            Some(_) => RequestState::Conflict,
        }
    }

    pub(super) fn is_committed_by(&self, key: RequestKey, transaction: u64) -> bool {
        let entry = self.entries.get(&key);
        entry.is_some_and(|entry| entry.state == RequestState::Committed(transaction))
    }

    pub(super) fn status(&self, key: RequestKey) -> TransactionStatus {
        let Some(entry) = self.entries.get(&key) else {
            return match self.restored_at {
                Some(_) => TransactionStatus::InDoubt,
                None => TransactionStatus::NotFound,
            };
        };

        match entry.state {
            RequestState::Open(_) => TransactionStatus::Undecided,
            RequestState::Committed(_) => TransactionStatus::Committed,
            RequestState::Aborted(_) if !entry.follows_restore => TransactionStatus::Aborted,
            _ => TransactionStatus::InDoubt,
        }
    }

    /// Returns the opening of `key` if nobody seems to work on it. `is_running` tells whether a
    /// coordinator is still in an epoch.
    pub(super) fn abandoned(
        &self,
        key: RequestKey,
        is_running: impl Fn(&EndpointName, u64) -> bool,
    ) -> Option<Opening> {
        let entry = self.entries.get(&key)?;
        let (RequestState::Open(number), Some(attempt)) = (&entry.state, &entry.attempt) else {
            return None;
        };

        let is_old = self.tick - entry.changed_at >= ABANDONED_AFTER_TICKS;
        let number = *number;
        (is_old || !is_running(&attempt.0, attempt.1)).then_some(Opening { key, number })
    }

    /// Advances to the tick `next`, unless this is a repeat, and forgets what is older than
    /// `retention`.
    pub(super) fn tick(&mut self, next: u64, retention: Duration) {
        if next != self.next_tick() {
            return;
        }
        self.tick = next;

        // The first tick after a change can follow it at once.
        let ticks = retention.as_secs().div_ceil(TICK.as_secs());
        let is_kept = |since: u64| next - since <= ticks;
        self.entries.retain(|_, entry| is_kept(entry.changed_at));
        self.restored_at = self.restored_at.filter(|since| is_kept(*since));
    }

    pub(super) const fn next_tick(&self) -> u64 {
        self.tick + 1
    }

    /// Records that a restore may have lost the end of the log.
    pub(super) fn mark_restored(&mut self) {
        self.restored_at = Some(self.tick);
        for entry in self.entries.values_mut() {
            if let RequestState::Open(_) = entry.state {
                entry.state = RequestState::InDoubt;
                entry.changed_at = self.tick;
                entry.attempt = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [RequestKey; 3] = [RequestKey(0, 0), RequestKey(0, 1), RequestKey(0, 2)];

    fn open(table: &mut RequestTable, key: RequestKey) -> Opening {
        match table.open(key, 7, ("bank".into(), 1)) {
            RequestState::Open(number) => Opening { key, number },
            other => panic!("{other:?}"),
        }
    }

    fn pass(table: &mut RequestTable, minutes: u32) {
        for _ in 0..minutes {
            let next = table.next_tick();
            table.tick(next, TICK * 10);
            table.tick(next, TICK * 10);
        }
    }

    #[test]
    fn withdrawn_opening_can_never_commit() {
        let mut table = RequestTable::default();
        let withdrawn = open(&mut table, KEYS[0]);
        assert!(table.settle(withdrawn, RequestState::Unused));

        let current = open(&mut table, KEYS[0]);
        assert!(!table.settle(withdrawn, RequestState::Committed(1)));
        assert!(table.settle(current, RequestState::Committed(2)));
        assert!(!table.settle(current, RequestState::Committed(3)));
        assert!(table.is_committed_by(KEYS[0], 2));
    }

    #[test]
    fn outcome_is_kept_for_the_retention_and_then_costs_nothing() {
        let mut table = RequestTable::default();
        let opening = open(&mut table, KEYS[0]);
        pass(&mut table, 1);
        assert_eq!(table.abandoned(KEYS[0], |_, _| true), None);
        assert_eq!(table.abandoned(KEYS[0], |_, _| false), Some(opening));
        pass(&mut table, 1);
        assert_eq!(table.abandoned(KEYS[0], |_, _| true), Some(opening));

        table.settle(opening, RequestState::Committed(1));
        pass(&mut table, 10);
        assert_eq!(table.status(KEYS[0]), TransactionStatus::Committed);
        pass(&mut table, 1);
        assert_eq!(table.status(KEYS[0]), TransactionStatus::NotFound);
        assert!(!table.needs_ticks());
    }

    #[test]
    fn restore_leaves_each_id_without_a_known_outcome_in_doubt() {
        use TransactionStatus::{Aborted, InDoubt, NotFound};

        let mut table = RequestTable::default();
        let declined = open(&mut table, KEYS[0]);
        table.settle(declined, RequestState::Aborted(None));
        let undecided = open(&mut table, KEYS[1]);

        table.mark_restored();
        assert!(!table.settle(undecided, RequestState::Aborted(None)));
        assert_eq!(
            KEYS.map(|key| table.status(key)),
            [Aborted, InDoubt, InDoubt]
        );

        // A repeat may be declined just because the lost transaction has committed.
        let repeat = open(&mut table, KEYS[2]);
        table.settle(repeat, RequestState::Aborted(None));
        assert_eq!(table.status(KEYS[2]), InDoubt);

        pass(&mut table, 11);
        assert_eq!(KEYS.map(|key| table.status(key)), [NotFound; 3]);
    }
}
