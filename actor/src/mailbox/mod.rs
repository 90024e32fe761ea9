//! The mailbox: a bounded, mutex-protected queue with a single consumer that dequeues in batches.
//! The workers of a pool can also share one, in a [`SharedQueue`].
//!
//! This module maintains three invariants:
//!
//! - No user code runs under the lock. Closures over messages run before it is acquired; messages
//!   are dropped and wakers are woken after it is released.
//! - Queued messages and granted reservations together never exceed the capacity, unless a pool
//!   has shrunk or has [overbooked](Mailbox::overbook) its worker.
//! - A message that leaves the queue without being handled is returned to the caller, which must
//!   record it as a dead letter.

mod admission;
mod config;
mod dequeued_count;
mod envelope;
mod lanes;
mod ordered_signals;
mod pool_member;
mod pool_role;
mod queue;
mod receive_buffer;
mod receiver;
mod sender;
mod shared_queue;
mod side_queue;
mod state;
mod waiters;

#[cfg(all(test, greenroom_loom))]
mod loom_tests;
#[cfg(all(test, not(greenroom_loom)))]
mod tests;

pub(crate) use config::MailboxPolicy;
pub use config::{MailboxConfig, Overflow};
pub(crate) use dequeued_count::DequeuedCount;
pub(crate) use envelope::{
    Attachment, Envelope, HandlerStatus, StartDecision, attach_current_span, with_cause,
};
pub(crate) use ordered_signals::{QueuedSignal, SignalPayload, SupersededFlag};
pub(crate) use pool_member::PoolMember;
pub(crate) use pool_role::{PoolRole, Receiver, StashState};
pub(crate) use receive_buffer::{Batch, IdleBuffers};
pub(crate) use receiver::Received;
pub(crate) use sender::{Evicted, EvictionReason, RefusalReason, Refused, Reservation, must_yield};
pub(crate) use shared_queue::SharedQueue;
pub(crate) use state::Mailbox;
#[cfg(feature = "remote")]
pub(crate) use waiters::Waiters;
