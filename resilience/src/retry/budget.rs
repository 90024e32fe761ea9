//! [`RetryBudget`] and its configuration: limits retries relative to the number of calls.

use std::fmt;
use std::time::Duration;

use crate::ratio;

/// The number of buckets per second. The window advances one bucket at a time, so it is up to 100
/// ms shorter than its nominal length.
const BUCKETS_PER_SECOND: u64 = 10;

/// The number of buckets in the 10 s window. The window is long enough for one call per second to
/// earn retries at a ratio of 20%, and short enough that a healthy minute cannot fund retries
/// throughout an outage in the next.
const BUCKETS: usize = 100;

/// The smallest ratio that counts as allowing retries. It needs a million calls within the window.
const MIN_RATIO: f64 = 1e-6;

/// The default ratio of retries to calls. Under heavy traffic, a service that fails every call
/// receives 1.2 times its normal load, instead of `max_attempts` times. Under light traffic, the
/// minimum of retries per second allows a larger factor.
const DEFAULT_RATIO: f64 = 0.2;

/// The default minimum of retries per second. Without it, a client with fewer than five calls in
/// the window could not retry at all.
const DEFAULT_MIN_PER_SECOND: u32 = 3;

/// The configuration of a retry budget: a ratio of retries to calls, and a minimum number of
/// retries per second.
///
/// A retry is allowed if, including that retry, any of these conditions holds:
///
/// - The retries in the last 10 s do not exceed `ratio` times the calls in the last 10 s.
/// - The retries in the last second do not exceed `min_per_second`.
/// - The retries in the last 10 s do not exceed the *reserve*: the retries and hedged attempts that
///   the policies allow one call. There is no reserve if `min_per_second` is set.
///
/// The ratio therefore limits busy clients, the minimum limits low-traffic clients, and the reserve
/// gives a call on an idle pipeline all its attempts. The allowances are not additive: every retry
/// counts against all of them. The windows advance in steps of 100 ms.
///
/// The budget is checked last, so it is charged only for retries that pass every other check.
///
/// `max_attempts` bounds the load from one call, but only a budget bounds the load from all calls
/// together during an outage.
///
/// Above 10,000 calls per second, a pipeline records calls in batches of up to 128, all with the
/// time at which the batch began. These calls may leave the 10 s window early, which can only
/// reduce the number of retries allowed.
///
/// Default: a ratio of 20% and a minimum of 3 per second. Envoy and failsafe-go use the same
/// numbers, but for concurrent retries.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::RetryConfig;
/// use greenroom_resilience::retry::RetryBudgetConfig;
///
/// let retry = RetryConfig::constant(Duration::from_millis(20))
///     .budget(RetryBudgetConfig::ratio(0.1).min_per_second(1));
/// assert_eq!(retry.validate(), Ok(()));
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RetryBudgetConfig {
    pub(super) ratio: f64,
    /// The minimum, or `None` for the default minimum and a reserve.
    min_per_second: Option<u32>,
}

impl RetryBudgetConfig {
    /// Creates a configuration that allows `ratio` retries per call, from 0 to 1, with the default
    /// minimum of 3 retries per second and a reserve for one call.
    ///
    /// This constructor never fails; [`RetryConfig::validate`](super::RetryConfig::validate)
    /// reports an invalid ratio. Without validation, the ratio is clamped to `[0, 1]` and NaN is
    /// treated as 0.
    #[must_use]
    pub const fn ratio(ratio: f64) -> Self {
        Self {
            ratio,
            min_per_second: None,
        }
    }

    /// Sets the number of retries per second that are allowed regardless of the ratio. Default: 3,
    /// so that low-traffic clients can retry.
    ///
    /// Setting it removes the reserve, so a low value can stop a call on an idle pipeline before
    /// `max_attempts`. [`build`](crate::pipeline::PipelineBuilder::build) warns if it can. With
    /// zero, a client cannot retry until it has made `1 / ratio` calls within 10 s.
    #[must_use]
    pub const fn min_per_second(mut self, retries: u32) -> Self {
        self.min_per_second = Some(retries);
        self
    }

    /// Returns the budget's ratio of retries to calls if it is invalid: NaN or outside `[0, 1]`.
    pub(crate) fn invalid_ratio(self) -> Option<f64> {
        let is_valid = (0.0..=1.0).contains(&self.ratio);
        (!is_valid).then_some(self.ratio)
    }

    /// Returns whether the budget would never allow a retry.
    pub(crate) fn is_empty(self) -> bool {
        self.ratio < MIN_RATIO && self.min_per_second == Some(0)
    }

    /// Returns the retries per second that are allowed regardless of the ratio.
    fn minimum(self) -> u64 {
        self.min_per_second.unwrap_or(DEFAULT_MIN_PER_SECOND).into()
    }
}

/// Returns a ratio of 20% with a minimum of 3 retries per second and a reserve for one call.
impl Default for RetryBudgetConfig {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl RetryBudgetConfig {
    /// The default configuration, usable in `const` contexts.
    pub(super) const DEFAULT: Self = Self::ratio(DEFAULT_RATIO);
}

/// A retry budget that counts calls and retries over a 10 s sliding window and allows retries
/// according to a [`RetryBudgetConfig`].
///
/// Share one budget among all retries and hedged attempts to the same service. Call
/// [`deposit`](Self::deposit) once per call, regardless of its number of attempts, and
/// [`try_withdraw`](Self::try_withdraw) before each additional attempt.
///
/// The budget has no clock or timer. Every `now` argument is the time since the same origin. A
/// value earlier than a previous one is clamped to the latest value seen, so a clock that goes
/// backward does not change the balance. However far the clock jumps, advancing the window clears
/// at most 100 buckets. No method allocates.
///
/// # Examples
///
/// ```
/// # #[cfg(feature = "unstable")] {
/// use std::time::Duration;
///
/// use greenroom_resilience::retry::RetryBudgetConfig;
/// use greenroom_resilience::unstable::RetryBudget;
///
/// let mut budget = RetryBudget::new(RetryBudgetConfig::ratio(0.5).min_per_second(0));
/// let now = Duration::from_secs(7);
/// for _ in 0..4 {
///     budget.deposit(now);
/// }
/// assert!(budget.try_withdraw(now));
/// assert!(budget.try_withdraw(now));
/// assert!(!budget.try_withdraw(now), "four calls allow only two retries");
/// # }
/// ```
#[derive(Clone)]
pub struct RetryBudget {
    config: RetryBudgetConfig,
    /// The maximum number of attempts per call, including the first. It sizes the reserve.
    max_attempts: u32,
    /// The index of the newest bucket, counted from the clock's origin. It never decreases.
    current_index: u64,
    /// The call and retry counts per 100 ms, as a ring buffer with bucket `n` at `n % BUCKETS`.
    /// Expired buckets are zeroed.
    buckets: [Bucket; BUCKETS],
    /// The total calls in the retry budget's 10 s window.
    calls: u64,
    /// The total retries in the retry budget's 10 s window.
    retries: u64,
}

/// The calls and retries in one 100 ms interval. The counts saturate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Bucket {
    calls: u32,
    retries: u32,
}

impl Bucket {
    const EMPTY: Self = Self {
        calls: 0,
        retries: 0,
    };
}

impl RetryBudget {
    /// Creates a budget with no recorded calls or retries. Its reserve is empty, because it does
    /// not know `max_attempts`. [`new_budget`](super::RetryConfig::new_budget) creates
    /// a budget with a reserve.
    #[must_use]
    pub fn new(config: RetryBudgetConfig) -> Self {
        Self {
            config,
            max_attempts: 1,
            current_index: 0,
            buckets: [Bucket::EMPTY; BUCKETS],
            calls: 0,
            retries: 0,
        }
    }

    /// Replaces the configuration. Recorded calls and retries are kept.
    pub fn reconfigure(&mut self, config: RetryBudgetConfig) {
        self.config = config;
    }

    /// Sizes the reserve for one call that makes `max_attempts` attempts, including the first.
    pub(crate) const fn with_reserve_for(mut self, max_attempts: u32) -> Self {
        self.max_attempts = max_attempts;
        self
    }

    /// Returns how many attempts this budget allows a single call, whose attempts after the first
    /// start after `delays` and all fail at once.
    pub(crate) fn attempts_of_one_call(mut self, delays: impl Iterator<Item = Duration>) -> u32 {
        let mut now = Duration::ZERO;
        let mut attempts = 1;
        self.deposit(now);

        for delay in delays {
            if !self.try_withdraw(now) {
                break;
            }
            now = now.saturating_add(delay);
            attempts += 1;
        }

        attempts
    }

    /// Records a call made at `now`. Call this for the first attempt only, not for retries.
    pub fn deposit(&mut self, now: Duration) {
        self.advance(now);
        self.deposit_in_current_bucket(1);
    }

    /// Records `calls` calls at the latest time seen, without advancing the window.
    pub(super) fn deposit_in_current_bucket(&mut self, calls: u32) {
        let bucket = &mut self.buckets[slot(self.current_index)];
        let calls = calls.min(u32::MAX - bucket.calls);
        bucket.calls += calls;
        self.calls += u64::from(calls);
        self.assert_sums();
    }

    pub(super) fn calls_in_current_bucket(&self) -> u32 {
        self.buckets[slot(self.current_index)].calls
    }

    /// Withdraws one retry at `now`. Returns `false`, and withdraws nothing, if the budget is
    /// exhausted.
    ///
    /// If the retry is not made, for example because the call is dropped during the backoff delay,
    /// call [`refund`](Self::refund).
    #[must_use]
    pub fn try_withdraw(&mut self, now: Duration) -> bool {
        if self.available(now) == 0 {
            return false;
        }

        let bucket = &mut self.buckets[slot(self.current_index)];
        let Some(retries) = bucket.retries.checked_add(1) else {
            return false;
        };

        bucket.retries = retries;
        self.retries += 1;
        self.assert_sums();
        true
    }

    /// Refunds an unused retry that [`try_withdraw`](Self::try_withdraw) granted at `withdrawn_at`.
    ///
    /// The refund is ignored if the withdrawal has already left the window. Withdrawals in the same
    /// 100 ms bucket are interchangeable.
    pub fn refund(&mut self, withdrawn_at: Duration) {
        let first = bucket_index(withdrawn_at).min(self.current_index);
        if self.current_index - first >= BUCKETS as u64 {
            return;
        }

        // A withdrawal with a stale timestamp was recorded in a later bucket, so search forward.
        for index in first..=self.current_index {
            let bucket = &mut self.buckets[slot(index)];
            if bucket.retries > 0 {
                bucket.retries -= 1;
                self.retries -= 1;
                break;
            }
        }

        self.assert_sums();
    }

    /// Returns the number of retries that could be withdrawn at `now` without further deposits, for
    /// use in a gauge.
    #[must_use]
    pub fn available(&mut self, now: Duration) -> u64 {
        self.advance(now);

        // The conversion of `calls` is exact, because it is at most BUCKETS × u32::MAX. The cast
        // of the result converts NaN to 0.
        let by_ratio = ratio::floor_of(self.config.ratio.clamp(0.0, 1.0), self.calls as f64) as u64;
        let reserve = match self.config.min_per_second {
            None => self.max_attempts.saturating_sub(1).into(),
            Some(_) => 0,
        };
        let in_window = by_ratio.max(reserve).saturating_sub(self.retries);
        let in_second = self
            .config
            .minimum()
            .saturating_sub(self.retries_in_last_second());

        // Every retry counts against all allowances, so they are not additive.
        in_window.max(in_second)
    }

    /// Returns whether the window contains any retries at `now`.
    pub(crate) fn has_retries(&mut self, now: Duration) -> bool {
        self.advance(now);
        self.retries > 0
    }

    /// Advances the window to `now` and clears the expired buckets.
    fn advance(&mut self, now: Duration) {
        let current_index = bucket_index(now).max(self.current_index);

        // After a jump longer than the window, clear each bucket exactly once.
        let first = current_index
            .saturating_sub(BUCKETS as u64 - 1)
            .max(self.current_index + 1);
        for index in first..=current_index {
            let bucket = &mut self.buckets[slot(index)];
            self.calls -= u64::from(bucket.calls);
            self.retries -= u64::from(bucket.retries);
            *bucket = Bucket::EMPTY;
        }

        self.current_index = current_index;
    }

    fn retries_in_last_second(&self) -> u64 {
        let first = self.current_index.saturating_sub(BUCKETS_PER_SECOND - 1);
        (first..=self.current_index)
            .map(|index| u64::from(self.buckets[slot(index)].retries))
            .sum()
    }

    /// Asserts that the totals match the buckets. Debug builds only, because it scans every bucket.
    fn assert_sums(&self) {
        let sum = |count: fn(&Bucket) -> u32| -> u64 {
            self.buckets
                .iter()
                .map(|bucket| u64::from(count(bucket)))
                .sum()
        };
        debug_assert_eq!(
            self.calls,
            sum(|bucket| bucket.calls),
            "the total of calls must match the buckets"
        );
        debug_assert_eq!(
            self.retries,
            sum(|bucket| bucket.retries),
            "the total of retries must match the buckets"
        );
    }
}

/// Shows the totals as of the latest time seen, without the individual buckets.
impl fmt::Debug for RetryBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RetryBudget")
            .field("calls", &self.calls)
            .field("retries", &self.retries)
            .finish_non_exhaustive()
    }
}

/// Returns the index of the bucket that contains `now`. The index saturates after about 50 billion
/// years.
fn bucket_index(now: Duration) -> u64 {
    // `subsec_nanos` is below one second, so the result is less than `BUCKETS_PER_SECOND`.
    let subsec_index = u64::from(now.subsec_nanos()) * BUCKETS_PER_SECOND / 1_000_000_000;
    now.as_secs()
        .saturating_mul(BUCKETS_PER_SECOND)
        .saturating_add(subsec_index)
        .min(u64::MAX - 1)
}

fn slot(index: u64) -> usize {
    // The remainder is less than `BUCKETS`, so the cast is lossless.
    (index % BUCKETS as u64) as usize
}

#[cfg(test)]
mod tests {
    use greenroom_support::effort;
    use proptest::prelude::*;

    use super::*;
    use crate::test_support::ms;

    #[test]
    fn default_is_20_percent_and_three_per_second() {
        for (calls, granted) in [(0, 3), (100, 20)] {
            let mut budget = budget_with_deposits(RetryBudgetConfig::default(), calls, secs(1));
            assert_eq!(drain(&mut budget, secs(1), 99), granted);
        }
    }

    #[test]
    fn ratio_is_exact() {
        for calls in [3, 7, 100] {
            for retries in 0..=calls {
                let config = ratio_only(f64::from(retries) / f64::from(calls));
                let mut budget = budget_with_deposits(config, calls, secs(1));
                assert_eq!(budget.available(secs(1)), u64::from(retries), "of {calls}");
            }
        }
    }

    #[test]
    fn invalid_ratio_is_clamped() {
        let available = |ratio| budget_with_deposits(ratio_only(ratio), 9, ms(0)).available(ms(0));
        assert_eq!([-0.1, f64::NEG_INFINITY, f64::NAN].map(available), [0; 3]);
        assert_eq!([1.1, f64::INFINITY].map(available), [9; 2]);
    }

    #[test]
    fn reserve_returns_only_after_retries_have_left_the_window() {
        let mut budget = RetryBudget::new(RetryBudgetConfig::default()).with_reserve_for(10);
        assert_eq!(drain(&mut budget, secs(0), 99), 9);

        for second in 1..40 {
            assert_eq!(drain(&mut budget, secs(second), 99), 3, "second {second}");
        }

        assert_eq!(drain(&mut budget, secs(49), 99), 9);
        budget.reconfigure(RetryBudgetConfig::default().min_per_second(3));
        assert_eq!(drain(&mut budget, secs(99), 99), 3);
    }

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    fn budget_with_deposits(config: RetryBudgetConfig, calls: u32, now: Duration) -> RetryBudget {
        let mut budget = RetryBudget::new(config);
        for _ in 0..calls {
            budget.deposit(now);
        }
        budget
    }

    /// Withdraws up to `limit` retries at `now` and returns how many were granted.
    fn drain(budget: &mut RetryBudget, now: Duration, limit: usize) -> usize {
        (0..limit).take_while(|_| budget.try_withdraw(now)).count()
    }

    fn ratio_only(ratio: f64) -> RetryBudgetConfig {
        RetryBudgetConfig::ratio(ratio).min_per_second(0)
    }

    #[test]
    fn reconfigure_keeps_deposits_and_withdrawals() {
        let mut budget = budget_with_deposits(ratio_only(0.2), 100, secs(3));
        assert_eq!(drain(&mut budget, secs(3), 999), 20);

        budget.reconfigure(ratio_only(0.5));
        assert_eq!(drain(&mut budget, secs(3), 999), 30);

        budget.reconfigure(ratio_only(0.4));
        assert_eq!(drain(&mut budget, secs(3), 999), 0);
    }

    #[test]
    fn retries_are_limited_to_ratio_of_calls() {
        for (calls, granted) in [(0, 0), (4, 0), (5, 1), (9, 1), (10, 2), (1_000, 200)] {
            let mut budget = budget_with_deposits(ratio_only(0.2), calls, secs(3));
            assert_eq!(drain(&mut budget, secs(3), 999), granted, "{calls} calls");
        }
    }

    #[test]
    fn low_traffic_gets_min_per_second() {
        let mut budget = budget_with_deposits(RetryBudgetConfig::ratio(0.2), 1, secs(0));
        for second in 0..40 {
            assert_eq!(drain(&mut budget, secs(second), 99), 3, "second {second}");
        }
    }

    #[test]
    fn min_per_second_uses_sliding_window() {
        let mut budget = RetryBudget::new(RetryBudgetConfig::ratio(0.0));
        assert_eq!(drain(&mut budget, ms(900), 99), 3);
        assert_eq!(drain(&mut budget, ms(1_000), 99), 0);
        assert_eq!(drain(&mut budget, ms(1_899), 99), 0);
        assert_eq!(drain(&mut budget, ms(1_900), 99), 3);
    }

    #[test]
    fn ratio_and_minimum_are_not_additive() {
        let mut budget = budget_with_deposits(RetryBudgetConfig::ratio(0.2), 100, secs(5));
        assert_eq!(drain(&mut budget, secs(5), 99), 20);
        let mut budget = budget_with_deposits(RetryBudgetConfig::ratio(0.2), 10, secs(5));
        assert_eq!(drain(&mut budget, secs(5), 99), 3);
    }

    #[test]
    fn minimum_applies_after_ratio_is_exhausted() {
        let mut budget = budget_with_deposits(RetryBudgetConfig::ratio(0.2), 100, secs(5));
        assert_eq!(drain(&mut budget, secs(5), 99), 20);
        assert_eq!(drain(&mut budget, secs(6), 99), 3);
    }

    #[test]
    fn calls_and_retries_expire_after_ten_seconds() {
        let mut budget = budget_with_deposits(ratio_only(1.0), 2, ms(50));
        assert!(budget.try_withdraw(ms(9_999)));
        assert!(
            !budget.clone().try_withdraw(ms(10_000)),
            "the deposits must expire after 10 s"
        );

        for _ in 0..2 {
            budget.deposit(ms(19_800));
        }

        assert_eq!(drain(&mut budget.clone(), ms(19_899), 99), 1);
        assert_eq!(
            drain(&mut budget, ms(19_900), 99),
            2,
            "the earlier retry must expire after 10 s"
        );
    }

    #[test]
    fn failed_withdrawal_changes_nothing() {
        let mut budget = budget_with_deposits(ratio_only(0.5), 3, secs(1));
        assert_eq!(drain(&mut budget, secs(1), 99), 1);

        for _ in 0..50 {
            assert!(!budget.try_withdraw(secs(1)));
        }

        budget.deposit(secs(1));
        assert!(budget.try_withdraw(secs(1)));
    }

    #[test]
    fn refunded_retry_can_be_withdrawn_again() {
        let mut budget = RetryBudget::new(RetryBudgetConfig::ratio(0.0));
        assert_eq!(drain(&mut budget, secs(1), 99), 3);
        budget.refund(secs(1));
        assert_eq!(drain(&mut budget, ms(1_500), 99), 1);
    }

    #[test]
    fn refund_of_expired_withdrawal_is_ignored() {
        let mut budget = budget_with_deposits(ratio_only(1.0), 1, secs(1));
        assert!(budget.try_withdraw(secs(1)));

        budget.deposit(secs(11));
        assert!(budget.try_withdraw(secs(11)));

        budget.refund(secs(1));
        assert!(!budget.try_withdraw(secs(11)));
    }

    #[test]
    fn refund_without_withdrawal_is_ignored() {
        let mut budget = budget_with_deposits(ratio_only(1.0), 1, secs(1));
        budget.refund(secs(1));
        budget.refund(Duration::MAX);
        assert_eq!(drain(&mut budget, secs(1), 99), 1);
    }

    #[test]
    fn withdrawal_with_stale_timestamp_can_be_refunded() {
        let mut budget = budget_with_deposits(ratio_only(1.0), 1, secs(5));
        assert!(budget.try_withdraw(secs(2)));
        budget.refund(secs(2));
        assert!(budget.try_withdraw(secs(5)));
    }

    #[test]
    fn stalled_clock_keeps_exact_balance() {
        let mut budget =
            budget_with_deposits(RetryBudgetConfig::ratio(0.2), 100_000, Duration::ZERO);
        assert_eq!(drain(&mut budget, Duration::ZERO, 1_000_000), 20_000);
    }

    #[test]
    fn backward_clock_is_clamped_to_latest() {
        let mut budget = budget_with_deposits(ratio_only(0.2), 5, secs(100));
        assert!(budget.try_withdraw(secs(1)));
        assert!(
            !budget.try_withdraw(secs(100)),
            "the withdrawal must be recorded at 100 s, not at 1 s"
        );

        for _ in 0..5 {
            budget.deposit(Duration::ZERO);
        }

        assert!(budget.try_withdraw(secs(109)));
    }

    #[test]
    fn large_clock_jump_clears_window() {
        let year = secs(365 * 24 * 60 * 60);
        for jump in [secs(10), secs(11), year, 1_000 * year, Duration::MAX] {
            let mut budget = budget_with_deposits(ratio_only(1.0), 7, ms(10));
            assert_eq!(drain(&mut budget, ms(10), 3), 3);
            assert!(!budget.try_withdraw(jump), "jump of {jump:?}");

            budget.deposit(jump);
            assert_eq!(drain(&mut budget, jump, 99), 1, "jump of {jump:?}");

            budget.refund(jump);
            assert_eq!(drain(&mut budget, jump, 99), 1, "jump of {jump:?}");
        }
    }

    #[test]
    fn saturated_bucket_rejects_and_keeps_totals_consistent() {
        let mut budget = RetryBudget::new(RetryBudgetConfig::ratio(1.0));
        let full = u32::MAX;
        for bucket in &mut budget.buckets[..2] {
            bucket.calls = full;
        }

        budget.buckets[1].retries = full;
        budget.current_index = 1;
        budget.calls = 2 * u64::from(full);
        budget.retries = u64::from(full);
        budget.deposit(ms(100));
        assert!(!budget.try_withdraw(ms(100)));
        assert!(budget.try_withdraw(ms(200)), "the next bucket is not full");

        budget.deposit(secs(20));
        assert_eq!((budget.calls, budget.retries), (1, 0));
    }

    #[test]
    fn largest_counts_do_not_overflow() {
        let mut budget = RetryBudget::new(RetryBudgetConfig::ratio(1.0).min_per_second(u32::MAX));
        let full = u32::MAX;
        budget.buckets = [Bucket {
            calls: full,
            retries: full,
        }; BUCKETS];

        let sum = BUCKETS as u64 * u64::from(full);
        budget.calls = sum;
        budget.retries = sum;
        budget.current_index = 99;
        assert!(!budget.try_withdraw(ms(9_900)));
    }

    #[test]
    fn debug_output_shows_the_sums() {
        let budget = budget_with_deposits(RetryBudgetConfig::default(), 2, secs(1));
        assert_eq!(
            format!("{budget:?}"),
            "RetryBudget { calls: 2, retries: 0, .. }"
        );
    }

    /// A reference model that stores every timestamp in nanoseconds and counts by linear search.
    #[derive(Clone)]
    struct Model {
        config: RetryBudgetConfig,
        last_now: u128,
        calls: Vec<u128>,
        retries: Vec<u128>,
    }

    const TENTH: u128 = 100_000_000;

    impl Model {
        fn new(config: RetryBudgetConfig) -> Self {
            Self {
                config,
                last_now: 0,
                calls: Vec::new(),
                retries: Vec::new(),
            }
        }

        fn advance_clock(&mut self, now: Duration) -> u128 {
            self.last_now = self.last_now.max(now.as_nanos());
            self.last_now
        }

        /// Counts the `instants` in the last `tenths` buckets of 100 ms, including the current one.
        fn count_within(&self, instants: &[u128], tenths: u128) -> u128 {
            let recent = |at: &&u128| **at / TENTH + tenths > self.last_now / TENTH;
            instants.iter().filter(recent).count() as u128
        }

        fn try_withdraw(&mut self, now: Duration) -> bool {
            let now = self.advance_clock(now);
            let calls = self.count_within(&self.calls, 100) as f64;
            let retries = (self.count_within(&self.retries, 100) + 1) as f64;
            let granted = retries / calls <= self.config.ratio
                || self.count_within(&self.retries, 10) < u128::from(self.config.minimum());
            if granted {
                self.retries.push(now);
            }

            granted
        }
    }

    #[derive(Debug, Clone, Copy)]
    enum Step {
        Deposit,
        Withdraw,
        /// Refunds the withdrawal at this index, modulo their number.
        Refund(usize),
        Forward(u64),
        Back(u64),
    }

    /// A budget and the reference model, which receive the same steps.
    #[derive(Clone)]
    struct Harness {
        budget: RetryBudget,
        model: Model,
        now: Duration,
    }

    impl Harness {
        fn new(config: RetryBudgetConfig) -> Self {
            Self {
                budget: RetryBudget::new(config),
                model: Model::new(config),
                now: Duration::ZERO,
            }
        }

        fn apply(&mut self, step: Step) {
            let budget = &mut self.budget;
            let model = &mut self.model;
            match step {
                Step::Deposit => {
                    budget.deposit(self.now);
                    let clamped = model.advance_clock(self.now);
                    model.calls.push(clamped);
                }
                Step::Withdraw => {
                    assert_eq!(budget.try_withdraw(self.now), model.try_withdraw(self.now));
                }
                Step::Refund(index) if !model.retries.is_empty() => {
                    let index = index % model.retries.len();
                    let at = model.retries.remove(index);
                    budget.refund(Duration::from_nanos(at as u64));
                }
                Step::Refund(_) => {}
                Step::Forward(millis) => self.now += ms(millis),
                Step::Back(millis) => self.now = self.now.saturating_sub(ms(millis)),
            }

            let in_window = |instants| model.count_within(instants, 100);
            assert_eq!(u128::from(budget.calls), in_window(&model.calls));
            assert_eq!(u128::from(budget.retries), in_window(&model.retries));
        }

        /// Explores all sequences of `depth` steps from this state and returns their number.
        fn explore(&self, depth: usize) -> usize {
            const STEPS: [Step; 6] = [
                Step::Deposit,
                Step::Withdraw,
                Step::Refund(0),
                Step::Forward(100),
                Step::Forward(900),
                Step::Forward(9_000),
            ];

            if depth == 0 {
                return 1;
            }

            let next = STEPS.map(|step| {
                let mut next = self.clone();
                next.apply(step);
                next.explore(depth - 1)
            });
            next.into_iter().sum()
        }
    }

    #[test]
    fn all_short_sequences_match_model() {
        for (ratio, min_per_second) in [(0.5, 0), (0.0, 1), (1.0, 1)] {
            let config = RetryBudgetConfig::ratio(ratio).min_per_second(min_per_second);
            assert_eq!(Harness::new(config).explore(6), 46_656);
        }
    }

    fn any_step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => Just(Step::Deposit),
            4 => Just(Step::Withdraw),
            1 => any::<usize>().prop_map(Step::Refund),
            3 => (0_u64..700).prop_map(Step::Forward),
            1 => (700_u64..15_000).prop_map(Step::Forward),
            1 => (0_u64..3_000).prop_map(Step::Back),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(effort::cases(256)))]

        #[test]
        fn random_sequences_match_model(
            ratio in prop_oneof![Just(0.0), Just(0.2), 0.0..1.0, Just(1.0)],
            min_per_second in 0_u32..5,
            steps in prop::collection::vec(any_step(), 0..400),
        ) {
            let config = RetryBudgetConfig::ratio(ratio).min_per_second(min_per_second);
            let mut harness = Harness::new(config);
            for step in steps {
                harness.apply(step);
            }
            let Harness { mut budget, now, .. } = harness;
            let available = budget.available(now);
            let withdrawn = (0..).take_while(|_| budget.try_withdraw(now)).count();
            prop_assert_eq!(available, withdrawn as u64);
        }

        #[test]
        fn retries_stay_within_ratio_or_minimum(
            min_per_second in 0_u32..5,
            steps in prop::collection::vec((0_u64..400, 0_u32..8, 0_u32..8), 1..200),
        ) {
            let config = RetryBudgetConfig::ratio(0.2).min_per_second(min_per_second);
            let mut budget = RetryBudget::new(config);
            let (mut now, mut calls, mut retries) = (secs(20), Vec::new(), Vec::new());
            for (gap, deposits, withdrawals) in steps {
                now += ms(gap);
                for _ in 0..deposits {
                    budget.deposit(now);
                    calls.push(now);
                }
                for _ in 0..withdrawals {
                    if budget.try_withdraw(now) {
                        retries.push(now);
                        // The bucketed window covers between 9.9 s and 10 s. With exact timestamps,
                        // use the longer interval for calls and the shorter for retries.
                        let count_since = |list: &[Duration], window| {
                            list.iter().filter(|at| now - **at < window).count() as u32
                        };
                        let within_ratio =
                            count_since(&retries, ms(9_900)) * 5 <= count_since(&calls, secs(10));
                        prop_assert!(
                            within_ratio || count_since(&retries, ms(900)) <= min_per_second
                        );
                    }
                }
            }
        }

        #[test]
        fn arbitrary_timestamps_do_not_panic(
            times in prop::collection::vec((any::<u64>(), 0_u32..64, 0_u32..1_000_000_000), 0..40),
        ) {
            let mut budget = RetryBudget::new(RetryBudgetConfig::default());
            for (secs, shift, nanos) in times {
                let now = Duration::new(secs >> shift, nanos);
                budget.deposit(now);
                let _ = budget.try_withdraw(now);
                budget.refund(now);
            }
        }
    }
}
