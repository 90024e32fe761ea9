//! Tests of `World`: each fault has its documented effect, and runs are reproducible.

mod clocks;
mod disks;
mod links;
mod processes;
mod runs;
mod scripted_node;

use std::time::Duration;

use greenroom_sim::{Effect, Fault, Link, NodeId, Received};
use scripted_node::{Observed, Pair, ScriptedInput, ScriptedNode};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
