//! What the examples with several nodes share: processes of the same program, the ways between
//! them, and a screen with keys to make trouble.

mod cluster;
mod hosts;
mod job;
mod mortal;
mod net;
mod relay;
mod replica;
#[cfg(feature = "tui")]
mod screen;
mod seat;
mod signal;

pub use cluster::{Cluster, Place};
pub use job::{Ended, delegate, job};
pub use mortal::{Mortal, moment};
pub use net::Net;
pub use replica::{Begun, replica};
#[cfg(feature = "tui")]
pub use screen::{View, show};
pub use seat::Seat;
pub use signal::{stand_still, told_to_end};
