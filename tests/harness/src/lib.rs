//! Runs nodes as processes, loads them and breaks their links, for tests and benchmarks.
//!
//! With the feature `rig`, it also runs whole clusters of `test_node`, the program in `node/`.
//! What plain `cargo test` needs belongs in `greenroom-support` instead.

#![cfg(unix)]
#![allow(
    missing_debug_implementations,
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    reason = "this crate is not published"
)]

#[cfg(feature = "rig")]
mod cli;
#[cfg(feature = "rig")]
pub mod http;
#[cfg(feature = "rig")]
pub mod load;
pub mod open_loop;
pub mod ports;
pub mod process;
pub mod proxy;
#[cfg(feature = "rig")]
mod rig;
#[cfg(all(feature = "rig", target_os = "linux", target_env = "gnu"))]
pub mod testbed;

pub use self::process::DEADLINE;
#[cfg(feature = "rig")]
pub use self::{
    cli::{Cli, TOKEN, assert_contains},
    rig::{Node, Rig, program},
};
