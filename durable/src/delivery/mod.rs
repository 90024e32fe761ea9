//! The messages and timers in the queues of the shards, until they are delivered. It does no I/O.
//!
//! This folder owns the backlog of durable messages and due timers, and which of them are parked.
//! Its state is a [`MessageDispatcher`](dispatcher::MessageDispatcher) and the
//! [`ShardQueues`](queues::ShardQueues).

pub(crate) mod dispatcher;
pub(crate) mod queues;

#[cfg(test)]
mod tests;
