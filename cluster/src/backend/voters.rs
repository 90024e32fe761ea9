//! The voters of the cluster, for readiness and for the components that count a quorum themselves.

use std::collections::BTreeMap;
#[cfg(feature = "paxos")]
use std::collections::BTreeSet;

#[cfg(feature = "paxos")]
use futures::future::BoxFuture;
#[cfg(feature = "crdt")]
use greenroom::Failure;
#[cfg(feature = "crdt")]
use greenroom_protocols::Membership;
#[cfg(feature = "crdt")]
use greenroom_protocols::crdt::{
    Crdt, Data, Replicator, ReplicatorConfig, ReplicatorExt, ValueStorage,
};

#[cfg(feature = "paxos")]
use greenroom_protocols::journal::Journal;
use greenroom_protocols::replicated_log::NodeName;

use super::handle::Backend;
use super::providers::Logs;
#[cfg(all(feature = "crdt", any(feature = "etcd", feature = "postgres")))]
use super::providers::needs_name;
#[cfg(any(feature = "crdt", feature = "paxos"))]
use super::providers::no_logs;
use super::raft::Raft;
#[cfg(feature = "paxos")]
use crate::error::ClusterError;

impl Backend {
    fn raft(&self) -> Option<&Raft> {
        let Logs::Raft(raft) = &self.providers.logs else {
            return None;
        };
        Some(raft)
    }

    /// Returns the voters and their addresses, as far as they are configured or known.
    pub(crate) fn voters(&self) -> BTreeMap<NodeName, String> {
        self.raft().map(Raft::voters).unwrap_or_default()
    }

    /// Returns the result of the last successful lookup of discovery.
    pub(crate) fn discovered_addresses(&self) -> Vec<String> {
        let discovery = self.raft().and_then(|raft| raft.discovery.as_ref());
        discovery.map_or_else(Vec::new, |discovery| discovery.addresses())
    }

    /// Waits until the acceptors of the Paxos register `name` are known. Returns them, and the
    /// journal of this node's acceptor.
    #[cfg(feature = "paxos")]
    pub(crate) fn acceptors<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(BTreeSet<NodeName>, Journal), ClusterError>> {
        Box::pin(async move {
            let voters = match &self.providers.logs {
                Logs::Raft(raft) => raft.agreed_voters().await,
                #[cfg(any(feature = "etcd", feature = "postgres"))]
                Logs::External(_) => {
                    let reason = "a Paxos register needs voters with disks, and this cluster has \
                                  none; write the value to a replicated log instead";
                    return Err(ClusterError::config(self.providers.kind.key(), reason));
                }
                Logs::None => return Err(no_logs()),
            };

            // The local store can be restored into a running cluster, which would bring back an
            // acceptor that has forgotten its promises. This store cannot.
            let store = &self.providers.stores.replicated;
            Ok((voters, store.journal(format!("greenroom/paxos/{name}"))))
        })
    }

    /// Starts the replicator `name`, with the voters of this backend unless `config` lists some.
    #[cfg(feature = "crdt")]
    pub(crate) async fn start_replicator<K: Data + Ord, T: Crdt>(
        &self,
        members: &Membership,
        name: &str,
        mut config: ReplicatorConfig,
    ) -> Result<Replicator<K, T>, Failure> {
        let journal = || self.journal(&format!("greenroom/replicator/{name}"));
        let journal = match config.values().storage {
            ValueStorage::Memory => None,
            ValueStorage::JournalIfAny => journal().ok().filter(|_| self.has_storage()),
            ValueStorage::Journal => Some(journal()?),
        };
        if journal.is_some() {
            config = config.with_journal();
        }

        match &self.providers.logs {
            _ if !config.values().initial_nodes.is_empty() => {}
            Logs::Raft(raft) => {
                if let Some(voters) = raft.voter_tracker.clone() {
                    let start =
                        Replicator::start_with_voters(members, name, config, journal, voters);
                    return Ok(start.await?);
                }

                config = config.initial_nodes(raft.agreed_voters().await);
            }
            #[cfg(any(feature = "etcd", feature = "postgres"))]
            Logs::External(member) => {
                // A voter that has crashed counts until it returns.
                if self.providers.has_generated_name {
                    return Err(needs_name("the vote of a replica").into());
                }

                let voters = member.replicator_voters(name);
                let source = std::sync::Arc::clone(&voters);
                let replicator =
                    Replicator::start_with_voters(members, name, config, journal, source).await?;
                voters.join(&self.providers.local, replicator.clone());
                return Ok(replicator);
            }
            Logs::None => return Err(no_logs().into()),
        }

        Ok(Replicator::start(members, name, config, journal).await?)
    }
}
