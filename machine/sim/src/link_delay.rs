//! [`LinkDelayModel`]: arrival times on a link, for callers that deliver the data themselves.

use std::time::Duration;

use greenroom_machine::SeededRng;

use crate::link::{Link, LinkKind};

/// The delay model of one direction of a stream, for use outside a [`World`](crate::World).
///
/// It only computes arrival times. The caller delivers the data, such as bytes between actors that
/// run in virtual time.
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_sim::{LinkDelayModel, Link};
///
/// let link = Link::stream(Duration::from_millis(10)..Duration::from_millis(50));
/// let mut arrivals = LinkDelayModel::new(7);
/// let first = arrivals.next_arrival(&link, Duration::ZERO);
/// let second = arrivals.next_arrival(&link, Duration::ZERO);
/// assert!(first >= Duration::from_millis(10) && second >= first);
/// ```
#[derive(Debug, Clone)]
pub struct LinkDelayModel {
    rng: SeededRng,
    last_arrival: Duration,
}

impl LinkDelayModel {
    /// Creates a link delay model with no messages in flight. All delays derive from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            rng: SeededRng::new(seed),
            last_arrival: Duration::ZERO,
        }
    }

    /// Returns the arrival time of data sent over `link` at `now`. Data never arrives before data
    /// sent earlier, even if that was sent over a different `link`.
    ///
    /// # Panics
    ///
    /// Panics if `link` is a datagram link, which does not guarantee delivery.
    pub fn next_arrival(&mut self, link: &Link, now: Duration) -> Duration {
        let is_stream = matches!(link.kind, LinkKind::Stream { .. });
        assert!(is_stream, "`LinkDelayModel` requires a stream link");

        let arrival = now + link.sample_delay(&mut self.rng);
        self.last_arrival = self.last_arrival.max(arrival);
        self.last_arrival
    }
}
