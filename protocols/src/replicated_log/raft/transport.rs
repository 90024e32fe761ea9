//! [`Transport`] and [`Peers`]: lookup of, and message delivery to, the other replicas of a log.
//!
//! # Design
//!
//! Two clusters can use the same log and node names, so replicas also compare the group ID stored
//! in their journals. A replica that finds most of its peers in a different group halts before it
//! can become the leader of a separate log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::remote::{Node, ReconnectingRef, RemoteLookupError, RemoteMessage, ResolveError};
use greenroom::{ActorRef, DEFAULT_TIMEOUT, Failure, System, TrySendError};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{Configuration, GroupId};
use parking_lot::Mutex;

use super::heartbeats::{Batch, PUBLISHED_NAME, SharedHeartbeats};
use super::rpc::{BootstrapState, ReplicaRpc};
use crate::compact_encoding::Opaque;
use crate::host::Retry;

/// The actor references through which messages are sent to one peer replica.
#[derive(Debug, Clone)]
pub(crate) struct PeerChannels {
    pub(crate) data: ActorRef<ReplicaRpc>,
    /// The channel for votes and heartbeats, which must not queue behind log entries.
    control: ActorRef<ReplicaRpc>,
    /// The actor that takes the heartbeats of idle logs, if both nodes have one.
    pub(crate) heartbeats: Option<ActorRef<Batch>>,
}

/// The local node, through which a replica communicates with its peers.
#[derive(Debug, Clone)]
pub(crate) struct Transport {
    pub(crate) node: Node,
    /// Set by [`link_directly`](crate::replicated_log::ReplicatedLogBuilder::link_directly).
    pub(crate) direct_peers: Option<DirectPeers>,
    pub(crate) heartbeats: Option<SharedHeartbeats>,
}

/// The replicas of one log that bypass their nodes.
pub(crate) type DirectPeers = Arc<Mutex<BTreeMap<NodeName, ActorRef<ReplicaRpc>>>>;

impl Transport {
    pub(crate) fn local_name(&self) -> NodeName {
        self.node
            .name()
            .parse()
            .expect("a started node has a valid name")
    }

    /// Publishes the local `replica` of `log`, so that peers can look it up.
    pub(crate) fn publish(&self, log: &str, replica: &ActorRef<ReplicaRpc>) {
        self.node.publish_control(control_name(log), replica);
        self.node.publish(data_name(log), replica);
        if let Some(peers) = &self.direct_peers {
            let _previous = peers.lock().insert(self.local_name(), replica.clone());
        }
    }

    /// Removes the local replica of `log` from lookup.
    pub(crate) fn unpublish(&self, log: &str) {
        self.node.unpublish(&data_name(log));
        self.node.unpublish(&control_name(log));
    }

    /// Looks up the replica of `log` on `target`. Connects to `address` if there is no connection
    /// yet.
    pub(crate) async fn resolve(
        &self,
        log: &str,
        target: &NodeName,
        address: Option<&str>,
    ) -> Result<PeerChannels, Failure> {
        let peers = self.direct_peers.as_ref();
        if let Some(data) = peers.and_then(|peers| peers.lock().get(target).cloned()) {
            let control = data.clone();
            return Ok(PeerChannels {
                data,
                control,
                heartbeats: None,
            });
        }

        let data = self.lookup(target, address, &data_name(log)).await?;
        let control = self.lookup(target, address, &control_name(log)).await?;
        let heartbeats = if self.heartbeats.is_some() {
            match self.lookup(target, address, PUBLISHED_NAME).await {
                Err(ResolveError::Lookup(RemoteLookupError::NotFound { .. })) => None,
                result => Some(result?),
            }
        } else {
            None
        };

        Ok(PeerChannels {
            data,
            control,
            heartbeats,
        })
    }

    async fn lookup<M: RemoteMessage>(
        &self,
        target: &NodeName,
        address: Option<&str>,
        name: &str,
    ) -> Result<ActorRef<M>, ResolveError> {
        let mut actor = ReconnectingRef::new(&self.node, target.as_str(), name);
        if let Some(address) = address {
            actor = actor.address(address);
        }
        actor.resolve().await
    }
}

/// Returns the name under which a replica of `log` publishes its data channel.
fn data_name(log: &str) -> String {
    format!("greenroom/log/{log}")
}

fn control_name(log: &str) -> String {
    format!("greenroom/log/{log}/control")
}

/// A function that looks up the replica on a node. It fails if the replica is unreachable.
pub(crate) type Resolver =
    Arc<dyn Fn(NodeName) -> BoxFuture<'static, Result<PeerChannels, Failure>> + Send + Sync>;

/// The result of looking up a peer replica.
pub(crate) enum Resolution {
    Resolved(PeerChannels),
    Unreachable,
    /// The peer belongs to a different Raft group with the same log name.
    GroupMismatch,
}

impl Resolution {
    pub(crate) fn channels(&self) -> Option<PeerChannels> {
        match self {
            Self::Resolved(channels) => Some(channels.clone()),
            _ => None,
        }
    }
}

/// The delay after a failed lookup before the next attempt.
const RESOLVE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How many Raft messages wait for the lookup of one peer. Heartbeats fill this only after Raft has
/// retransmitted the entries before them.
const MAX_HELD: usize = 16;

/// The connections to the other replicas, and the state of their lookups.
pub(crate) struct Peers {
    resolver: Resolver,
    group: GroupId,
    /// The members that created the group. Empty if this replica joined later.
    initial_members: Configuration,
    /// The peers that belong to a different Raft group with the same log name.
    pub(crate) group_mismatches: BTreeSet<NodeName>,
    /// The channels to each peer, or `None` while its lookup is in progress.
    channels: BTreeMap<NodeName, Option<PeerChannels>>,
    /// The peers whose lookups are scheduled but not started.
    unresolved: Vec<NodeName>,
    /// The latest Raft messages for each peer whose lookup is in progress.
    held: BTreeMap<NodeName, VecDeque<ReplicaRpc>>,
}

impl Peers {
    pub(crate) fn new(resolver: Resolver, group: GroupId, initial_members: Configuration) -> Self {
        Self {
            resolver,
            group,
            initial_members,
            group_mismatches: BTreeSet::new(),
            channels: BTreeMap::new(),
            unresolved: Vec::new(),
            held: BTreeMap::new(),
        }
    }

    /// Sends `rpc` without waiting, if the peer is resolved and has capacity. Schedules a lookup if
    /// one is needed. On failure, returns the RPC if it can be recovered.
    pub(crate) fn send(
        &mut self,
        to: &NodeName,
        rpc: ReplicaRpc,
    ) -> Result<(), Option<ReplicaRpc>> {
        let rpc = match self.channels.get(to) {
            Some(Some(channels)) => {
                let peer = if rpc.is_control() {
                    &channels.control
                } else {
                    &channels.data
                };
                match peer.try_tell(rpc) {
                    Err(TrySendError::Stopped(rpc)) => rpc,
                    result => return result.map_err(TrySendError::into_message),
                }
            }
            Some(None) => return Err(Some(rpc)),
            None => rpc,
        };

        self.schedule_resolve(to);
        Err(Some(rpc))
    }

    /// Sends a Raft message, after the lookup of the peer if it needs one. Raft repairs a loss
    /// only after a timeout, and a new leader's first message to a restarted peer needs a lookup.
    pub(crate) fn send_or_hold(&mut self, to: &NodeName, rpc: ReplicaRpc) {
        let Err(Some(rpc)) = self.send(to, rpc) else {
            return;
        };

        let is_resolving = matches!(self.channels.get(to), Some(None));
        if is_resolving {
            let held = self.held.entry(to.clone()).or_default();
            if held.len() == MAX_HELD {
                held.pop_front();
            }
            held.push_back(rpc);
        }
    }

    /// Schedules a lookup of `name`, unless its channels are open or a lookup is in progress.
    pub(crate) fn ensure_resolved(&mut self, name: &NodeName) {
        let needs_lookup = match self.channels.get(name) {
            Some(Some(channels)) => channels.data.is_stopped() || channels.control.is_stopped(),
            Some(None) => false,
            None => true,
        };
        if needs_lookup {
            self.schedule_resolve(name);
        }
    }

    fn schedule_resolve(&mut self, name: &NodeName) {
        self.channels.insert(name.clone(), None);
        self.unresolved.push(name.clone());
    }

    /// Returns the channels to the peer `name`, if it is resolved.
    pub(crate) fn get(&self, name: &NodeName) -> Option<PeerChannels> {
        self.channels.get(name)?.clone()
    }

    /// Returns the next scheduled peer and the future that looks it up. Pass the result to
    /// [`on_resolved`](Self::on_resolved).
    pub(crate) fn next_resolve(
        &mut self,
        system: &System,
    ) -> Option<(NodeName, impl Future<Output = Resolution> + use<>)> {
        let name = self.unresolved.pop()?;

        let resolver = Arc::clone(&self.resolver);
        let target = name.clone();
        let group = self.group;
        let ours = self.initial_members.clone();
        let mut retry = Retry::fixed(RESOLVE_RETRY_DELAY, system);

        let resolve = async move {
            let mut resolution = Resolution::Unreachable;
            if let Ok(channels) = resolver(target).await
                // Do not cache an uninitialized peer: another actor replaces it after bootstrap.
                && let Ok(BootstrapState::Initialized(info)) =
                    channels.data.ask(ReplicaRpc::Identify).timeout(DEFAULT_TIMEOUT).await
            {
                let Opaque((peer_group, theirs)) = info;

                // Replicas that were restored from different backups have different IDs.
                let is_known = |members: &Configuration| members.members().next().is_some();
                let has_other_origin = is_known(&ours) && is_known(&theirs) && ours != theirs;
                if peer_group == group && !has_other_origin {
                    return Resolution::Resolved(channels);
                }

                resolution = Resolution::GroupMismatch;
            }

            retry.wait().await;
            resolution
        };

        Some((name, resolve))
    }

    pub(crate) fn on_resolved(&mut self, name: NodeName, resolution: Resolution) {
        self.group_mismatches.remove(&name);
        self.channels.remove(&name);

        let held = self.held.remove(&name).unwrap_or_default();
        match resolution {
            Resolution::Resolved(channels) => {
                self.channels.insert(name.clone(), Some(channels));
                for rpc in held {
                    let _ = self.send(&name, rpc);
                }
            }
            Resolution::Unreachable => {}
            Resolution::GroupMismatch => {
                self.group_mismatches.insert(name);
            }
        }
    }
}
