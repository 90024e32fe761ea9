//! Tests of the `greenroom` command against real nodes.

#![cfg(unix)]

mod access;
mod in_process;
mod journal;
mod members;
mod rig;
mod sagas;
mod transactions;
