//! [`VoterSource`]: the voters of a replicator, if they are not part of its configuration.

use std::collections::BTreeSet;
use std::future::ready;

use futures::future::BoxFuture;
use greenroom_machine::NodeName;

/// The source of the voters of a replicator, for
/// [`start_with_voters`](super::ReplicatorExt::start_with_voters). All nodes must agree on the
/// voters, so they cannot come from the membership.
///
/// See `docs/cluster/crdt.md#voters`.
pub trait VoterSource: Send + Sync + 'static {
    /// Waits until at least one voter is known, and returns the voters or the reason why it cannot.
    /// It is called before each request that needs other nodes, and is cancelled after
    /// [`request_timeout`](super::ReplicatorConfig::request_timeout).
    fn voters(&self) -> BoxFuture<'_, Result<BTreeSet<NodeName>, String>>;

    /// Returns whether `node`, which has left the cluster gracefully, is expected to return.
    /// Otherwise it is removed. Default: `false`.
    ///
    /// See `docs/cluster/crdt.md#pruning`.
    fn expects_back(&self, node: &NodeName) -> bool {
        let _ = node;
        false
    }

    /// Drops `node` from the voters because it is gone for good, or returns the reason why it
    /// cannot. Default: does nothing.
    fn remove(&self, node: NodeName) -> BoxFuture<'_, Result<(), String>> {
        drop(node);
        Box::pin(ready(Ok(())))
    }
}

/// The voters in [`initial_nodes`](super::ReplicatorConfig::initial_nodes).
pub(super) struct InitialNodes(pub(super) BTreeSet<NodeName>);

impl VoterSource for InitialNodes {
    fn voters(&self) -> BoxFuture<'_, Result<BTreeSet<NodeName>, String>> {
        Box::pin(ready(Ok(self.0.clone())))
    }

    fn expects_back(&self, node: &NodeName) -> bool {
        self.0.contains(node)
    }
}
