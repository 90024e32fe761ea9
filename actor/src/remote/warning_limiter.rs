//! [`WarningLimiter`]: limits how often a repeated warning is logged.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use tokio::time::Instant;

/// How long a warning suppresses its repeats by default. A lasting problem stays visible in the
/// recent log without filling it.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);

/// The maximum number of keys that are admitted per interval. It bounds memory and log volume if a
/// peer controls the keys.
const MAX_KEYS: usize = 128;

/// A rate limiter for a repeated warning, which admits one per interval for each key `K`. Default:
/// one per 30 s.
#[derive(Debug)]
pub struct WarningLimiter<K = ()> {
    interval: Duration,
    admitted_at: BTreeMap<K, Instant>,
    suppressed: u64,
}

impl<K> WarningLimiter<K> {
    /// Creates a limiter that admits the first warning at once, and then one per `interval`.
    #[must_use]
    pub const fn new(interval: Duration) -> Self {
        Self {
            interval,
            admitted_at: BTreeMap::new(),
            suppressed: 0,
        }
    }

    /// Admits the next warning at once. Returns whether one was admitted since the last reset, in
    /// which case the caller usually logs that the problem has ended.
    pub fn reset(&mut self) -> bool {
        self.suppressed = 0;
        !mem::take(&mut self.admitted_at).is_empty()
    }
}

impl<K: Ord> WarningLimiter<K> {
    /// Returns `None` if the warning about `key` must be suppressed. Otherwise returns how many
    /// warnings, of any key, were suppressed since the last admitted one.
    pub fn admit_key(&mut self, key: K) -> Option<u64> {
        let now = Instant::now();
        self.admitted_at.retain(|_, at| now - *at < self.interval);

        if self.admitted_at.len() >= MAX_KEYS || self.admitted_at.contains_key(&key) {
            self.suppressed += 1;
            return None;
        }

        self.admitted_at.insert(key, now);
        Some(mem::take(&mut self.suppressed))
    }
}

impl WarningLimiter {
    /// Suppresses warnings for one interval from now, for a wait that is normal at first.
    #[must_use]
    pub fn delayed(mut self) -> Self {
        self.admitted_at.insert((), Instant::now());
        self
    }

    /// Returns `None` if the warning must be suppressed. Otherwise returns how many warnings were
    /// suppressed since the last admitted one.
    pub fn admit(&mut self) -> Option<u64> {
        self.admit_key(())
    }
}

impl<K> Default for WarningLimiter<K> {
    fn default() -> Self {
        Self::new(DEFAULT_INTERVAL)
    }
}

#[cfg(all(test, not(greenroom_loom)))]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn warnings_are_limited_per_key_and_in_total() {
        let mut warnings = WarningLimiter::default();
        assert_eq!(warnings.admit_key(0), Some(0));
        assert_eq!(warnings.admit_key(0), None);
        assert_eq!(warnings.admit_key(1), Some(1));

        let flood = (2..1_000).filter_map(|key| warnings.admit_key(key));
        assert_eq!(flood.count(), MAX_KEYS - 2);

        sleep(DEFAULT_INTERVAL).await;
        assert_eq!(warnings.admit_key(0), Some(1_000 - MAX_KEYS as u64));
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_limiter_admits_after_an_interval_or_a_reset() {
        let mut warnings = WarningLimiter::default().delayed();
        assert_eq!(warnings.admit(), None);

        sleep(DEFAULT_INTERVAL).await;
        assert_eq!(warnings.admit(), Some(1));
        assert!(warnings.reset());
        assert!(!warnings.reset());
        assert_eq!(warnings.admit(), Some(0));
    }
}
