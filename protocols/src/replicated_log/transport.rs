//! [`Transport`]: how the replicas of a log reach each other.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::remote::{Node, PeerRef};
use greenroom::{ActorRef, Failure, TrySendError};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::GroupId;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::rpc::{BootstrapState, LeaseParams, ReplicaRpc};

/// How a replica is reached.
#[derive(Debug, Clone)]
pub(super) struct PeerChannels {
    pub(super) data: ActorRef<ReplicaRpc>,
    /// For what has to arrive soon, however many entries are under way: votes and heartbeats.
    control: ActorRef<ReplicaRpc>,
}

/// How the replicas of a log reach each other.
#[derive(Debug, Clone)]
pub(super) enum Transport {
    /// Over the network, from this node.
    Remote(Node),
    /// Within a process, where this one has this name.
    InProcess(NodeName, InProcessNetwork),
}

/// Replicas of logs in one process, which reach each other without a network: to try a log out, and
/// to measure what it costs.
///
/// ```
/// use greenroom::testkit;
/// use greenroom_protocols::journal::{JournalStore, MemoryStorage};
/// use greenroom_protocols::replicated_log::{KvCommand, MemberKind, KeyValue, ReplicatedLog, InProcessNetwork, NodeName};
///
/// # testkit::run(7, async |system| {
/// let names = ["ann", "bea", "cal"].map(|name| name.parse::<NodeName>().unwrap());
/// let (neighbours, storage) = (InProcessNetwork::default(), MemoryStorage::default());
/// let journals = JournalStore::open(&system, "journals", storage).await?;
/// let replicas = names.iter().map(|name| {
///     let log = ReplicatedLog::<KeyValue>::builder_in_process(&neighbours, name.clone(), "prices");
///     let members = names.iter().cloned();
///     let log = members.fold(log, |log, member| log.initial_member(member, MemberKind::Voter, ""));
///     log.start(&system, journals.journal(name))
/// });
/// let replicas = futures::future::try_join_all(replicas).await?;
/// replicas[0].propose(&KvCommand::Put("apple".to_owned(), vec![3])).await?.unwrap();
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// ```
#[derive(Clone, Default)]
pub struct InProcessNetwork(Arc<Mutex<ReplicaRegistry>>);

/// The replicas of each log by their names.
type ReplicaRegistry = BTreeMap<(NodeName, String), ActorRef<ReplicaRpc>>;

impl Transport {
    pub(super) fn local_name(&self) -> NodeName {
        match self {
            Self::Remote(node) => node.name().parse().expect("it is the name of a node"),
            Self::InProcess(local_name, _) => local_name.clone(),
        }
    }

    /// Which life of its node this is; replicas in one process have all one.
    pub(super) fn generation(&self) -> u64 {
        match self {
            Self::Remote(node) => node.generation().number(),
            Self::InProcess(..) => 0,
        }
    }

    /// Lets the others find the replica of this log that is here.
    pub(super) fn publish(&self, log: &str, replica: &ActorRef<ReplicaRpc>) {
        match self {
            Self::Remote(node) => {
                node.publish_control(control_name(log), replica);
                node.publish(data_name(log), replica);
            }
            Self::InProcess(local_name, network) => {
                let key = (local_name.clone(), log.to_owned());
                network.0.lock().insert(key, replica.clone());
            }
        }
    }

    /// Lets nobody find it any more.
    pub(super) fn unpublish(&self, log: &str) {
        match self {
            Self::Remote(node) => [data_name(log), control_name(log)]
                .iter()
                .for_each(|name| node.unpublish(name)),
            Self::InProcess(local_name, network) => {
                let key = (local_name.clone(), log.to_owned());
                network.0.lock().remove(&key);
            }
        }
    }

    /// The replica of another node, which is reached there if there is no connection yet.
    pub(super) async fn resolve(
        &self,
        log: &str,
        target: &NodeName,
        address: Option<&str>,
    ) -> Result<PeerChannels, Failure> {
        let node = match self {
            Self::Remote(node) => node,
            Self::InProcess(_, network) => {
                let key = (target.clone(), log.to_owned());
                let data = network.0.lock().get(&key).cloned();
                let data = data.ok_or_else(|| Failure::message("the replica has not started"))?;
                let control = data.clone();
                return Ok(PeerChannels { data, control });
            }
        };
        let actor = |name: String| {
            let actor = PeerRef::<ReplicaRpc>::new(node, target.as_str(), &name);
            address.into_iter().fold(actor, PeerRef::address)
        };
        Ok(PeerChannels {
            data: actor(data_name(log)).resolve().await?,
            control: actor(control_name(log)).resolve().await?,
        })
    }
}

/// Under which name nodes find each other's replica.
fn data_name(log: &str) -> String {
    format!("greenroom/log/{log}")
}

fn control_name(log: &str) -> String {
    format!("greenroom/log/{log}/control")
}

impl fmt::Debug for InProcessNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.lock().keys()).finish()
    }
}

/// Finds the replica of a node, if it can be reached.
pub(super) type Resolver =
    Arc<dyn Fn(NodeName) -> BoxFuture<'static, Result<PeerChannels, Failure>> + Send + Sync>;

/// What became of the search for a replica.
pub(super) enum Resolution {
    Resolved(PeerChannels),
    Unreachable,
    /// It keeps another log, which has the same name.
    GroupMismatch,
    /// It waits for other times: while this one has a lease, it may vote for somebody else.
    LeaseParamsMismatch(LeaseParams),
}

/// Before who was not found is looked for again.
const RESOLVE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The other replicas, as this one reaches them.
pub(super) struct Peers {
    resolver: Resolver,
    group: GroupId,
    pub(super) lease_params: LeaseParams,
    /// Who keeps another log of this name.
    pub(super) group_mismatches: BTreeSet<NodeName>,
    /// Who waits for other times.
    lease_mismatches: BTreeSet<NodeName>,
    /// None, while somebody looks for it.
    channels: BTreeMap<NodeName, Option<PeerChannels>>,
    /// Who is to be looked for.
    unresolved: Vec<NodeName>,
}

impl Peers {
    pub(super) const fn new(resolver: Resolver, group: GroupId, lease_params: LeaseParams) -> Self {
        Self {
            resolver,
            group,
            lease_params,
            group_mismatches: BTreeSet::new(),
            lease_mismatches: BTreeSet::new(),
            channels: BTreeMap::new(),
            unresolved: Vec::new(),
        }
    }

    /// Sends something, if there is a way and room. What can't be sent comes back, if it is there
    /// still.
    pub(super) fn send(
        &mut self,
        to: &NodeName,
        rpc: ReplicaRpc,
    ) -> Result<(), Option<ReplicaRpc>> {
        let rpc = match self.channels.get(to) {
            Some(Some(channels)) => {
                let peer = match rpc.is_control() {
                    true => &channels.control,
                    false => &channels.data,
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

    /// Somebody is to be looked for, if nobody looks for it, and no way leads there any more.
    pub(super) fn ensure_resolved(&mut self, name: &NodeName) {
        let is_closed =
            |channels: &PeerChannels| channels.data.is_stopped() || channels.control.is_stopped();
        let cached = self.channels.get(name);
        if cached.is_none_or(|channels| channels.as_ref().is_some_and(is_closed)) {
            self.schedule_resolve(name);
        }
    }

    fn schedule_resolve(&mut self, name: &NodeName) {
        self.channels.insert(name.clone(), None);
        self.unresolved.push(name.clone());
    }

    /// The way to a replica, if it is known.
    pub(super) fn get(&self, name: &NodeName) -> Option<PeerChannels> {
        self.channels.get(name)?.clone()
    }

    /// Somebody who could not be reached, and the search for it; what that finds is for
    /// [`found`](Self::found).
    pub(super) fn next_resolve(
        &mut self,
    ) -> Option<(NodeName, impl Future<Output = Resolution> + use<>)> {
        let name = self.unresolved.pop()?;
        let (resolver, target) = (Arc::clone(&self.resolver), name.clone());
        let (group, lease_params) = (self.group, self.lease_params);
        let resolve = async move {
            let mut resolution = Resolution::Unreachable;
            if let Ok(channels) = resolver(target).await
                // Who has yet to begin is somebody else then.
                && let Ok(BootstrapState::Initialized(info)) =
                    channels.data.ask(ReplicaRpc::Identify).await
            {
                let (peer_group, _, peer_params) = info.0;
                resolution = match peer_params == lease_params {
                    _ if peer_group != group => Resolution::GroupMismatch,
                    true => return Resolution::Resolved(channels),
                    false => Resolution::LeaseParamsMismatch(peer_params),
                };
            }
            sleep(RESOLVE_RETRY_DELAY).await;
            resolution
        };
        Some((name, resolve))
    }

    pub(super) fn on_resolved(&mut self, name: NodeName, resolution: Resolution) {
        self.group_mismatches.remove(&name);
        self.channels.remove(&name);
        match resolution {
            Resolution::Resolved(channels) => {
                self.lease_mismatches.remove(&name);
                self.channels.insert(name, Some(channels));
            }
            Resolution::Unreachable => {}
            Resolution::GroupMismatch => drop(self.group_mismatches.insert(name)),
            Resolution::LeaseParamsMismatch(theirs) => {
                let ours = self.lease_params;
                if self.lease_mismatches.insert(name.clone()) {
                    tracing::error!(
                        %name, ?theirs, ?ours,
                        "a replica is left out: all need the same `election_min` and `drift`"
                    );
                }
            }
        }
    }
}
