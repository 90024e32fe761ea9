//! The [`Inbox`]: rows that an application commits in its own database, which become messages.
//!
//! # Design
//!
//! One reserved entity sends all of these messages, so their delivery, order and parking are those
//! of any other. The owner of its shard runs the [`Relay`](worker::Relay), which repeats three
//! steps:
//!
//! 1. Read the next rows.
//! 2. Commit their messages to the shard, together with a record of their IDs: a *batch*.
//! 3. Move the rows to a batch in the database.
//!
//! So the cluster and the database each have a log of the batches, until those expire. Each
//! statement checks that both logs end with the same one. After a failure, on a new owner, and so
//! after a restore of either side, the [`History`](history::History) brings them back in step. The
//! commits of an earlier owner are fenced, so each row is taken exactly once.
//!
//! That fencing works only within a cluster. So the inbox also records which cluster owns it, and
//! each statement checks that too.

#[cfg(feature = "postgres")]
mod access;
mod batch_log;
mod claimant;
#[cfg(feature = "postgres")]
mod companions;
mod definition;
mod history;
mod kept;
#[cfg(feature = "testkit")]
mod memory;
#[cfg(feature = "testkit")]
mod memory_state;
mod message;
#[cfg(feature = "postgres")]
mod owner;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "postgres")]
mod postgres_log;
mod row;
#[cfg(feature = "postgres")]
mod scope;
mod sender;
mod table;
mod worker;

pub use definition::{Inbox, InboxStatistics};
#[cfg(feature = "testkit")]
pub use memory::{MemoryInbox, MemoryTransaction};
pub use message::{InboxCommand, InboxMessage};
