//! Entities over several nodes: where they are, how they move, and what is left when nodes die.

mod bank;
mod errors;
mod gossip_placement;
mod handoff;
mod payments;
mod random_faults;
mod storage_failure;
