//! [`Replicator`]: the handle for reading and updating replicated values.

use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use greenroom_machine::NodeName;
use greenroom_protocols_core::crdt::replicator::{
    CrdtConsistency, ReplicatorConfig, ReplicatorError,
};
use greenroom_protocols_core::crdt::{Crdt, Data};
use tokio::sync::mpsc;

use super::any_replicator::AnyReplicator;
use super::any_value::{AnyKey, AnyValue, erase_op, record_codec};
use super::error::StartError;
use super::voter_source::VoterSource;
use crate::journal::Journal;
use crate::membership::Membership;
use crate::statistics::{Sample, Statistics};

/// A map from keys `K` to CRDTs `T` that is replicated to every node. Cheap to clone. It runs until
/// its system shuts down. See the guide `docs/cluster/crdt.md` for an example and the guarantees.
#[doc(alias = "DistributedData")]
pub struct Replicator<K: Data + Ord, T: Crdt> {
    inner: AnyReplicator,
    types: PhantomData<fn() -> (K, T)>,
}

/// Notifications of the changes of one key, from [`Replicator::subscribe`]. Drop it to unsubscribe.
#[derive(Debug)]
pub struct CrdtSubscription(mpsc::Receiver<()>);

impl CrdtSubscription {
    /// Waits until the state of the key on this node has changed since the last call, or since the
    /// subscription began. Several changes can result in one notification, and a change can leave
    /// the visible value as it was.
    ///
    /// # Errors
    ///
    /// Returns [`ReplicatorError::Unavailable`] if the replicator has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no notification is lost.
    pub async fn changed(&mut self) -> Result<(), ReplicatorError> {
        self.0.recv().await.ok_or(ReplicatorError::Unavailable)
    }
}

impl<K: Data + Ord, T: Crdt> Replicator<K, T> {
    /// Applies `op` to the value of `key`, and waits until the nodes that `consistency` requires
    /// have the update.
    ///
    /// # Errors
    ///
    /// Each variant of [`ReplicatorError`] states whether the update was applied.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the update may or may not be applied.
    pub async fn update(
        &self,
        key: K,
        op: T::Op,
        consistency: CrdtConsistency,
    ) -> Result<(), ReplicatorError> {
        let update = (AnyKey::new(key), erase_op::<T>(op));
        self.inner.request(Some(update), consistency).await
    }

    /// Returns a copy of the value of `key`, which is empty if the key was never updated. It
    /// includes all updates that the nodes required by `consistency` had when the call began.
    ///
    /// # Errors
    ///
    /// Returns [`ReplicatorError`] if too few nodes respond or the replicator is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it changes no value.
    pub async fn get(&self, key: K, consistency: CrdtConsistency) -> Result<T, ReplicatorError> {
        self.read(key, consistency, T::clone).await
    }

    /// Like [`get`](Self::get), but passes the value to `read` instead of copying it. `read` runs
    /// in the replicator's actor, so it should be fast. If it panics, so does this call.
    ///
    /// # Errors
    ///
    /// Same as [`get`](Self::get).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it changes no value.
    pub async fn read<R: Send + 'static>(
        &self,
        key: K,
        consistency: CrdtConsistency,
        read: impl FnOnce(&T) -> R + Send + 'static,
    ) -> Result<R, ReplicatorError> {
        let result = self.inner.query(consistency, move |machine| {
            let value = machine
                .get(&AnyKey::new(key))
                .map(AnyValue::get::<T>)
                .unwrap_or_default();

            // A panic belongs to the caller, and must not stop the replicator's actor.
            catch_unwind(AssertUnwindSafe(|| read(&value)))
        });

        Ok(result.await?.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Returns the keys that an update has changed, in ascending order.
    ///
    /// # Errors
    ///
    /// Same as [`get`](Self::get).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it changes no value.
    pub async fn keys(&self, consistency: CrdtConsistency) -> Result<Vec<K>, ReplicatorError> {
        self.inner
            .query(consistency, |machine| {
                machine.keys().map(AnyKey::get::<K>).cloned().collect()
            })
            .await
    }

    /// Subscribes to the changes of `key` on this node, whichever node makes them. Read the value
    /// after subscribing and after each notification.
    ///
    /// # Errors
    ///
    /// Returns [`ReplicatorError::Unavailable`] if the replicator has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it changes no value.
    pub async fn subscribe(&self, key: K) -> Result<CrdtSubscription, ReplicatorError> {
        self.inner
            .subscribe(AnyKey::new(key))
            .await
            .map(CrdtSubscription)
    }

    /// Returns the nodes that count toward quorums but are not members of the cluster. Requests to
    /// all nodes and pruning wait for them until they return or are [removed](Self::remove_node).
    ///
    /// # Errors
    ///
    /// Returns [`ReplicatorError::Unavailable`] if the replicator has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn unreachable_nodes(&self) -> Result<Vec<NodeName>, ReplicatorError> {
        self.inner
            .query(CrdtConsistency::Local, |machine| {
                machine.unreachable_nodes().cloned().collect()
            })
            .await
    }

    /// Declares that `node` is gone for good, so that quorums and pruning no longer wait for it.
    /// The removal is replicated. It does nothing if `node` is this node or is unknown. See
    /// `docs/cluster/crdt.md#pruning` and `docs/cluster/crdt.md#voters`.
    ///
    /// Except on etcd, a removed voter is still a voter until it is replaced. A removal is
    /// forgotten after `prune_after`. From then on, a node that starts with the removed node among
    /// its initial nodes, or that was absent since before the removal, makes it count again. So
    /// delete it from `initial_nodes`, and repeat the call if it reappears.
    ///
    /// If the node returns within `prune_after`, all its updates are kept. Later, it continues
    /// under a new identity. Its increments, and its adds to an `OrSet`, an `MvRegister` or an
    /// `OrMap`, can then be lost if they had reached no remaining node, but its other updates are
    /// kept. All nodes still converge, no increment is counted twice, and no removed element comes
    /// back. The record of what was pruned does not grow with that history.
    ///
    /// # Errors
    ///
    /// Returns [`ReplicatorError::Unavailable`] if the replicator has stopped, and
    /// [`ReplicatorError::VotersUnknown`] if the [`VoterSource`] fails. It is safe to retry.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the node may be removed only from the voters. Call it again.
    pub async fn remove_node(&self, node: NodeName) -> Result<(), ReplicatorError> {
        self.inner.remove_node(node).await
    }

    const fn new(inner: AnyReplicator) -> Self {
        Self {
            inner,
            types: PhantomData,
        }
    }
}

/// Starts a [`Replicator`] without a `Cluster`.
pub trait ReplicatorExt: Sized {
    /// Starts this node's replica of `name`. Start it on every member, with the same types.
    /// `journal` is required if the configuration is durable, and is otherwise ignored.
    ///
    /// # Errors
    ///
    /// Returns [`StartError`] if `config` is invalid, this node already runs `name`, the
    /// membership has stopped, or the journal is missing, unreadable or holds other types.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the replicator is not started.
    fn start(
        membership: &Membership,
        name: &str,
        config: ReplicatorConfig,
        journal: Option<Journal>,
    ) -> impl Future<Output = Result<Self, StartError>> + Send;

    /// Like [`start`](Self::start), but takes the voters from `voters`. It does not wait until they
    /// are known.
    ///
    /// See `docs/cluster/crdt.md#voters`.
    ///
    /// # Errors
    ///
    /// Same as [`start`](Self::start).
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the replicator is not started.
    fn start_with_voters(
        membership: &Membership,
        name: &str,
        config: ReplicatorConfig,
        journal: Option<Journal>,
        voters: Arc<dyn VoterSource>,
    ) -> impl Future<Output = Result<Self, StartError>> + Send;
}

#[doc(hidden)]
impl<K: Data + Ord, T: Crdt> ReplicatorExt for Replicator<K, T> {
    async fn start(
        membership: &Membership,
        name: &str,
        config: ReplicatorConfig,
        journal: Option<Journal>,
    ) -> Result<Self, StartError> {
        let codec = record_codec::<K, T>();
        AnyReplicator::start(membership, name, config, journal, None, codec)
            .await
            .map(Self::new)
    }

    async fn start_with_voters(
        membership: &Membership,
        name: &str,
        config: ReplicatorConfig,
        journal: Option<Journal>,
        voters: Arc<dyn VoterSource>,
    ) -> Result<Self, StartError> {
        let codec = record_codec::<K, T>();
        AnyReplicator::start(membership, name, config, journal, Some(voters), codec)
            .await
            .map(Self::new)
    }
}

impl<K: Data + Ord, T: Crdt> Statistics for Replicator<K, T> {
    const KIND: &'static str = "replicators";

    async fn samples(&self) -> Option<Vec<Sample>> {
        self.inner.samples().await
    }
}

impl<K: Data + Ord, T: Crdt> Clone for Replicator<K, T> {
    fn clone(&self) -> Self {
        Self::new(self.inner.clone())
    }
}

impl<K: Data + Ord, T: Crdt> fmt::Debug for Replicator<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replicator")
            .field(&self.inner.driver.path())
            .finish()
    }
}
