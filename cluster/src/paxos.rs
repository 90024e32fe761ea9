//! [`Cluster::paxos`]: a write-once register whose acceptors are the voters.

use greenroom_protocols::paxos::PaxosRegister;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::Cluster;
use crate::error::ClusterError;

impl Cluster {
    /// Starts this node's part of the [Paxos register](greenroom_protocols::paxos) `name`, in which
    /// the cluster chooses one value. Call it on every voter, and on each other node that proposes
    /// or reads the value.
    ///
    /// The register does not use the replicated logs. With `cluster.expected_voters`, this method
    /// waits until the voters are known, and otherwise it waits for no other node.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if `name` is invalid or in use, the journal is unusable, or the
    /// cluster runs on etcd, where it has no voters.
    ///
    /// # Cancel safety
    ///
    /// If cancelled while it waits for the voters, it can be called again.
    pub async fn paxos<V: Serialize + DeserializeOwned + 'static>(
        &self,
        name: &str,
    ) -> Result<PaxosRegister<V>, ClusterError> {
        if self.0.config.etcd.is_enabled() {
            let reason = "a Paxos register needs voters with disks, and a cluster on etcd has \
                          none; write the value to a replicated log instead";
            return Err(ClusterError::config("etcd.endpoints", reason));
        }
        let start = async {
            let replicas = &self.0.replicas;
            let voters = match &replicas.voter_tracker {
                Some(tracker) => tracker.agreed_voters().await,
                None => replicas.topology.voter_names(),
            };
            // The local store can be restored into a running cluster, which would bring back an
            // acceptor that has forgotten its promises. This store cannot.
            let journal = replicas.store.journal(format!("greenroom/paxos/{name}"));
            let register = PaxosRegister::start(self.membership(), name, voters, journal).await?;
            self.registry()
                .inspect(|inspector| inspector.statistics(name, &register));
            Ok(register)
        };
        self.registry()
            .start_named("Paxos register", name, start)
            .await
    }
}
