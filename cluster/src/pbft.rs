//! [`Cluster::pbft`]: starts a member of a PBFT group.

use greenroom_protocols::pbft::{Pbft, PbftConfig};
use greenroom_protocols::replicated_log::StateMachine;

use crate::cluster::Cluster;
use crate::error::ClusterError;

impl Cluster {
    /// Starts this node's member of the [PBFT group](greenroom_protocols::pbft) `name`, which
    /// replicates `A` despite Byzantine faults. Call it on each replica and client in `config`.
    /// It uses a node-local [journal](Self::journal), and waits neither for Raft nor for other
    /// nodes. A cluster on etcd needs `postgres.url` for this method.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, `config` is invalid or has changed
    /// since the first start, or the journal is unusable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the member may keep running.
    pub async fn pbft<A: StateMachine>(
        &self,
        name: &str,
        config: PbftConfig,
    ) -> Result<Pbft<A>, ClusterError> {
        let start = async {
            let journal = self.journal(&format!("greenroom/pbft/{name}"));
            let cluster = &self.0.config.cluster_name;
            let group = Pbft::start(self.membership(), cluster, name, &journal, config).await?;
            self.registry()
                .inspect(|inspector| inspector.statistics(name, &group));
            Ok(group)
        };
        self.registry().start_named("PBFT group", name, start).await
    }
}
