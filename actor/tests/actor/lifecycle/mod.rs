//! The actor lifecycle: spawning, stopping, abandonment and cleanup.

mod abandoned;
mod abandoned_messages;
mod async_factory;
mod blocking;
mod children;
mod deep_tree;
mod embedded;
mod factory_bounds;
mod graceful_stop;
mod hooks;
mod insiders;
mod leaks;
mod names;
mod random_shutdowns;
mod settling;
mod shutdown;
mod spawn;
mod stop_vs_restart;
mod stop_with;
mod termination;
mod values;
