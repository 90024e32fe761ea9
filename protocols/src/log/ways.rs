//! [`Ways`]: how the replicas of a log reach each other.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use greenroom::remote::{Node, PeerRef};
use greenroom::{ActorRef, Failure};
use greenroom_machine::NodeName;
use parking_lot::Mutex;

use super::letter::Letter;

/// How a replica is reached.
#[derive(Debug, Clone)]
pub(super) struct Way {
    pub(super) letters: ActorRef<Letter>,
    /// For what has to arrive soon, however many entries are under way: votes and heartbeats.
    pub(super) urgent: ActorRef<Letter>,
}

/// How the replicas of a log reach each other.
#[derive(Debug, Clone)]
pub(super) enum Ways {
    /// Over the network, from this node.
    Nodes(Node),
    /// Within a process, where this one has this name.
    Process(NodeName, Neighbours),
}

/// Replicas of logs in one process, which reach each other without a network: to try a log out, and
/// to measure what it costs.
///
/// ```
/// use greenroom::testkit;
/// use greenroom_protocols::journal::{Journals, MemoryStorage};
/// use greenroom_protocols::log::{Access, Duty, KeyValue, Log, Neighbours, NodeName};
///
/// # testkit::run(7, async |system| {
/// let names = ["ann", "bea", "cal"].map(|name| name.parse::<NodeName>().unwrap());
/// let (neighbours, storage) = (Neighbours::default(), MemoryStorage::default());
/// let journals = Journals::open(&system, "journals", storage).await?;
/// let replicas = names.iter().map(|name| {
///     let log = Log::<KeyValue>::beside(&neighbours, name.clone(), "prices");
///     let members = names.iter().cloned();
///     let log = members.fold(log, |log, member| log.member(member, Duty::Voter, ""));
///     log.start(&system, journals.journal(name))
/// });
/// let replicas = futures::future::try_join_all(replicas).await?;
/// replicas[0].propose(&Access::Put("apple".to_owned(), vec![3])).await?.unwrap();
/// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
/// ```
#[derive(Clone, Default)]
pub struct Neighbours(Arc<Mutex<Found>>);

/// The replicas of each log by their names.
type Found = BTreeMap<(NodeName, String), ActorRef<Letter>>;

impl Ways {
    pub(super) fn me(&self) -> NodeName {
        match self {
            Self::Nodes(node) => node.name().parse().expect("it is the name of a node"),
            Self::Process(me, _) => me.clone(),
        }
    }

    /// Which life of its node this is; replicas in one process have all one.
    pub(super) fn life(&self) -> u64 {
        match self {
            Self::Nodes(node) => node.epoch().life(),
            Self::Process(..) => 0,
        }
    }

    /// Lets the others find the replica of this log that is here.
    pub(super) fn publish(&self, log: &str, replica: &ActorRef<Letter>) {
        match self {
            Self::Nodes(node) => {
                node.publish_control(urgent(log), replica);
                node.publish(published(log), replica);
            }
            Self::Process(me, neighbours) => {
                let place = (me.clone(), log.to_owned());
                neighbours.0.lock().insert(place, replica.clone());
            }
        }
    }

    /// Lets nobody find it any more.
    pub(super) fn withdraw(&self, log: &str) {
        match self {
            Self::Nodes(node) => [published(log), urgent(log)]
                .iter()
                .for_each(|name| node.withdraw(name)),
            Self::Process(me, neighbours) => {
                let place = (me.clone(), log.to_owned());
                neighbours.0.lock().remove(&place);
            }
        }
    }

    /// The replica of another node, which is reached there if there is no connection yet.
    pub(super) async fn find(
        &self,
        log: &str,
        wanted: &NodeName,
        address: Option<&str>,
    ) -> Result<Way, Failure> {
        let node = match self {
            Self::Nodes(node) => node,
            Self::Process(_, neighbours) => {
                let place = (wanted.clone(), log.to_owned());
                let letters = neighbours.0.lock().get(&place).cloned();
                let letters =
                    letters.ok_or_else(|| Failure::message("the replica has not started"))?;
                let urgent = letters.clone();
                return Ok(Way { letters, urgent });
            }
        };
        let actor = |name: String| {
            let actor = PeerRef::<Letter>::new(node, wanted.as_str(), &name);
            address.into_iter().fold(actor, PeerRef::address)
        };
        Ok(Way {
            letters: actor(published(log)).resolve().await?,
            urgent: actor(urgent(log)).resolve().await?,
        })
    }
}

/// Under which name nodes find each other's replica.
fn published(log: &str) -> String {
    format!("greenroom/log/{log}")
}

fn urgent(log: &str) -> String {
    format!("greenroom/log/{log}/urgent")
}

impl fmt::Debug for Neighbours {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.lock().keys()).finish()
    }
}
