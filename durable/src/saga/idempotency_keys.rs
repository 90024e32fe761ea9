//! [`Executor`]: numbers the runs of sagas, and issues their idempotency keys.

use std::collections::BTreeSet;

use greenroom::System;
use greenroom_protocols_core::saga::IdempotencyKey;
use parking_lot::Mutex;

use crate::store::records::{digest, encode};

/// The most ranges of open runs in an idempotency key. Beyond that, the closest ones are joined,
/// and receivers keep the outcomes of the runs between them for longer.
const MAX_OPEN_RANGES: usize = 32;

/// The ranges are computed again once this fraction of the open runs has ended, so that the cost
/// per run is constant.
const REFRESH_DIVISOR: usize = 16;

/// Returns the cause in the keys of a saga with the start `hash`, if the saga with the number
/// `previous` has had the same one. The first half stays the same.
///
/// A count of the uses would not do: a restore resets it, so a new saga would get the keys of a
/// lost one. The numbers of sagas do not repeat.
pub(super) fn after_use(hash: [u64; 2], previous: u64) -> [u64; 2] {
    let [high, _] = hash;
    let [low, _] = digest(&encode(&(hash, previous)));
    [high, low]
}

/// The source of the idempotency keys of one bucket. It has a persistent name, an epoch that
/// rises with each restart, and the numbers of the runs that have not ended.
#[derive(Debug)]
pub(crate) struct Executor {
    name: String,
    epoch: u64,
    runs: Mutex<Runs>,
}

#[derive(Debug, Default)]
struct Runs {
    next: u64,
    open: BTreeSet<u64>,
    /// What keys say about the open runs. It may be old, which only delays pruning.
    watermark: u64,
    ranges: Vec<(u64, u64)>,
    ended_since_refresh: usize,
}

impl Runs {
    fn refresh(&mut self) {
        self.watermark = self.next;
        self.ended_since_refresh = 0;

        self.ranges.clear();
        for &run in &self.open {
            match self.ranges.last_mut() {
                Some((_, end)) if *end == run => *end += 1,
                _ => self.ranges.push((run, run + 1)),
            }
        }
        join_closest_ranges(&mut self.ranges);
    }
}

/// Makes ascending `ranges` of open runs few enough for a key.
pub(super) fn join_closest_ranges(ranges: &mut Vec<(u64, u64)>) {
    let Some(excess @ 1..) = ranges.len().checked_sub(MAX_OPEN_RANGES) else {
        return;
    };

    // Each gap is its length and then its end, so that no two are equal.
    let pairs = ranges.windows(2);
    let mut gaps: Vec<_> = pairs
        .map(|pair| (pair[1].0 - pair[0].1, pair[1].0))
        .collect();
    let largest_joined = *gaps.select_nth_unstable(excess - 1).1;

    ranges.dedup_by(|next, previous| {
        let is_joined = (next.0 - previous.1, next.0) <= largest_joined;
        if is_joined {
            previous.1 = next.1;
        }
        is_joined
    });
}

impl Executor {
    /// `next` is the number of the next run, and `open` has those that have not ended.
    pub(crate) fn new(name: String, epoch: u64, next: u64, open: BTreeSet<u64>) -> Self {
        let mut runs = Runs {
            next,
            open,
            ..Runs::default()
        };
        runs.refresh();

        let runs = Mutex::new(runs);
        Self { name, epoch, runs }
    }

    /// Returns a name that no other executor has.
    pub(crate) fn new_name(system: &System, definition_name: &str) -> String {
        format!("{definition_name}-{:016x}", system.random())
    }

    pub(crate) fn start_run(&self) -> u64 {
        let mut runs = self.runs.lock();
        let run = runs.next;
        runs.next += 1;
        runs.open.insert(run);
        run
    }

    /// Lets receivers forget `run`. The outcomes of its steps must already be durable.
    pub(crate) fn end_run(&self, run: u64) {
        let mut runs = self.runs.lock();
        runs.open.remove(&run);
        runs.ended_since_refresh += 1;
    }

    /// Returns the idempotency key for `step`, given the numbers of its saga and its run.
    pub(crate) fn idempotency_key(&self, saga: u64, run: u64, step: &str) -> IdempotencyKey {
        let mut runs = self.runs.lock();
        if runs.ended_since_refresh > runs.open.len() / REFRESH_DIVISOR {
            runs.refresh();
        }

        IdempotencyKey {
            executor: self.name.clone(),
            saga,
            step: step.to_owned(),
            epoch: self.epoch,
            run,
            completed_earlier: false,
            watermark: runs.watermark,
            open_below_watermark: runs.ranges.clone(),
            cause: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_lists_every_open_run_in_few_ranges_and_omits_the_long_gaps() {
        let clustered = (0..100).map(|run| run * 2);
        let open: BTreeSet<u64> = clustered.chain([5_000, 9_000]).collect();
        let executor = Executor::new("trips".to_owned(), 1, 10_000, open.clone());

        let key = executor.idempotency_key(0, 0, "hotel");
        let ranges = &key.open_below_watermark;
        let is_listed = |run: &u64| {
            ranges
                .iter()
                .any(|(start, end)| (start..end).contains(&run))
        };

        assert_eq!((key.watermark, ranges.len()), (10_000, MAX_OPEN_RANGES));
        assert!(open.iter().all(is_listed));
        assert_eq!((200..10_000).filter(is_listed).count(), 2);
    }
}
