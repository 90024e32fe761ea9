//! What users of a cluster notice of its membership: real nodes in one thread, with faults.

mod faults;
mod nodes;
mod parting;
mod storm;
mod telling;
