//! [`Usage`]: what the actors in and below a set of keyed actors report, so that the set can tell
//! whether they are idle. Other actors have none.

use std::iter::once;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::cell_header::CellHeader;

/// The facts about an actor's use that its statistics do not show.
#[derive(Default)]
pub(crate) struct Usage {
    interval_ticks: AtomicU64,
    /// Each [`BackgroundWork`] holds a clone.
    background_work: Arc<()>,
}

/// A token that a task or a stream holds for as long as it runs.
pub(crate) struct BackgroundWork {
    _count: Arc<()>,
}

impl CellHeader {
    /// Returns the token for a new task or stream, unless no set of keyed actors would look for it.
    pub(crate) fn start_background_work(&self) -> Option<BackgroundWork> {
        let count = Arc::clone(&self.usage_to_report()?.background_work);
        Some(BackgroundWork { _count: count })
    }

    /// Records that the next message is the tick of an interval.
    pub(crate) fn record_interval_tick(&self) {
        if let Some(usage) = self.usage_to_report() {
            usage.interval_ticks.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns whether the actor has a task or a stream.
    pub(crate) fn has_background_work(&self) -> bool {
        self.reported_usage()
            .is_some_and(|usage| Arc::strong_count(&usage.background_work) > 1)
    }

    /// Returns a number that changes with each message, except for the ticks of intervals.
    pub(crate) fn use_count(&self) -> u64 {
        let ticks = self
            .reported_usage()
            .map_or(0, |usage| usage.interval_ticks.load(Ordering::Relaxed));
        self.finished_handlers().wrapping_sub(ticks)
    }

    /// Returns the number of handlers that have succeeded or failed.
    pub(crate) fn finished_handlers(&self) -> u64 {
        let handled = self.stats.handled.load(Ordering::Relaxed);
        handled + u64::from(self.stats.failed.load(Ordering::Relaxed))
    }

    fn reported_usage(&self) -> Option<&Usage> {
        self.used_links()?.usage.get()
    }

    fn usage_to_report(&self) -> Option<&Usage> {
        if let Some(usage) = self.reported_usage() {
            return Some(usage);
        }

        let mut lineage = once(self).chain(self.ancestors().map(|cell| cell.header()));
        let is_in_a_set = lineage.any(|header| header.is_keyed);
        is_in_a_set.then(|| self.links().usage.get_or_init(Box::default))
    }
}
