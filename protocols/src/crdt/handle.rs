//! [`Replicator`]: the handle for reading and updating replicated values.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use greenroom::supervision::RestartType;
use greenroom_machine::{Machine, NodeGeneration, NodeName};
use greenroom_protocols_core::crdt::replicator::{
    self, Consistency, Input, ReplicatorConfig, RequestError,
};
use greenroom_protocols_core::crdt::{Crdt, Data, ReplicaId};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::error::StartError;
use super::host::{Command, DriverRef, KEYSPACE, ReplicatorHost, Traffic, record_codec};
use super::voter_source::{InitialNodes, VoterSource};
use crate::actor_factory::once;
use crate::host::{Driver, DriverMsg};
use crate::journal::Journal;
use crate::membership::{Membership, local_member_id, member_names};
use crate::statistics::{Sample, Statistics, samples};

/// A map from keys `K` to CRDTs `T` that is replicated to every node. Cheap to clone. It runs until
/// its system shuts down. See the [module](super) for an example and the guarantees.
#[doc(alias = "DistributedData")]
pub struct Replicator<K: Data + Ord, T: Crdt> {
    driver: DriverRef<K, T>,
    traffic: Arc<Traffic>,
    voters: Arc<dyn VoterSource>,
    request_timeout: Duration,
    /// The time limit for the actor to reply, which allows for the wait in its mailbox.
    ask_timeout: Duration,
}

/// Notifications of the changes of one key, from [`Replicator::subscribe`]. Drop it to unsubscribe.
#[derive(Debug)]
pub struct Subscription(mpsc::Receiver<()>);

impl Subscription {
    /// Waits until the state of the key on this node has changed since the last call, or since the
    /// subscription began. Several changes can result in one notification, and a change can leave
    /// the visible value as it was.
    ///
    /// # Errors
    ///
    /// Returns [`RequestError::Unavailable`] if the replicator has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no notification is lost.
    pub async fn changed(&mut self) -> Result<(), RequestError> {
        self.0.recv().await.ok_or(RequestError::Unavailable)
    }
}

impl<K: Data + Ord, T: Crdt> Replicator<K, T> {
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
    pub async fn start(
        membership: &Membership,
        name: &str,
        config: ReplicatorConfig,
        journal: Option<Journal>,
    ) -> Result<Self, StartError> {
        let voters = InitialNodes(config.initial_nodes.iter().cloned().collect());
        Self::start_with_voters(membership, name, config, journal, Arc::new(voters)).await
    }

    /// Like [`start`](Self::start), but takes the [voters](super#voters) from `voters`. It does not
    /// wait until they are known.
    ///
    /// # Errors
    ///
    /// Same as [`start`](Self::start).
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the replicator is not started.
    pub async fn start_with_voters(
        membership: &Membership,
        name: &str,
        config: ReplicatorConfig,
        journal: Option<Journal>,
        voters: Arc<dyn VoterSource>,
    ) -> Result<Self, StartError> {
        let since_epoch = membership.system.wall_time().duration_since(UNIX_EPOCH);
        let now = since_epoch.unwrap_or_default().as_millis() as u64;
        let id = local_member_id(&membership.node);
        let previous = id.generation.number().saturating_sub(1);
        let generation = NodeGeneration::new(now, previous, id.generation.nonce());
        let actor_name = format!("replicator-{}-{name}", id.name);
        let replica = ReplicaId::new(id.name, generation);
        let mut machine =
            replicator::Replicator::new(replica, now, config.clone(), record_codec())?;
        let journal = match (config.is_durable, journal) {
            (false, _) => None,
            (true, None) => return Err(StartError::NoJournal),
            (true, Some(journal)) => {
                let owner = format!("replicator {name:?} of {}", T::kind());
                let journal = journal.claim(&owner).await?;
                for (index, bytes) in journal.read_all(KEYSPACE).await? {
                    if let Err(reason) = machine.recover(index, &bytes) {
                        return Err(StartError::Recovery {
                            owner,
                            index,
                            reason,
                        });
                    }
                }
                Some(journal)
            }
        };
        // Otherwise the first request could count this node as the only one.
        let members = member_names(&membership.members().await?);
        machine.handle(Duration::ZERO, Input::Members(members));
        let traffic = Arc::<Traffic>::default();
        let source = Arc::clone(&voters);
        let host = ReplicatorHost::new(membership, name, source, journal, Arc::clone(&traffic));
        let system = &membership.system;
        let spawn = system.spawn(actor_name, once(Driver::new(machine, host)));
        let driver = spawn.restart(RestartType::Temporary).await?;
        system.watch_critical(&driver);
        Ok(Self {
            driver,
            traffic,
            voters,
            request_timeout: config.request_timeout,
            ask_timeout: config.request_timeout + Duration::from_secs(5),
        })
    }

    /// Applies `op` to the value of `key`, and waits until the nodes that `consistency` requires
    /// have the update.
    ///
    /// # Errors
    ///
    /// Each variant of [`RequestError`] states whether the update was applied.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the update may or may not be applied.
    pub async fn update(
        &self,
        key: K,
        op: T::Op,
        consistency: Consistency,
    ) -> Result<(), RequestError> {
        self.request(Some((key, op)), consistency).await
    }

    /// Returns a copy of the value of `key`, which is empty if the key was never updated. It
    /// includes all updates that the nodes required by `consistency` had when the call began.
    ///
    /// # Errors
    ///
    /// Returns [`RequestError`] if too few nodes respond or the replicator is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it changes no value.
    pub async fn get(&self, key: K, consistency: Consistency) -> Result<T, RequestError> {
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
        consistency: Consistency,
        read: impl FnOnce(&T) -> R + Send + 'static,
    ) -> Result<R, RequestError> {
        let result = self.query(consistency, move |machine| {
            let empty = T::default();
            let value = machine.get(&key).unwrap_or(&empty);
            catch_unwind(AssertUnwindSafe(|| read(value)))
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
    pub async fn keys(&self, consistency: Consistency) -> Result<Vec<K>, RequestError> {
        self.query(consistency, |machine| machine.keys().cloned().collect())
            .await
    }

    /// Subscribes to the changes of `key` on this node, whichever node makes them. Read the value
    /// after subscribing and after each notification.
    ///
    /// # Errors
    ///
    /// Returns [`RequestError::Unavailable`] if the replicator has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it changes no value.
    pub async fn subscribe(&self, key: K) -> Result<Subscription, RequestError> {
        let (sender, receiver) = mpsc::channel(1);
        let subscribe = DriverMsg::Host(Command::Subscribe(key, sender));
        let sent = self.driver.tell(subscribe).await;
        sent.map_err(|_| RequestError::Unavailable)?;
        Ok(Subscription(receiver))
    }

    /// Returns the nodes that count toward quorums but are not members of the cluster. Requests to
    /// all nodes and pruning wait for them until they return or are [removed](Self::remove_node).
    ///
    /// # Errors
    ///
    /// Returns [`RequestError::Unavailable`] if the replicator has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn unreachable_nodes(&self) -> Result<Vec<NodeName>, RequestError> {
        let nodes = self.query(Consistency::Local, |machine| {
            machine.unreachable_nodes().cloned().collect()
        });
        nodes.await
    }

    /// Declares that `node` is gone for good, so that quorums and pruning no longer wait for it.
    /// The removal is replicated. It does nothing if `node` is this node or is unknown. See
    /// [pruning](super#pruning) for what happens if the node returns, and [voters](super#voters)
    /// for how to replace one of those.
    ///
    /// # Errors
    ///
    /// Returns [`RequestError::Unavailable`] if the replicator has stopped, and
    /// [`RequestError::VotersUnknown`] if the [`VoterSource`] fails. It is safe to retry.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the node may be removed only from the voters. Call it again.
    pub async fn remove_node(&self, node: NodeName) -> Result<(), RequestError> {
        let removed = self.voters.remove(node.clone()).await;
        removed.map_err(RequestError::VotersUnknown)?;
        let sent = self.driver.tell(DriverMsg::Input(Input::Remove(node)));
        sent.await.map_err(|_| RequestError::Unavailable)
    }

    /// Passes the current voters to the state machine.
    async fn refresh_voters(&self) -> Result<(), RequestError> {
        let limit = self.request_timeout;
        let voters = timeout(limit, self.voters.voters())
            .await
            .unwrap_or_else(|_| {
                Err(format!(
                    "none was found within {limit:?}; see the readiness of this node"
                ))
            });
        let voters = Input::Voters(voters.map_err(RequestError::VotersUnknown)?);
        let sent = self.driver.tell(DriverMsg::Input(voters));
        let sent = sent.timeout(self.ask_timeout).await;
        sent.map_err(|_| RequestError::Unavailable)
    }

    async fn request(
        &self,
        update: Option<(K, T::Op)>,
        consistency: Consistency,
    ) -> Result<(), RequestError> {
        if consistency != Consistency::Local {
            self.refresh_voters().await?;
        }
        let request = |reply| DriverMsg::Host(Command::Request(update, consistency, reply));
        let result = self.driver.ask(request).timeout(self.ask_timeout).await;
        result.map_err(|_| RequestError::Unavailable)?
    }

    async fn query<R: Send + 'static>(
        &self,
        consistency: Consistency,
        query: impl FnOnce(&replicator::Replicator<K, T>) -> R + Send + 'static,
    ) -> Result<R, RequestError> {
        if consistency != Consistency::Local {
            self.request(None, consistency).await?;
        }
        let query = DriverMsg::<ReplicatorHost<K, T>>::query(|machine, _| query(machine));
        let result = self.driver.ask(query).timeout(self.ask_timeout).await;
        result.map_err(|_| RequestError::Unavailable)
    }
}

impl<K: Data + Ord, T: Crdt> Statistics for Replicator<K, T> {
    const KIND: &'static str = "replicators";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let state = self.query(Consistency::Local, |machine| {
            let unreachable = machine.unreachable_nodes().count();
            (machine.stats(), machine.keys().len(), unreachable)
        });
        let (stats, keys, unreachable) = state.await.ok()?;
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Some(samples! {
            /// Keys on this node.
            "greenroom_crdt_keys" => keys,
            /// Nodes that count toward quorums but are not members.
            "greenroom_crdt_unreachable_nodes" => unreachable,
            /// Updates made on this node.
            "greenroom_crdt_updates_total" => stats.updates,
            /// Requests that did not reach their quorum in time.
            "greenroom_crdt_timeouts_total" => stats.timeouts,
            /// Bytes of all messages to other nodes.
            "greenroom_crdt_sent_bytes_total" => load(&self.traffic.sent_bytes),
            /// Bytes written to the journal.
            "greenroom_crdt_written_bytes_total" => load(&self.traffic.written_bytes),
            /// Whole values sent to nodes that were new or too far behind for deltas.
            "greenroom_crdt_full_states_sent_total" => stats.full_states_sent,
            /// Replicas whose metadata was pruned, counted once per key.
            "greenroom_crdt_pruned_total" => stats.pruned,
            /// Times that this node returned after it was removed.
            "greenroom_crdt_rejoins_total" => stats.rejoins,
            /// Messages that were rejected, and values that could not be encoded.
            "greenroom_crdt_errors_total" => stats.errors + load(&self.traffic.malformed_packets),
        })
    }
}

impl<K: Data + Ord, T: Crdt> Clone for Replicator<K, T> {
    fn clone(&self) -> Self {
        Self {
            driver: self.driver.clone(),
            traffic: Arc::clone(&self.traffic),
            voters: Arc::clone(&self.voters),
            request_timeout: self.request_timeout,
            ask_timeout: self.ask_timeout,
        }
    }
}

impl<K: Data + Ord, T: Crdt> fmt::Debug for Replicator<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replicator")
            .field(&self.driver.path())
            .finish()
    }
}
