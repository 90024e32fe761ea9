//! [`Arrivals`]: when what goes over a link arrives, for those who move it themselves.

use std::time::Duration;

use greenroom_machine::SeededRng;

use crate::link::{Link, LinkKind};

/// One direction of a stream outside of a [`World`](crate::World): bytes, say, between actors that
/// run in virtual time. It says when they arrive, and the caller sees to it that they do.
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
    /// When the last one arrives.
    last_arrival: Duration,
}

impl LinkDelayModel {
    /// Nothing is on its way yet. All that chance decides comes from the seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            rng: SeededRng::new(seed),
            last_arrival: Duration::ZERO,
        }
    }

    /// When something arrives that is sent now: never before what was sent before it, also where
    /// the link was another one then.
    ///
    /// # Panics
    ///
    /// For datagrams, which need not arrive.
    pub fn next_arrival(&mut self, link: &Link, now: Duration) -> Duration {
        let is_stream = matches!(link.kind, LinkKind::Stream { .. });
        assert!(is_stream, "datagrams have no order");
        self.last_arrival = self
            .last_arrival
            .max(now + link.sample_delay(&mut self.rng));
        self.last_arrival
    }
}
