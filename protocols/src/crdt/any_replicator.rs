//! [`AnyReplicator`]: the part of the handle of a replicator that does not depend on its types.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use futures::future::BoxFuture;
use greenroom::supervision::RestartType;
use greenroom_machine::{Machine, NodeGeneration, NodeName};
use greenroom_protocols_core::crdt::CrdtReplicaId;
use greenroom_protocols_core::crdt::replicator::{
    Codec, CrdtConsistency, Input, Replicator, ReplicatorConfig, ReplicatorError, ValueStorage,
};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::any_value::{AnyKey, AnyOp, AnyValue};
use super::error::StartError;
use super::host::{Command, DriverRef, KEYSPACE, ReplicatorHost, Traffic};
use super::voter_source::{InitialNodes, VoterSource};
use crate::actor_factory::once;
use crate::host::{Driver, DriverMsg};
use crate::journal::{Journal, JournalExt};
use crate::membership::{Membership, local_member_id, member_names};
use crate::statistics::{Sample, samples};

type AnyQuery = Box<dyn FnOnce(&Replicator<AnyKey, AnyValue>) -> Box<dyn Any + Send> + Send>;

#[derive(Clone)]
pub(super) struct AnyReplicator {
    pub(super) driver: DriverRef,
    traffic: Arc<Traffic>,
    voters: Arc<dyn VoterSource>,
    request_timeout: Duration,
    /// The time limit for the actor to reply, which allows for the wait in its mailbox.
    ask_timeout: Duration,
}

impl AnyReplicator {
    /// Without `voters`, they are the initial nodes of `config`.
    pub(super) fn start<'a>(
        membership: &'a Membership,
        name: &'a str,
        config: ReplicatorConfig,
        journal: Option<Journal>,
        voters: Option<Arc<dyn VoterSource>>,
        codec: Codec<AnyKey, AnyValue>,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Box::pin(async move {
            let initial = || InitialNodes(config.values().initial_nodes.into_iter().collect());
            let voters = voters.unwrap_or_else(|| Arc::new(initial()));
            let kind = (codec.kind)();

            let since_epoch = membership.system.wall_time().duration_since(UNIX_EPOCH);
            let now = since_epoch.unwrap_or_default().as_millis() as u64;

            let id = local_member_id(&membership.node);
            let previous = id.generation.number().saturating_sub(1);
            let generation = NodeGeneration::new(now, previous, id.generation.nonce());

            let actor_name = format!("replicator-{}-{name}", id.name);
            let replica = CrdtReplicaId::new(id.name, generation);
            let mut machine = Replicator::new(replica, now, config.clone(), codec)?;

            let journal = if config.values().storage == ValueStorage::Journal {
                let journal = journal.ok_or(StartError::NoJournal)?;
                let owner = format!("replicator {name:?} of {kind}");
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
            } else {
                None
            };

            // Otherwise the first request could count this node as the only one.
            let members = member_names(&membership.members().await?);
            machine.handle(Duration::ZERO, Input::Members(members));

            let traffic = Arc::<Traffic>::default();
            let source = Arc::clone(&voters);
            let host = ReplicatorHost::new(membership, name, source, journal, Arc::clone(&traffic));

            let system = &membership.system;
            let driver = system
                .spawn(actor_name, once(Driver::new(machine, host)))
                .restart(RestartType::Temporary)
                .essential()
                .await?;

            Ok(Self {
                driver,
                traffic,
                voters,
                request_timeout: config.values().request_timeout,
                ask_timeout: config.values().request_timeout + Duration::from_secs(5),
            })
        })
    }

    pub(super) fn subscribe(
        &self,
        key: AnyKey,
    ) -> BoxFuture<'_, Result<mpsc::Receiver<()>, ReplicatorError>> {
        Box::pin(async move {
            let (sender, receiver) = mpsc::channel(1);
            let subscribe = DriverMsg::Host(Command::Subscribe(key, sender));
            self.driver
                .tell(subscribe)
                .await
                .map_err(|_| ReplicatorError::Unavailable)?;
            Ok(receiver)
        })
    }

    pub(super) fn remove_node(&self, node: NodeName) -> BoxFuture<'_, Result<(), ReplicatorError>> {
        Box::pin(async move {
            self.voters
                .remove(node.clone())
                .await
                .map_err(ReplicatorError::VotersUnknown)?;

            self.driver
                .tell(DriverMsg::Input(Input::Remove(node)))
                .await
                .map_err(|_| ReplicatorError::Unavailable)
        })
    }

    /// Passes the current voters to the state machine.
    async fn refresh_voters(&self) -> Result<(), ReplicatorError> {
        let limit = self.request_timeout;
        let voters = timeout(limit, self.voters.voters())
            .await
            .unwrap_or_else(|_| {
                Err(format!(
                    "none was found within {limit:?}; see the readiness of this node"
                ))
            })
            .map_err(ReplicatorError::VotersUnknown)?;

        self.driver
            .tell(DriverMsg::Input(Input::Voters(voters)))
            .timeout(self.ask_timeout)
            .await
            .map_err(|_| ReplicatorError::Unavailable)
    }

    pub(super) fn request(
        &self,
        update: Option<(AnyKey, AnyOp)>,
        consistency: CrdtConsistency,
    ) -> BoxFuture<'_, Result<(), ReplicatorError>> {
        Box::pin(async move {
            if consistency != CrdtConsistency::Local {
                self.refresh_voters().await?;
            }

            let request = |reply| DriverMsg::Host(Command::Request(update, consistency, reply));
            self.driver
                .ask(request)
                .timeout(self.ask_timeout)
                .await
                .map_err(|_| ReplicatorError::Unavailable)?
        })
    }

    pub(super) async fn query<R: Send + 'static>(
        &self,
        consistency: CrdtConsistency,
        query: impl FnOnce(&Replicator<AnyKey, AnyValue>) -> R + Send + 'static,
    ) -> Result<R, ReplicatorError> {
        let query: AnyQuery = Box::new(|machine| Box::new(query(machine)));
        let result = self.query_boxed(consistency, query).await?;
        Ok(*result.downcast().expect("the query returns an `R`"))
    }

    fn query_boxed(
        &self,
        consistency: CrdtConsistency,
        query: AnyQuery,
    ) -> BoxFuture<'_, Result<Box<dyn Any + Send>, ReplicatorError>> {
        Box::pin(async move {
            if consistency != CrdtConsistency::Local {
                self.request(None, consistency).await?;
            }

            let query = DriverMsg::<ReplicatorHost>::query(|machine, _| query(machine));
            self.driver
                .ask(query)
                .timeout(self.ask_timeout)
                .await
                .map_err(|_| ReplicatorError::Unavailable)
        })
    }

    pub(super) fn samples(&self) -> BoxFuture<'_, Option<Vec<Sample>>> {
        Box::pin(async move {
            let state = self.query(CrdtConsistency::Local, |machine| {
                let unreachable = machine.unreachable_nodes().count();
                (machine.stats(), machine.keys().len(), unreachable)
            });
            let (stats, keys, unreachable) = state.await.ok()?;

            let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
            let errors = stats.errors + load(&self.traffic.malformed_packets);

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
                "greenroom_crdt_errors_total" => errors,
            })
        })
    }
}
