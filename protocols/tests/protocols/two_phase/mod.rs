//! Two-phase commit with real participants, including node crashes.

pub(crate) mod bank;
mod conformance;
mod coordinator_failover;
mod crashes;
mod errors;
mod fault_injection;
mod serializability;
mod transfers;
