//! [`LossLog`]: the recent losses of state in one shard.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The most losses that a log tells apart. It is sent in one message.
const CAPACITY: usize = 256;

/// The position of a loss among all those of its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Stamp {
    epoch: u64,
    number: u64,
}

impl Stamp {
    /// Returns the position at which an owner has taken over, with or without the states.
    pub(super) const fn start_of(epoch: u64) -> Self {
        Self { epoch, number: 0 }
    }
}

/// The loss of the state of one actor, or of any in the shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Loss {
    pub(super) stamp: Stamp,
    /// `None` stands for all keys.
    pub(super) key: Option<String>,
    /// How long ago it happened, without the time on the network. It is never too high, so no
    /// watcher takes a loss for one from before its watch.
    pub(super) age: Duration,
}

/// The losses in ascending order, each with the time at which its `age` was right.
#[derive(Default)]
pub(super) struct LossLog(VecDeque<(Loss, Instant)>);

impl LossLog {
    /// Continues the log of the previous owner.
    pub(super) fn resume(losses: Vec<Loss>, now: Instant) -> Self {
        let excess = losses.len().saturating_sub(CAPACITY);
        let kept = losses.into_iter().skip(excess);
        Self(kept.map(|loss| (loss, now)).collect())
    }

    /// Returns the log of an owner that has taken over in `epoch` without the states.
    pub(super) fn all_lost(epoch: u64, now: Instant) -> Self {
        let loss = Loss {
            stamp: Stamp::start_of(epoch),
            key: None,
            age: Duration::ZERO,
        };
        Self::resume(vec![loss], now)
    }

    pub(super) fn record(&mut self, epoch: u64, key: String, now: Instant) {
        let last = self.0.back().map(|(loss, _)| loss.stamp);
        let number = last
            .filter(|last| last.epoch == epoch)
            .map_or(1, |last| last.number.saturating_add(1));

        let loss = Loss {
            stamp: Stamp { epoch, number },
            key: Some(key),
            age: Duration::ZERO,
        };
        self.0.push_back((loss, now));

        if self.0.len() > CAPACITY {
            // Whoever has not seen the oldest two losses can no longer learn their keys.
            self.0.pop_front();
            self.0[0].0.key = None;
        }
    }

    /// Returns the losses after `stamp`, or all of them.
    pub(super) fn after(&self, stamp: Option<Stamp>, now: Instant) -> Vec<Loss> {
        let aged = |(loss, as_of): &(Loss, Instant)| Loss {
            age: loss.age.saturating_add(now - *as_of),
            ..loss.clone()
        };

        self.0
            .iter()
            .filter(|(loss, _)| Some(loss.stamp) > stamp)
            .map(aged)
            .collect()
    }
}
