//! The mailbox: a bounded queue behind one lock, with one consumer that takes many at each visit.
//!
//! Three rules hold everywhere in this folder. Nothing of the user's runs under the lock: closures
//! over messages run before it, messages are dropped and wakers woken after it. Every place is
//! accounted for: queued messages and granted reservations together never exceed the capacity. And
//! whatever leaves the queue without being handled is handed to the caller, who must bury it.

mod admission;
mod batch;
mod config;
mod dequeued;
mod envelope;
mod error;
mod lanes;
mod queue;
mod receiver;
mod sender;
mod signals;
mod state;
#[cfg(feature = "remote")]
mod trace;
mod waiters;

#[cfg(all(test, greenroom_loom))]
mod loom_tests;
#[cfg(all(test, not(greenroom_loom)))]
mod tests;

pub(crate) use batch::Batch;
pub(crate) use config::MailboxPolicy;
pub use config::{MailboxConfig, Overflow};
pub(crate) use dequeued::DequeuedCount;
pub(crate) use envelope::{Attachment, Envelope, HandlerStatus, StartDecision};
pub use error::MailboxConfigError;
pub(crate) use receiver::Received;
pub(crate) use sender::{
    Evicted, EvictionReason, RefusalReason, Refused, Reservation, must_yield, poll_yield,
};
pub(crate) use signals::{QueuedSignal, SignalPayload, SupersededFlag};
pub(crate) use state::Mailbox;
#[cfg(feature = "remote")]
pub(crate) use trace::TraceParent;
#[cfg(feature = "remote")]
pub(crate) use waiters::Waiters;
