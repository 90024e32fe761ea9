//! Starting a replicator of CRDTs.

use greenroom::Failure;
use greenroom_protocols::crdt::{Crdt, Data, Replicator, ReplicatorConfig};

use crate::cluster::Cluster;
use crate::error::ClusterError;

impl Cluster {
    /// Starts this node's replica of `name`, a map from keys `K` to
    /// [CRDTs](greenroom_protocols::crdt) `T`. Start it on every node, with the same types. It
    /// needs no Raft quorum.
    ///
    /// Unless `config` lists initial nodes, its [voters](greenroom_protocols::crdt#voters) are
    /// those of the cluster, or are kept in etcd. A durable replicator uses a node-local
    /// [journal](Self::journal).
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if the name is invalid or in use, `config` is invalid, or the
    /// stored values cannot be read.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the replicator is not started.
    pub async fn replicator<K: Data + Ord, T: Crdt>(
        &self,
        name: &str,
        config: ReplicatorConfig,
    ) -> Result<Replicator<K, T>, ClusterError> {
        let start = async {
            let replicator = self.start_replicator(name, config).await?;
            self.registry()
                .inspect(|inspector| inspector.statistics(name, &replicator));
            Ok(replicator)
        };
        self.registry().start_named("replicator", name, start).await
    }

    async fn start_replicator<K: Data + Ord, T: Crdt>(
        &self,
        name: &str,
        mut config: ReplicatorConfig,
    ) -> Result<Replicator<K, T>, Failure> {
        let (replicas, members) = (&self.0.replicas, self.membership());
        let journal = || self.journal(&format!("greenroom/replicator/{name}"));
        let journal = config.is_durable.then(journal);
        if config.initial_nodes.is_empty() {
            #[cfg(feature = "etcd")]
            if let Some(etcd) = &replicas.etcd {
                let voters = etcd.replicator_voters(name, &replicas.topology.name);
                let source = std::sync::Arc::clone(&voters);
                let start = Replicator::start_with_voters(members, name, config, journal, source);
                let replicator = start.await?;
                voters.join(self.system(), replicator.clone());
                return Ok(replicator);
            }
            if let Some(tracker) = replicas.voter_tracker.clone() {
                let start = Replicator::start_with_voters(members, name, config, journal, tracker);
                return Ok(start.await?);
            }
            config.initial_nodes = replicas.topology.voter_names().into_iter().collect();
        }
        Ok(Replicator::start(members, name, config, journal).await?)
    }
}
