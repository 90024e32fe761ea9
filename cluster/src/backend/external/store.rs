//! [`Session`] and [`ExternalStore`]: what differs between etcd and PostgreSQL.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom_protocols::membership::MemberId;
use greenroom_protocols::replicated_log::GroupId;
use greenroom_protocols::replicated_log::external::{LogStore, StoreError};

use crate::error::ClusterError;

/// The part of the TTL for which a leader relies on its lease. The rest allows for clock drift.
pub(in crate::backend) const LEASE_SAFETY_FACTOR: f64 = 0.9;

/// The registration of a node, which holds its name and its leaderships while it is renewed.
pub(in crate::backend) trait Session: Send + 'static {
    /// The name of the product, for messages.
    const STORE: &'static str;

    /// The number of rounds per TTL. One that times out must leave time for another.
    const ROUNDS_PER_TTL: u32;

    /// Returns the key to correct and the remedy, if `error` ends a start at once.
    fn refusal(_error: &StoreError) -> Option<ClusterError> {
        None
    }

    /// Returns the key to check and the remedy, for a start that has kept failing with `error`.
    fn explain_outage(error: &StoreError) -> ClusterError;

    /// Registers or renews the node, takes and gives up leaderships, and tells each candidate its
    /// leader.
    fn round(&mut self) -> impl Future<Output = Result<Round, StoreError>> + Send;

    /// Lets other nodes take the name and the leaderships at once. The candidates have resigned.
    fn leave(&mut self, exit: Exit) -> impl Future<Output = ()> + Send;
}

/// The result of a round.
pub(in crate::backend) enum Round {
    /// The node is registered. Contains the addresses of other running members, by their names.
    Member(BTreeMap<String, String>),
    /// The node has tried to register. The next round shows the result.
    Registering,
    /// Another member excludes this node, unless it has crashed and its lease expires.
    Excluded(ClusterError),
    /// A running member excludes this node.
    #[cfg(feature = "etcd")]
    Refused(ClusterError),
}

impl Round {
    pub(in crate::backend) fn name_taken(name: &str, address: &str, store: &str) -> Self {
        let reason = format!(
            "the node at {address} has the name {name} in {store}; if it is still running, give \
             each node its own name"
        );
        Self::Excluded(ClusterError::config("node.name", reason))
    }
}

/// Why a node leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::backend) enum Exit {
    /// All of its actors have stopped.
    Terminated,
    /// It has had a fatal error, and its actors may still be running.
    Failed,
    /// Likewise, because acknowledged writes are missing. The other nodes must stop too, and none
    /// may start again with this cluster ID.
    DataLost,
}

/// The store of a cluster whose nodes have no disks.
pub(in crate::backend) trait ExternalStore:
    Debug + Send + Sync + 'static
{
    /// Returns [`Session::STORE`].
    fn name(&self) -> &'static str;

    /// Returns how long a node keeps its name and its leaderships without a renewal.
    fn lease_ttl(&self) -> Duration;

    /// Returns the lowest fencing token of this cluster ID.
    fn token_floor(&self) -> u64;

    /// Returns the scope of the fencing tokens of `log`, which stays the same after a recovery.
    fn scope(&self, log: &str) -> GroupId;

    fn log(&self, name: &str) -> Box<dyn LogStore>;

    /// Returns whether another node would lead `log` if this one were withdrawn.
    fn has_successor<'a>(&'a self, log: &'a str) -> BoxFuture<'a, bool>;

    /// Returns whether `member` has certainly stopped all of its actors.
    fn has_exited(&self, _member: &MemberId) -> bool {
        false
    }

    /// Returns the voters of the replicator `name`, separated by spaces, and their version.
    #[cfg(feature = "crdt")]
    fn read_voters<'a>(&'a self, name: &'a str)
    -> BoxFuture<'a, Result<(String, i64), StoreError>>;

    /// Stores `voters` if the stored ones still have `version`, and returns whether they had.
    #[cfg(feature = "crdt")]
    fn replace_voters<'a>(
        &'a self,
        name: &'a str,
        voters: &'a str,
        version: i64,
    ) -> BoxFuture<'a, Result<bool, StoreError>>;
}
