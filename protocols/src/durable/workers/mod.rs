//! The tasks that do the I/O of an [engine](super::engine). A panic in one is fatal.
//!
//! Each is a struct that asks the engine for work, does it, and reports the result. In between, it
//! sleeps until its [`Wakeup`](super::effects::Wakeup), or until a time that the engine names.
//!
//! # Design
//!
//! Each worker that waits for the store runs once for each of its partitions, and shares no limit
//! with the others. So a partition that fails or hangs holds up only its own shards.

pub(super) mod expiry;
pub(super) mod inbox;
pub(super) mod loader;
pub(super) mod permit_server;
pub(super) mod permits;
pub(super) mod reader;
pub(super) mod sender;
mod store_errors;
pub(super) mod task_gate;
pub(super) mod task_runner;
pub(super) mod timers;
pub(super) mod waiting;
pub(super) mod writer;
