//! [`StartError`]: the errors of starting a replicator.

use greenroom::SpawnError;
use greenroom_protocols_core::ConfigError;
use thiserror::Error;

use crate::journal::JournalError;
use crate::membership::NotAMember;

/// An error from starting a [`Replicator`](super::Replicator). Nothing was started.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The configuration is durable, but no journal was given.
    #[error("a durable replicator needs a journal")]
    NoJournal,
    /// The journal is unusable, or belongs to another component or kind of CRDT.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// A record in the journal does not match the key or value type. The journal is intact.
    #[error(
        "cannot read record {index} of {owner}: {reason}; use the types that wrote it, or another \
         name"
    )]
    Recovery {
        /// The name of the replicator and the kind of its CRDT.
        owner: String,
        /// The index of the record in the journal.
        index: u64,
        /// The decoding error.
        reason: String,
    },
    /// This node has left the cluster.
    #[error(transparent)]
    NotAMember(#[from] NotAMember),
    /// The name is invalid or already in use on this node, or the system is shutting down.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}
