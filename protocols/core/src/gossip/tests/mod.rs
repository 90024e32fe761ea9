//! Gossip tests, on a manually driven node and on simulated clusters.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::{Machine, NodeGeneration, NodeName};
use greenroom_sim::{NodeId, for_seeds};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use self::cluster::Cluster;
use super::message::PROTOCOL_VERSION;
use super::*;

mod anti_entropy;
mod arbitrary_messages;
mod broadcasts;
mod cluster;
mod convergence;
mod dissemination;
mod event_checker;
mod generations;
mod invalid_input;
mod invariants;
mod partitions;
mod probing;
mod scenarios;
mod suspicion;
mod test_node;
mod wire;

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn payload(text: &str) -> BroadcastPayload {
    BroadcastPayload::new(text).expect("payload is within the size limit")
}

fn name(number: usize) -> NodeName {
    format!("n{number}").parse().expect("node name is valid")
}
