//! Nodes in one thread, from a seed: runs that repeat, faults on purpose, and what holds then.
#![cfg(all(feature = "testkit", feature = "remote"))]

mod connect;
mod faults;
mod random_faults;
mod traces;
mod workload;
