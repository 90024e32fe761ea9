//! [`BucketedWindow`]: a sliding time window divided into buckets that expire one at a time.

use std::time::Duration;

/// Number of buckets per window, as in the circuit breakers of linkerd2-proxy, Polly and
/// failsafe-go. More would cost memory and rarely change a decision.
const BUCKETS: usize = 10;

/// Per-bucket counts over a sliding window that ends now. A caller can keep an exact running total
/// by subtracting each bucket that expires.
#[derive(Debug, Clone)]
pub(crate) struct BucketedWindow<C> {
    buckets: [C; BUCKETS],
    bucket_width: Duration,
    /// Index of the current bucket, counted from the clock's origin.
    current: u64,
    /// End time of the current bucket, cached because a division per call would dominate the cost.
    current_end: Duration,
}

impl<C: Copy + Default> BucketedWindow<C> {
    pub(crate) fn new(period: Duration) -> Self {
        let width = (period / BUCKETS as u32).max(Duration::from_nanos(1));
        Self {
            buckets: [C::default(); BUCKETS],
            bucket_width: width,
            current: 0,
            current_end: width,
        }
    }

    /// Advances the window to `now`, and passes each expired bucket to `on_expired`, at most
    /// `BUCKETS` times. Does nothing if `now` has gone backward.
    #[inline]
    pub(crate) fn advance(&mut self, now: Duration, on_expired: impl FnMut(C)) {
        if now >= self.current_end {
            self.advance_slow(now, on_expired);
        }
    }

    #[cold]
    fn advance_slow(&mut self, now: Duration, mut on_expired: impl FnMut(C)) {
        let width = self.bucket_width.as_nanos();
        let target = u64::try_from(now.as_nanos() / width).unwrap_or(u64::MAX);

        // A caller with an older timestamp may arrive late. It counts toward the current bucket.
        let elapsed_buckets = target.saturating_sub(self.current);
        for step in 1..=elapsed_buckets.min(BUCKETS as u64) {
            let index = self.current.wrapping_add(step);
            let expired = std::mem::take(&mut self.buckets[slot(index)]);
            on_expired(expired);
        }

        self.current += elapsed_buckets;
        let end = width * (u128::from(self.current) + 1);
        self.current_end = Duration::from_nanos_u128(end.min(Duration::MAX.as_nanos()));
    }

    /// Returns the counts of the sliding window's newest time bucket, for updating.
    #[inline]
    pub(crate) fn current_mut(&mut self) -> &mut C {
        &mut self.buckets[slot(self.current)]
    }

    /// Returns the end time of the current bucket.
    pub(crate) fn current_end(&self) -> Duration {
        self.current_end
    }

    /// Returns the index of the current bucket.
    pub(crate) fn current_index(&self) -> u64 {
        self.current
    }

    /// Returns the bucket with this `index`, or `None` if it is outside the window.
    pub(crate) fn get_mut(&mut self, index: u64) -> Option<&mut C> {
        let age = self.current.checked_sub(index)?;
        (age < BUCKETS as u64).then(|| &mut self.buckets[slot(index)])
    }

    /// Returns a window of length `period` ending at `now`, with the counts that fall within it
    /// merged into its buckets by `add`. `self` must already have been advanced to `now`.
    pub(crate) fn resized(
        &self,
        period: Duration,
        now: Duration,
        mut add: impl FnMut(&mut C, C),
    ) -> Self {
        let mut resized = Self::new(period);
        resized.advance(now, |_| {});

        for index in self.current.saturating_sub(BUCKETS as u64 - 1)..=self.current {
            // Use the end time of the old bucket, so that no count expires early.
            let end = self.bucket_width.as_nanos() * (u128::from(index) + 1) - 1;
            let target = end.min(now.as_nanos()) / resized.bucket_width.as_nanos();
            let target_index = u64::try_from(target)
                .unwrap_or(u64::MAX)
                .min(resized.current);
            if let Some(bucket) = resized.get_mut(target_index) {
                add(bucket, self.buckets[slot(index)]);
            }
        }

        resized
    }

    /// Returns the total of all buckets, combined with `add`.
    #[cold]
    pub(crate) fn sum(&self, add: impl Fn(&mut C, C)) -> C {
        let mut sum = C::default();
        for &bucket in &self.buckets {
            add(&mut sum, bucket);
        }
        sum
    }

    /// Resets all buckets.
    pub(crate) fn clear(&mut self) {
        self.buckets = [C::default(); BUCKETS];
    }
}

fn slot(index: u64) -> usize {
    (index % BUCKETS as u64) as usize
}
