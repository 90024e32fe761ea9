//! Rate limiting for log lines, so that a burst cannot flood the log.

use std::time::Duration;

use tokio::time::Instant;

const MAX_LINES_PER_WINDOW: u32 = 10;
const WINDOW: Duration = Duration::from_secs(1);

/// A fixed-window rate limiter for log lines.
#[derive(Debug, Default)]
pub(crate) struct LogLimiter {
    window_start: Option<Instant>,
    lines: u32,
    suppressed: u64,
}

impl LogLimiter {
    /// Returns `None` if the line must be suppressed. Otherwise returns the number of lines
    /// suppressed since the last one that was logged.
    pub(crate) fn try_acquire(&mut self, now: Instant) -> Option<u64> {
        let is_new_window = self
            .window_start
            .is_none_or(|start| now.duration_since(start) >= WINDOW);
        if is_new_window {
            self.window_start = Some(now);
            self.lines = 0;
        }

        if self.lines == MAX_LINES_PER_WINDOW {
            self.suppressed += 1;
            return None;
        }

        self.lines += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn burst_is_suppressed_and_counted_in_the_next_window() {
        let mut limiter = LogLimiter::default();
        let now = Instant::now();
        let written = (0..100).filter_map(|_| limiter.try_acquire(now)).count();
        assert_eq!(written, MAX_LINES_PER_WINDOW as usize);
        assert_eq!(limiter.try_acquire(now + WINDOW), Some(90));
        assert_eq!(limiter.try_acquire(now + WINDOW), Some(0));
    }
}
