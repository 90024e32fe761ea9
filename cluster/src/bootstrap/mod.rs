//! Chooses the voters of a new cluster, or finds those of an existing one.
//!
//! # Design
//!
//! A node without a replica surveys its group: the addresses that discovery and gossip know, and,
//! transitively, those that the nodes at these addresses know. If one of them belongs to a cluster,
//! the node joins that cluster. Otherwise, once all have answered, one node proposes the voters by
//! single-decree Paxos, with the whole group as its quorum. Paxos needs only that any two quorums
//! share an acceptor that keeps its state, which is the assumption that the guide states.
//!
//! Afterwards, the membership of one built-in log defines the voters. The other logs take their
//! initial members from a linearizable read of it, so that no stale list can create a second log.

mod agreement;
mod survey;
mod voter_tracker;

#[cfg(test)]
mod golden_tests;

pub(crate) use voter_tracker::{BOOTSTRAP_JOURNAL, VoterTracker};
