//! Instants that are too far away to be written down.

use std::time::Duration;

use tokio::time::Instant;

/// As good as never, and far from where adding to an instant overflows.
const FAR_FUTURE: Duration = Duration::from_secs(60 * 60 * 24 * 365);

/// This long from now; a time that no instant can express is a year.
pub(crate) fn instant_after(delay: Duration) -> Instant {
    saturating_instant_add(Instant::now(), delay)
}

/// This long from `start`, and a year where no instant can express that.
pub(crate) fn saturating_instant_add(start: Instant, delay: Duration) -> Instant {
    start
        .checked_add(delay)
        .unwrap_or_else(|| start + FAR_FUTURE)
}
