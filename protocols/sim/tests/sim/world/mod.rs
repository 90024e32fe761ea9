//! What can happen in a world: each fault has its effect, and each run can be repeated.

mod clocks;
mod disks;
mod links;
mod processes;
mod runs;
mod teller;

use std::time::Duration;

use greenroom_sim::{Effect, Fault, Link, NodeId, Received};
use teller::{Do, Pair, Teller, Told};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
