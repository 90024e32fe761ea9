//! [`Budget`]: how many repeats there may be beside the calls themselves.

use std::fmt;
use std::time::Duration;

/// How many buckets make a second. The window slides by one of them at a time, so it is at most a
/// tenth of a second shorter than it says.
const BUCKETS_PER_SECOND: u64 = 10;

/// The buckets of the window of 10 s: long enough that a fifth of one call a second is a repeat,
/// short enough that a good minute does not pay for the bad one after it.
const BUCKETS: usize = 100;

/// How much of a share is the whole.
const MILLION: u64 = 1_000_000;

/// The default share: with it a service that fails every call gets 1.2 times its usual load, and
/// not the multiple that the attempts of one call would make of it.
const DEFAULT_RATIO: f64 = 0.2;

/// The default floor, in repeats a second: without one, a client with fewer than five calls in the
/// window could not repeat even one of them.
const DEFAULT_MIN_PER_SECOND: u32 = 3;

/// How many repeats there may be: a share of the first attempts, and at least so many a second.
///
/// A repeat is within the budget if either part has room for it:
///
/// - all repeats of the last 10 s, with it, are no more than the share of the calls of these 10 s;
/// - all repeats of the last second, with it, are no more than the floor.
///
/// So a busy client keeps to the share and a quiet one to the floor. The two are not added up:
/// whichever granted a repeat, it counts against both. The windows slide by tenths of a second.
///
/// Attempts bound what one call may cost; only a budget bounds what all calls cost together while a
/// service is down.
///
/// The default is a share of 20 % and a floor of 3 a second, which are Envoy's defaults and those
/// of failsafe-go. A value without state: [`Ledger`](super::Ledger) does the counting.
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
    pub(super) min_per_second: u32,
}

impl RetryBudgetConfig {
    /// A budget of `share` repeats for each first attempt, from 0 to 1, and of at least 3 a second.
    ///
    /// The share counts in millionths. Building one cannot fail;
    /// [`Retry::check`](super::Retry::check) says what is wrong. An unchecked share below 0 or NaN
    /// counts as 0, one above 1 as 1.
    #[must_use]
    pub const fn ratio(ratio: f64) -> Self {
        Self {
            ratio,
            min_per_second: DEFAULT_MIN_PER_SECOND,
        }
    }

    /// Sets how many repeats a second there may be whatever the share says. 3 by default, so that a
    /// quiet client can repeat at all.
    ///
    /// With zero, a client can repeat nothing until it has made 1 / share calls within 10 s.
    #[must_use]
    pub const fn min_per_second(mut self, retries: u32) -> Self {
        self.min_per_second = retries;
        self
    }

    /// The share, where it is none.
    pub(crate) fn invalid_ratio(self) -> Option<f64> {
        let valid = (0.0..=1.0).contains(&self.ratio);
        (!valid).then_some(self.ratio)
    }

    /// Whether it never grants anything.
    pub(crate) fn is_empty(self) -> bool {
        self.ratio_ppm() == 0 && self.min_per_second == 0
    }

    /// The share in millionths, so that the counting needs no fractions.
    fn ratio_ppm(self) -> u64 {
        // The conversion makes 0 of NaN.
        (self.ratio.clamp(0.0, 1.0) * 1e6).round() as u64
    }
}

/// A share of 20 %, at least 3 a second.
impl Default for RetryBudgetConfig {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl RetryBudgetConfig {
    /// The default, for constant contexts.
    pub(super) const DEFAULT: Self = Self::ratio(DEFAULT_RATIO);
}

/// Counts calls and repeats over a sliding window of 10 s, and grants repeats by a [`Budget`].
///
/// A pure machine: it takes the time as an argument and wakes nobody. One ledger serves all that
/// repeats calls to the same place, retry and hedge alike: each of them
/// [records](Self::record_call) a call once, however often it is attempted, and
/// [withdraws](Self::try_withdraw) before each repeat.
///
/// Times are durations since the clock's origin. A time lower than one seen before counts as that
/// one, so a clock that goes back neither frees nor loses anything. However far the clock jumps,
/// nothing takes more than a hundred small steps, and nothing is allocated.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::retry::{RetryBudgetConfig, RetryBudget};
///
/// let mut ledger = RetryBudget::new(RetryBudgetConfig::ratio(0.5).min_per_second(0));
/// let now = Duration::from_secs(7);
/// for _ in 0..4 {
///     ledger.deposit(now);
/// }
/// assert!(ledger.try_withdraw(now));
/// assert!(ledger.try_withdraw(now));
/// assert!(!ledger.try_withdraw(now), "two repeats are half of four calls");
/// ```
#[derive(Clone)]
pub struct RetryBudget {
    ratio_ppm: u64,
    min_per_second: u64,
    /// The number of the newest bucket, counted from the clock's origin. Never falls.
    current_index: u64,
    /// Bucket `n` is at `n % BUCKETS`; those that are too old are zero.
    buckets: [Bucket; BUCKETS],
    /// The sum of all buckets.
    calls: u64,
    /// The sum of all buckets.
    retries: u64,
}

/// What began within a tenth of a second. Counts stop at their maximum.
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
    /// A ledger without entries.
    #[must_use]
    pub fn new(config: RetryBudgetConfig) -> Self {
        Self {
            ratio_ppm: config.ratio_ppm(),
            min_per_second: u64::from(config.min_per_second),
            current_index: 0,
            buckets: [Bucket::EMPTY; BUCKETS],
            calls: 0,
            retries: 0,
        }
    }

    /// Grants by another budget from now on. What was recorded and withdrawn counts against it.
    pub fn reconfigure(&mut self, config: RetryBudgetConfig) {
        self.ratio_ppm = config.ratio_ppm();
        self.min_per_second = u64::from(config.min_per_second);
    }

    /// Records that a call was made: its first attempt, and none of its repeats.
    pub fn deposit(&mut self, now: Duration) {
        self.advance(now);
        let bucket = &mut self.buckets[slot(self.current_index)];
        if let Some(calls) = bucket.calls.checked_add(1) {
            bucket.calls = calls;
            self.calls += 1;
        }
        self.assert_sums();
    }

    /// Withdraws one repeat, if the budget has room for it. Otherwise nothing changes.
    ///
    /// Whoever withdraws and then does not repeat (the call is dropped while it waits) should
    /// [give back](Self::give_back).
    #[must_use]
    pub fn try_withdraw(&mut self, now: Duration) -> bool {
        self.advance(now);
        // Neither product overflows: a sum is at most BUCKETS × u32::MAX.
        let within_ratio = (self.retries + 1) * MILLION <= self.calls * self.ratio_ppm;
        if !within_ratio && self.retries_in_last_second() >= self.min_per_second {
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

    /// Gives back what [`try_withdraw`](Self::try_withdraw) granted at the time `withdrawn`, and
    /// what was then not used.
    ///
    /// What has left the window counts no more, and nothing is given back for it. Of repeats
    /// withdrawn within the same tenth of a second any one is as good as the other.
    pub fn refund(&mut self, withdrawn_at: Duration) {
        let first = bucket_index(withdrawn_at).min(self.current_index);
        if self.current_index - first >= BUCKETS as u64 {
            return;
        }
        // A time that lay before one seen already was booked later than it says.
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

    /// How many repeats the budget has room for at `now`, if no call comes meanwhile: for a gauge.
    #[must_use]
    pub fn available(&mut self, now: Duration) -> u64 {
        self.advance(now);
        let by_ratio = (self.calls * self.ratio_ppm / MILLION).saturating_sub(self.retries);
        let by_minimum = self
            .min_per_second
            .saturating_sub(self.retries_in_last_second());
        // Whichever grants a repeat, it counts against both.
        by_ratio.max(by_minimum)
    }

    /// Whether there were repeats within the window.
    pub(crate) fn has_retries(&mut self, now: Duration) -> bool {
        self.advance(now);
        self.retries > 0
    }

    /// Empties the buckets that leave the window until `now`.
    fn advance(&mut self, now: Duration) {
        let current_index = bucket_index(now).max(self.current_index);
        // Past a whole window, every bucket is emptied once and none twice.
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

    /// The sums are those of the buckets. Only where debug assertions are on: it looks at each.
    fn assert_sums(&self) {
        let sum = |count: fn(&Bucket) -> u32| -> u64 {
            self.buckets
                .iter()
                .map(|bucket| u64::from(count(bucket)))
                .sum()
        };
        debug_assert_eq!(self.calls, sum(|bucket| bucket.calls));
        debug_assert_eq!(self.retries, sum(|bucket| bucket.retries));
    }
}

/// Shows what the window holds as of the last time seen, without the single buckets.
impl fmt::Debug for RetryBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RetryBudget")
            .field("calls", &self.calls)
            .field("retries", &self.retries)
            .finish_non_exhaustive()
    }
}

/// The number of the bucket of a time. The last number takes all that is after it, which begins in
/// some fifty thousand million years.
fn bucket_index(now: Duration) -> u64 {
    // Below one second, so the division gives less than BUCKETS_PER_SECOND.
    let subsec_index = u64::from(now.subsec_nanos()) * BUCKETS_PER_SECOND / 1_000_000_000;
    now.as_secs()
        .saturating_mul(BUCKETS_PER_SECOND)
        .saturating_add(subsec_index)
        .min(u64::MAX - 1)
}

fn slot(index: u64) -> usize {
    // Less than BUCKETS, so it fits.
    (index % BUCKETS as u64) as usize
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn default_is_20_percent_and_three_per_second() {
        assert_eq!(
            RetryBudgetConfig::default(),
            RetryBudgetConfig::ratio(0.2).min_per_second(3)
        );
    }

    #[test]
    fn ratio_converts_to_ppm() {
        for (ratio, expected) in [
            (0.0, 0),
            (1e-6, 1),
            (0.000249, 249),
            (0.2, 200_000),
            (1.0, 1_000_000),
        ] {
            assert_eq!(
                RetryBudgetConfig::ratio(ratio).ratio_ppm(),
                expected,
                "{ratio}"
            );
        }
    }

    #[test]
    fn invalid_ratio_is_clamped() {
        let clamped_to_zero = [-0.1, f64::NEG_INFINITY, f64::NAN];
        assert!(
            clamped_to_zero
                .iter()
                .all(|ratio| RetryBudgetConfig::ratio(*ratio).ratio_ppm() == 0)
        );
        let clamped_to_one = [1.1, f64::INFINITY];
        assert!(
            clamped_to_one
                .iter()
                .all(|ratio| RetryBudgetConfig::ratio(*ratio).ratio_ppm() == 1_000_000)
        );
    }

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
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

    /// How many repeats are granted at once, at most `limit`.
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
            "the calls are gone"
        );
        for _ in 0..2 {
            budget.deposit(ms(19_800));
        }
        assert_eq!(drain(&mut budget.clone(), ms(19_899), 99), 1);
        assert_eq!(drain(&mut budget, ms(19_900), 99), 2, "the repeat is gone");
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
            "booked at 100 s and not at 1 s"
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
        (budget.calls, budget.retries) = (2 * u64::from(full), u64::from(full));
        budget.deposit(ms(100));
        assert!(!budget.try_withdraw(ms(100)));
        assert!(budget.try_withdraw(ms(200)), "the next bucket has room");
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
        (budget.calls, budget.retries, budget.current_index) = (sum, sum, 99);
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

    /// The definition: a list of instants, in nanoseconds, that is searched through each time.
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

        /// How many lie within so many tenths of a second, of which the latest is the last.
        fn count_within(&self, instants: &[u128], tenths: u128) -> u128 {
            let recent = |at: &&u128| **at / TENTH + tenths > self.last_now / TENTH;
            instants.iter().filter(recent).count() as u128
        }

        fn try_withdraw(&mut self, now: Duration) -> bool {
            let now = self.advance_clock(now);
            let allowed = self.count_within(&self.calls, 100) * u128::from(self.config.ratio_ppm());
            let granted = (self.count_within(&self.retries, 100) + 1) * 1_000_000 <= allowed
                || self.count_within(&self.retries, 10) < u128::from(self.config.min_per_second);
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
        /// Gives back one of the withdrawals, by its place in the list.
        Refund(usize),
        Forward(u64),
        Back(u64),
    }

    /// The machine and its definition, taking the same steps.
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
            let (budget, model) = (&mut self.budget, &mut self.model);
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

        /// Follows all runs of so many steps from here, and counts them.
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
                        // On the exact times: the window is shorter than 10 s, so calls are those
                        // of 10 s at most; of repeats a tenth of a second may be forgotten.
                        let count_since = |list: &[Duration], window| {
                            list.iter().filter(|at| now - **at < window).count() as u32
                        };
                        let within_ratio = count_since(&retries, ms(9_900)) * 5 <= count_since(&calls, secs(10));
                        prop_assert!(within_ratio || count_since(&retries, ms(900)) <= min_per_second);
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
