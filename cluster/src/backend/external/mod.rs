//! What the backends on etcd and on PostgreSQL alone share: a node without a disk, which registers
//! in an external store, finds its peers there, and stands for election in each log.
//!
//! A backend implements [`Session`], which runs in rounds, and [`ExternalStore`] for all else.
//! [`Member`] drives the two.

mod candidate;
mod member;
mod peers;
#[cfg(feature = "crdt")]
mod replicator_voters;
mod store;

pub(super) use candidate::{Candidate, Candidates};
pub(super) use member::Member;
#[cfg(feature = "etcd")]
pub(super) use member::delay_start;
pub(super) use store::{Exit, ExternalStore, LEASE_SAFETY_FACTOR, Round, Session};
