//! [`Transport`]: how the replicas of a log reach each other.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use greenroom::remote::{Node, PeerRef};
use greenroom::{ActorRef, Failure};
use greenroom_machine::NodeName;
use parking_lot::Mutex;

use super::rpc::ReplicaRpc;

/// How a replica is reached.
#[derive(Debug, Clone)]
pub(super) struct PeerChannels {
    pub(super) data: ActorRef<ReplicaRpc>,
    /// For what has to arrive soon, however many entries are under way: votes and heartbeats.
    pub(super) control: ActorRef<ReplicaRpc>,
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
    format!("greenroom/log/{log}/urgent")
}

impl fmt::Debug for InProcessNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.lock().keys()).finish()
    }
}
