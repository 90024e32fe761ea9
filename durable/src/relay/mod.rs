//! The [`Inbox`]: rows that an application commits in its own database, which become messages.
//!
//! # Design
//!
//! One reserved entity sends all of these messages, so their delivery, order and parking are those
//! of any other. The owner of its shard runs the [`Relay`](worker::Relay), which repeats three
//! steps:
//!
//! 1. Read the next rows.
//! 2. Commit their messages to the shard, together with a record of their IDs.
//! 3. Delete the rows.
//!
//! After a failure, and on a new owner, it begins with the third step for the stored record. The
//! commits of an earlier owner are fenced, so each row is taken exactly once. An ID includes the
//! time of the insert, so a restored database that repeats its numbers loses no new row.
//!
//! That fencing works only within a cluster. So the inbox also records which cluster owns it, and
//! the first and the third step check that.

#[cfg(feature = "postgres")]
mod access;
mod claimant;
mod definition;
#[cfg(feature = "testkit")]
mod memory;
mod message;
#[cfg(feature = "postgres")]
mod owner;
#[cfg(feature = "postgres")]
mod postgres;
mod sender;
mod table;
mod worker;

pub use definition::{Inbox, InboxStatistics};
#[cfg(feature = "testkit")]
pub use memory::{MemoryInbox, MemoryTransaction};
pub use message::{InboxCommand, InboxMessage};
