//! Supervision: what happens after a child fails, and in which order.

mod backoff;
mod defaults;
mod dependencies;
mod directives;
mod drop_outside_lock;
mod error_chains;
mod error_panics;
mod escalation;
mod group_restart;
mod order;
mod random_trees;
mod restart_types;
mod signals;
mod stuck_handlers;
mod top_level;
