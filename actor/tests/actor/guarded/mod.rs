//! References guarded by a resilience pipeline: retries, returned messages and the outcomes that
//! the policies record.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod asks;
mod calls;
mod deadlines;
mod shared_pipeline;
mod shedding;
mod shop;
mod tells;
