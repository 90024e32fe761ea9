//! Practical Byzantine Fault Tolerance (PBFT): state machine replication on 3f+1 replicas, of which
//! up to f may behave arbitrarily.
//!
//! A [`Client`] sends a request to all replicas, and accepts a result once f+1 of them have
//! returned it. A [`Replica`] orders requests in three phases (pre-prepare, prepare and commit),
//! executes them on a [`Service`], takes checkpoints, replaces a faulty primary by a view change,
//! and fetches the state from its peers if it has fallen behind.
//!
//! The protocol is the one with signatures in Castro and Liskov, [Practical Byzantine Fault
//! Tolerance](https://pmg.csail.mit.edu/papers/osdi99.pdf) (OSDI 1999).
//!
//! # Design
//!
//! These points differ from the paper or complete it:
//!
//! - The primary also sends a prepare, so every certificate is 2f+1 signatures of one vote.
//! - A new-view message carries no pre-prepares. Each backup derives the required digests from the
//!   view changes in it, and checks the pre-prepares that follow against them.
//! - A new primary uses a view change only once it has the requests that it names. A replica
//!   therefore keeps at most three requests per sequence number, however many views fail.
//! - A replica sends nothing until its earlier writes are durable, so a crash and restart does not
//!   count as a Byzantine fault.
//! - Lost messages are sent again in response to periodic status messages, as in section 5.2 of
//!   Castro's thesis (MIT, 2001).

mod authenticator;
mod checkpoint;
mod client;
mod config;
mod message;
mod ordering;
mod output;
mod record;
mod replica;
mod retransmission;
#[cfg(test)]
mod tests;
mod view_change;

pub use authenticator::Crypto;
pub use client::{Client, ClientInput, ClientOutput, InvokeError};
pub use config::Config;
pub use message::{Digest, MemberId, Message, Signature};
pub use output::{Event, Output};
pub use record::Record;
pub use replica::{Input, PbftStatus, Replica, Service};
