//! Features of `Context`: watches, timers, tasks, streams and the stash.

mod idle_timeout;
mod interval_restarts;
mod limits;
mod pipe_ask;
mod sources;
mod stash;
mod streams;
mod tasks;
mod timers;
mod watch;
mod watch_order;
mod watch_restarts;
