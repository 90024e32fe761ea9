//! Count-based and time-based sliding windows of call results.

use std::time::Duration;

use crate::bucketed_window::BucketedWindow;

/// The maximum size of a count-based window. It bounds memory, because every call is stored.
pub(super) const MAX_WINDOW_CALLS: u32 = 1_000_000;

/// The sliding window over which a circuit breaker computes its failure and slow-call rates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Window {
    /// A count-based window: the given number of most recent calls, regardless of their age.
    Calls(u32),
    /// A time-based window: the calls that completed within the given duration, with a resolution
    /// of one tenth of that duration.
    Time(Duration),
}

impl Window {
    /// Creates a count-based window of the last `calls` calls.
    #[must_use]
    pub const fn calls(calls: u32) -> Self {
        Self::Calls(calls)
    }

    /// Creates a time-based window of the calls that completed in the last `period`.
    #[must_use]
    pub const fn time(period: Duration) -> Self {
        Self::Time(period)
    }
}

/// The recorded result of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct CallSample {
    pub(super) failed: bool,
    pub(super) slow: bool,
}

/// The numbers of total, failed and slow calls in a sliding window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Counts {
    /// The number of recorded calls.
    pub calls: u32,
    /// The number of failed calls.
    pub failed: u32,
    /// The number of slow calls, whether they succeeded or failed.
    pub slow: u32,
}

impl Counts {
    /// Returns the fraction of calls that failed, from 0 to 1, or 0 if there are no calls.
    #[must_use]
    pub fn failure_rate(&self) -> f64 {
        self.ratio(self.failed)
    }

    /// Returns the fraction of calls that were slow, from 0 to 1, or 0 if there are no calls.
    #[must_use]
    pub fn slow_call_rate(&self) -> f64 {
        self.ratio(self.slow)
    }

    fn ratio(&self, count: u32) -> f64 {
        f64::from(count) / f64::from(self.calls.max(1))
    }

    pub(super) fn add(&mut self, sample: CallSample) {
        self.calls = self.calls.saturating_add(1);
        self.failed = self.failed.saturating_add(sample.failed.into());
        self.slow = self.slow.saturating_add(sample.slow.into());
    }

    fn add_all(&mut self, others: Self) {
        self.calls = self.calls.saturating_add(others.calls);
        self.failed = self.failed.saturating_add(others.failed);
        self.slow = self.slow.saturating_add(others.slow);
    }

    fn remove(&mut self, sample: CallSample) {
        self.calls -= 1;
        self.failed -= u32::from(sample.failed);
        self.slow -= u32::from(sample.slow);
    }

    fn remove_all(&mut self, older: Self) {
        self.calls -= older.calls;
        self.failed -= older.failed;
        self.slow -= older.slow;
    }
}

/// A sliding window with exact running totals: each call is subtracted when it is evicted.
#[derive(Debug, Clone)]
pub(super) struct SlidingWindow {
    counts: Counts,
    storage: WindowStorage,
}

#[derive(Debug, Clone)]
enum WindowStorage {
    Calls {
        samples: Box<[CallSample]>,
        /// The ring buffer index for the next sample, which overwrites the oldest.
        next: usize,
    },
    Time(BucketedWindow<Counts>),
}

impl SlidingWindow {
    pub(super) fn new(window: Window) -> Self {
        let storage = match window {
            Window::Calls(calls) => WindowStorage::Calls {
                samples: vec![CallSample::default(); calls.clamp(1, MAX_WINDOW_CALLS) as usize]
                    .into(),
                next: 0,
            },
            Window::Time(period) => WindowStorage::Time(BucketedWindow::new(period)),
        };

        Self {
            counts: Counts::default(),
            storage,
        }
    }

    /// Records a call that completed at `now`, evicts expired calls and returns the new totals.
    #[inline]
    pub(super) fn add(&mut self, sample: CallSample, now: Duration) -> Counts {
        self.advance(now);

        match &mut self.storage {
            WindowStorage::Calls { samples, next } => {
                if self.counts.calls as usize == samples.len() {
                    self.counts.remove(samples[*next]);
                }

                samples[*next] = sample;
                *next = if *next + 1 == samples.len() {
                    0
                } else {
                    *next + 1
                };
            }
            WindowStorage::Time(buckets) => buckets.current_mut().add(sample),
        }

        self.counts.add(sample);
        self.counts
    }

    /// Adds `calls` successes without evicting calls that have expired by time.
    pub(super) fn add_successes(&mut self, calls: u32) {
        let counts = Counts {
            calls,
            ..Counts::default()
        };

        match &mut self.storage {
            WindowStorage::Time(buckets) => {
                buckets.current_mut().add_all(counts);
                self.counts.add_all(counts);
            }
            WindowStorage::Calls { .. } => {
                for _ in 0..calls {
                    if self.is_all_success() {
                        break;
                    }
                    self.add(CallSample::default(), Duration::ZERO);
                }
            }
        }
    }

    /// Returns the time at which the current bucket ends, or `None` for a count-based window.
    pub(super) fn current_bucket_end(&self) -> Option<Duration> {
        match &self.storage {
            WindowStorage::Calls { .. } => None,
            WindowStorage::Time(buckets) => Some(buckets.current_end()),
        }
    }

    /// Returns whether this is a full count-based window without failed or slow calls, which
    /// another success would not change.
    pub(super) fn is_all_success(&self) -> bool {
        let Counts {
            calls,
            failed,
            slow,
        } = self.counts;
        let is_full = match &self.storage {
            WindowStorage::Calls { samples, .. } => calls as usize == samples.len(),
            WindowStorage::Time(_) => false,
        };
        is_full && failed == 0 && slow == 0
    }

    /// Returns the totals as of the last update, without evicting expired calls.
    pub(super) fn last_counts(&self) -> Counts {
        self.counts
    }

    /// Evicts the calls that have expired by `now` and returns the totals.
    pub(super) fn counts(&mut self, now: Duration) -> Counts {
        self.advance(now);
        self.counts
    }

    /// Returns a copy of this window with the size of `window`, keeping the newest calls that fit.
    /// The copy is empty if one is count-based and the other is time-based.
    pub(super) fn resized(&mut self, window: Window, now: Duration) -> Self {
        self.advance(now);

        let mut resized = Self::new(window);
        match (&self.storage, &mut resized.storage, window) {
            (WindowStorage::Calls { samples, next }, WindowStorage::Calls { .. }, _) => {
                let (newer, older) = samples.split_at(*next);
                let is_full = self.counts.calls as usize == samples.len();
                // Until the buffer is full, the entries from `next` on hold no calls.
                let older = if is_full { older } else { &[] };
                for &sample in older.iter().chain(newer) {
                    resized.add(sample, now);
                }
            }
            (
                WindowStorage::Time(buckets),
                WindowStorage::Time(new_buckets),
                Window::Time(period),
            ) => {
                let sum = &mut resized.counts;
                *new_buckets = buckets.resized(period, now, |bucket, counts| {
                    bucket.add_all(counts);
                    sum.add_all(counts);
                });
            }
            // The calls of one kind of window cannot be placed in the other kind.
            _ => {}
        }

        resized
    }

    pub(super) fn clear(&mut self) {
        self.counts = Counts::default();
        match &mut self.storage {
            WindowStorage::Calls { next, .. } => *next = 0,
            WindowStorage::Time(buckets) => buckets.clear(),
        }
    }

    pub(super) fn is_time_based(&self) -> bool {
        matches!(self.storage, WindowStorage::Time(_))
    }

    #[inline]
    fn advance(&mut self, now: Duration) {
        if let WindowStorage::Time(buckets) = &mut self.storage {
            // A saturated total cannot be updated by subtraction, so it is recomputed below.
            let mut is_saturated = false;
            buckets.advance(now, |older| match self.counts.calls {
                u32::MAX => is_saturated = true,
                _ => self.counts.remove_all(older),
            });

            if is_saturated {
                self.counts = buckets.sum(Counts::add_all);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;
    use crate::test_support::ms;

    const FAILED: CallSample = CallSample {
        failed: true,
        slow: false,
    };

    #[test]
    fn count_window_evicts_oldest_call() {
        let mut window = SlidingWindow::new(Window::calls(3));
        for _ in 0..10 {
            window.add(CallSample::default(), ms(0));
        }

        let failed: Vec<_> = (0..4).map(|_| window.add(FAILED, ms(0)).failed).collect();
        assert_eq!(failed, [1, 2, 3, 3]);
        assert_eq!(window.counts(ms(0)).calls, 3);
    }

    #[test]
    fn time_window_expires_calls_per_bucket() {
        let mut window = SlidingWindow::new(Window::time(ms(1_000)));
        window.add(FAILED, ms(50));
        window.add(FAILED, ms(150));
        assert_eq!(window.counts(ms(999)).failed, 2);
        assert_eq!(window.counts(ms(1_000)).failed, 1);
        assert_eq!(window.counts(ms(1_100)).failed, 0);
    }

    #[test]
    fn counts_stay_exact_across_clock_jumps() {
        let mut window = SlidingWindow::new(Window::time(ms(1_000)));
        window.add(FAILED, ms(50));
        let later = Duration::from_secs(60 * 60 * 24 * 365 * 30);
        assert_eq!(window.add(FAILED, later).calls, 1);
        assert_eq!(
            window.add(FAILED, ms(0)).calls,
            2,
            "an earlier timestamp must be clamped to the latest"
        );
        assert_eq!(window.counts(Duration::MAX).calls, 0);
    }

    #[test]
    fn zero_sized_window_is_clamped_to_minimum() {
        let mut window = SlidingWindow::new(Window::time(Duration::ZERO));
        window.add(FAILED, ms(0));
        assert_eq!(window.counts(ms(1)).calls, 0);
        assert_eq!(
            SlidingWindow::new(Window::calls(0))
                .add(FAILED, ms(0))
                .calls,
            1
        );
    }

    fn any_sample() -> impl Strategy<Value = CallSample> {
        (any::<bool>(), any::<bool>()).prop_map(|(failed, slow)| CallSample { failed, slow })
    }

    fn sum<'a>(samples: impl Iterator<Item = &'a CallSample>) -> Counts {
        let mut counts = Counts::default();
        samples.for_each(|&sample| counts.add(sample));
        counts
    }

    proptest! {
        #[test]
        fn count_window_matches_model(
            size in 1_u32..20,
            samples in prop::collection::vec(any_sample(), 0..100),
        ) {
            let mut window = SlidingWindow::new(Window::calls(size));
            let mut list = VecDeque::new();
            for sample in samples {
                list.push_back(sample);
                if list.len() > size as usize {
                    list.pop_front();
                }
                prop_assert_eq!(window.add(sample, Duration::ZERO), sum(list.iter()));
            }
        }

        #[test]
        fn resizing_count_window_keeps_newest_calls(
            sizes in prop::collection::vec(
                (1_u32..20, prop::collection::vec(any_sample(), 0..30)),
                1..6,
            ),
        ) {
            let mut window = SlidingWindow::new(Window::calls(sizes[0].0));
            let mut list = VecDeque::new();
            for (size, samples) in sizes {
                window = window.resized(Window::calls(size), Duration::ZERO);
                for sample in samples {
                    list.push_back(sample);
                    window.add(sample, Duration::ZERO);
                }
                while list.len() > size as usize {
                    list.pop_front();
                }
                prop_assert_eq!(window.counts(Duration::ZERO), sum(list.iter()));
            }
        }

        #[test]
        fn resizing_time_window_keeps_calls_in_range(
            samples in prop::collection::vec((any_sample(), 0_u64..400), 0..50),
            gap in 0_u64..400,
            period in 10_u64..4_000,
        ) {
            let mut window = SlidingWindow::new(Window::time(ms(1_000)));
            let (mut list, mut now) = (Vec::new(), 0);
            for (sample, gap) in samples {
                now += gap;
                list.push((sample, now));
                window.add(sample, ms(now));
            }
            now += gap;
            let before_resize = window.counts(ms(now));
            let mut window = window.resized(Window::time(ms(period)), ms(now));
            let counts = window.counts(ms(now));
            let within = |period: u64| {
                let younger = list.iter().filter(|(_, at)| now - at < period);
                sum(younger.map(|(sample, _)| sample))
            };
            // Allow an error of one bucket of either window. Calls that the old window had already
            // evicted are not restored.
            let min = within((period - period / 10).min(900)).calls;
            let max = within(period + 100).calls.min(before_resize.calls);
            prop_assert!((min..=max).contains(&counts.calls), "{min} {counts:?} {max}");
            let after_expiry = window.counts(ms(now + period + 100));
            prop_assert_eq!(after_expiry, Counts::default());
            if period == 1_000 {
                prop_assert_eq!(counts, before_resize);
            }
        }

        #[test]
        fn time_window_matches_model(
            samples in prop::collection::vec((any_sample(), 0_u64..400), 0..200),
        ) {
            let mut window = SlidingWindow::new(Window::time(ms(1_000)));
            let (mut list, mut now) = (Vec::new(), 0);
            for (sample, gap) in samples {
                now += gap;
                list.push((sample, now / 100));
                let within = |bucket: u64| now / 100 - bucket < 10;
                let expected =
                    sum(list.iter().filter(|(_, at)| within(*at)).map(|(sample, _)| sample));
                prop_assert_eq!(window.add(sample, ms(now)), expected);
            }
        }
    }
}
