//! [`BucketedWindow`]: a window of time in slices, which leave it one by one.

use std::time::Duration;

/// Into how many slices a window of time is cut: calls leave it by tenths, as in the breakers of
/// linkerd2-proxy, Polly and failsafe-go. More would cost memory and hardly change a decision.
const BUCKETS: usize = 10;

/// What is counted in the slices of a window that ends now. Whoever keeps their sum subtracts what
/// leaves, so that it is exact.
#[derive(Debug, Clone)]
pub(crate) struct BucketedWindow<C> {
    buckets: [C; BUCKETS],
    bucket_width: Duration,
    /// The number, since the clock's origin, of the slice that is being filled.
    current: u64,
    /// Until when it is: to divide at each call would cost more than all the rest.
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

    /// Goes on to `now`, and hands out what leaves the window. A time that is earlier than one
    /// before counts as that one. At most as many steps as there are slices.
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
        // Whoever read the clock earlier and comes later counts as if they had come at once.
        let elapsed_buckets = target.saturating_sub(self.current);
        for step in 1..=elapsed_buckets.min(BUCKETS as u64) {
            on_expired(std::mem::take(
                &mut self.buckets[slot(self.current.wrapping_add(step))],
            ));
        }
        self.current += elapsed_buckets;
        let end = width * (u128::from(self.current) + 1);
        self.current_end = Duration::from_nanos_u128(end.min(Duration::MAX.as_nanos()));
    }

    /// The slice that is being filled.
    #[inline]
    pub(crate) fn current_mut(&mut self) -> &mut C {
        &mut self.buckets[slot(self.current)]
    }

    /// Until when that slice is being filled.
    pub(crate) fn current_end(&self) -> Duration {
        self.current_end
    }

    /// The number of the slice that is being filled.
    pub(crate) fn current_index(&self) -> u64 {
        self.current
    }

    /// A slice by its number, while it is in the window.
    pub(crate) fn get_mut(&mut self, index: u64) -> Option<&mut C> {
        let age = self.current.checked_sub(index)?;
        (age < BUCKETS as u64).then(|| &mut self.buckets[slot(index)])
    }

    /// What they count, in slices of another window that ends `now`, as far as it is within that.
    /// These must have gone on to `now`. `add` adds to a slice.
    pub(crate) fn resized(
        &self,
        period: Duration,
        now: Duration,
        mut add: impl FnMut(&mut C, C),
    ) -> Self {
        let mut resized = Self::new(period);
        resized.advance(now, |_| {});
        for index in self.current.saturating_sub(BUCKETS as u64 - 1)..=self.current {
            // As of the end of its slice, so that nothing leaves the window early.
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

    /// What is in all of them, by a function that adds one to another.
    #[cold]
    pub(crate) fn sum(&self, add: impl Fn(&mut C, C)) -> C {
        self.buckets.iter().fold(C::default(), |mut sum, bucket| {
            add(&mut sum, *bucket);
            sum
        })
    }

    /// Forgets what is in them.
    pub(crate) fn clear(&mut self) {
        self.buckets = [C::default(); BUCKETS];
    }
}

fn slot(index: u64) -> usize {
    (index % BUCKETS as u64) as usize
}
