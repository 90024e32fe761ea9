//! The tasks that do the I/O of an [engine](crate::engine). A panic in one is fatal.
//!
//! Each is a struct that asks the engine for work, does it, and reports the result. In between, it
//! sleeps until its [`Wakeup`](crate::effects::Wakeup), or until a time that the engine names.
//!
//! # Design
//!
//! Each worker that waits for the store runs once for each of its partitions, and shares no limit
//! with the others. So a partition that fails or hangs holds up only its own shards.

pub(crate) mod dedup;
pub(crate) mod expiry;
pub(crate) mod loader;
pub(crate) mod permit_server;
pub(crate) mod permits;
pub(crate) mod reader;
pub(crate) mod sender;
mod store_errors;
pub(crate) mod task_gate;
pub(crate) mod task_runner;
pub(crate) mod timers;
pub(crate) mod waiting;
pub(crate) mod writer;
