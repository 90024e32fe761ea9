//! What each verb waits for, what it ends with, and what it leaves behind.

#![allow(
    clippy::unwrap_used,
    reason = "a test may end where something is not as it has to be"
)]

mod adapters;
mod backpressure;
mod blocked_thread;
mod blocking;
mod dead_letters;
mod idle;
mod multiple_systems;
mod outcomes;
mod replies;
mod sizes;
mod wakers;
mod worker;
