//! The delivery of messages and timers, from the queue of a shard to their recipients.
//!
//! This folder owns the backlog of durable messages and due timers, which of them are parked, and
//! the records by which a recipient recognizes a repeat. Its state is a
//! [`MessageDispatcher`](dispatcher::MessageDispatcher) and the
//! [`ShardQueues`](queues::ShardQueues).

pub(super) mod dispatcher;
pub(super) mod inbox;
mod outcomes;
mod parked;
pub(super) mod queues;
mod sender;
pub(super) mod timers;

#[cfg(test)]
mod tests;
