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

/// A rate limiter for a repeated warning, which admits a fixed number per interval for each key
/// `K`. Default: one per 30 s.
#[derive(Debug)]
pub struct WarningLimiter<K = ()> {
    interval: Duration,
    lines_per_interval: u32,
    windows: BTreeMap<K, Window>,
    suppressed: u64,
}

/// The current interval of one key, which its first warning starts.
#[derive(Debug)]
struct Window {
    start: Instant,
    lines: u32,
}

impl<K> WarningLimiter<K> {
    /// Creates a limiter that admits the first warning at once, and then one per `interval`.
    #[must_use]
    pub const fn new(interval: Duration) -> Self {
        Self {
            interval,
            lines_per_interval: 1,
            windows: BTreeMap::new(),
            suppressed: 0,
        }
    }

    /// Creates a limiter that admits `lines` warnings per second, for events that are each worth a
    /// line unless they come in a flood.
    #[must_use]
    pub fn per_second(lines: u32) -> Self {
        Self {
            lines_per_interval: lines,
            ..Self::new(Duration::from_secs(1))
        }
    }

    /// Admits the next warning at once. Returns whether one was admitted since the last reset, in
    /// which case the caller usually logs that the problem has ended.
    pub fn reset(&mut self) -> bool {
        self.suppressed = 0;
        !mem::take(&mut self.windows).is_empty()
    }
}

impl<K: Ord> WarningLimiter<K> {
    /// Returns `None` if the warning about `key` must be suppressed. Otherwise returns how many
    /// warnings, of any key, were suppressed since the last admitted one.
    pub fn admit_key(&mut self, key: K) -> Option<u64> {
        let now = Instant::now();
        self.windows
            .retain(|_, window| now - window.start < self.interval);

        let has_room = match self.windows.get(&key) {
            Some(window) => window.lines < self.lines_per_interval,
            None => self.windows.len() < MAX_KEYS,
        };
        if !has_room {
            self.suppressed += 1;
            return None;
        }

        let window = self.windows.entry(key).or_insert(Window {
            start: now,
            lines: 0,
        });
        window.lines += 1;
        Some(mem::take(&mut self.suppressed))
    }
}

impl WarningLimiter {
    /// Suppresses warnings for one interval from now, for a wait that is normal at first.
    #[must_use]
    pub fn delayed(mut self) -> Self {
        let exhausted = Window {
            start: Instant::now(),
            lines: self.lines_per_interval,
        };
        self.windows.insert((), exhausted);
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
    async fn burst_is_suppressed_and_counted_in_the_next_window() {
        let mut warnings = WarningLimiter::per_second(10);
        assert_eq!((0..100).filter_map(|_| warnings.admit()).count(), 10);

        sleep(Duration::from_secs(1)).await;
        assert_eq!(warnings.admit(), Some(90));
        assert_eq!(warnings.admit(), Some(0));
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
