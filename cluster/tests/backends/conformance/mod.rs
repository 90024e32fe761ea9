//! The conformance suite: the same faults and the same checks on every backend.

mod grants;
mod node;
mod suite;
