//! [`Failing`]: the new sagas of a bucket whose steps keep failing.
//!
//! # Design
//!
//! Admission does not know how much a receiver can take. One that has too much fails attempts, and
//! more sagas would only make those that are running use up theirs. So `run`, whose caller wants
//! the result soon, is refused meanwhile. `start` is not, so that work can pile up in an outage.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::saga::hosted::active::Active;
use crate::wall_time::WallTime;

/// The failed attempts of a step from which its saga counts. One failure can be chance.
const MIN_FAILURES: u32 = 2;

/// The age at which a saga no longer counts, so that stuck ones cannot exclude all others.
const MAX_AGE: Duration = Duration::from_secs(10);

/// The number of such sagas at which a bucket refuses.
const LIMIT: usize = 16;

#[derive(Default)]
pub(super) struct Failing {
    /// When each saga has started, by its number. Both rise together.
    sagas: BTreeMap<u64, WallTime>,
}

impl Failing {
    /// Notes that an attempt of `saga` has ended.
    pub(super) fn update(&mut self, saga: &Active) {
        if saga.attempts.most_failures() >= MIN_FAILURES && saga.age < MAX_AGE {
            self.sagas.insert(saga.number, saga.started_at);
        } else {
            self.remove(saga);
        }
    }

    pub(super) fn remove(&mut self, saga: &Active) {
        self.sagas.remove(&saga.number);
    }

    pub(super) fn are_too_many(&mut self, now: WallTime) -> bool {
        while let Some(oldest) = self.sagas.first_entry()
            && now.since(*oldest.get()) >= MAX_AGE
        {
            oldest.remove();
        }
        self.sagas.len() >= LIMIT
    }
}
