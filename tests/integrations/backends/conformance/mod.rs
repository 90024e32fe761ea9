//! The conformance suite: the same faults and the same checks on every backend.

mod durability;
mod grants;
mod node;
mod suite;
