//! Deterministic cluster simulation: seeded single-threaded runs with injected faults.

mod connect;
mod deadlines;
mod faults;
mod forwarding;
mod placement;
mod random_faults;
mod stream_faults;
mod streams;
mod traces;
mod workload;
