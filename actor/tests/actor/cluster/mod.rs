//! Nodes in one thread, from a seed: runs that repeat, faults on purpose, and what holds then.
#![cfg(all(feature = "testkit", feature = "remote"))]

mod faults;
mod meeting;
mod service;
mod storm;
mod traces;
