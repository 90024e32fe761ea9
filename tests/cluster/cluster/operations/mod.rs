//! What happens to the hosts of a cluster in operation, and what the operator sees of it.

mod addresses;
mod duplicates;
mod hosts;
mod logs;
mod metrics;
mod random_faults;
