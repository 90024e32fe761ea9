//! `tell`, `ask` and their variants: waiting, errors and cancellation.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod adapters;
mod backpressure;
mod blocked_thread;
mod blocking;
mod cycles;
mod dead_letters;
mod idle;
mod multiple_systems;
mod outcomes;
mod replies;
mod sizes;
mod timeouts;
mod wakers;
mod worker;
