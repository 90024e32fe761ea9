//! Deterministic cluster simulation: seeded single-threaded runs with injected faults.

mod connect;
mod deadlines;
mod errors;
mod faults;
mod forwarding;
mod leave;
mod placement;
mod random_faults;
mod redial;
mod shared_groups;
mod shared_keys;
mod shared_topics;
mod stream_faults;
mod streams;
mod traces;
mod workload;
