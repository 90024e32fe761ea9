//! Entities over several nodes: where they are, how they move, and what is left when nodes die.

mod bank;
mod faults;
mod members;
mod moves;
mod payments;
mod storage_failure;
mod storm;
