//! The life of an actor: how it starts, how it ends, and what it leaves behind.

mod abandoned;
mod abandoned_messages;
mod blocking;
mod children;
mod deep_tree;
mod hooks;
mod leaks;
mod names;
mod shutdown;
mod spawn;
mod stop_vs_restart;
mod termination;
