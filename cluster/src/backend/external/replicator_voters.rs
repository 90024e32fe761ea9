//! [`ReplicatorVoters`]: the voters of one CRDT replicator, in an external store.
//!
//! # Design
//!
//! The registered members cannot serve as voters, because they expire: nodes that are cut off would
//! stop counting. The voters are therefore in a record without a lease, which each quorum request
//! reads.
//!
//! Voters are added one at a time, each by itself after a majority read with the current ones. It
//! then has all acknowledged writes, and nodes that start on the minority side of a partition
//! cannot turn it into a majority.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::{Failure, ShutdownPhase};
use greenroom_protocols::crdt::{Crdt, CrdtConsistency, Data, Replicator, VoterSource};
use greenroom_protocols::host::Retry;
use greenroom_protocols::replicated_log::NodeName;
use greenroom_protocols::replicated_log::external::StoreError;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use super::store::ExternalStore;
use crate::node::LocalNode;

/// The delay after a failed attempt to become a voter.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// How long a node that stops tries to leave the voters.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

type Voters = BTreeSet<NodeName>;

pub(crate) struct ReplicatorVoters {
    store: Arc<dyn ExternalStore>,
    replicator: String,
    node: NodeName,
    /// Wakes the task that adds this node.
    is_missing: Notify,
    /// Wakes the requests that have found no voters.
    has_joined: Notify,
}

impl ReplicatorVoters {
    pub(super) fn new(store: &Arc<dyn ExternalStore>, name: &str, node: &NodeName) -> Self {
        Self {
            store: Arc::clone(store),
            replicator: name.to_owned(),
            node: node.clone(),
            is_missing: Notify::new(),
            has_joined: Notify::new(),
        }
    }

    /// Makes this node a voter of `replicator` in the background, until it shuts down.
    pub(crate) fn join<K: Data + Ord, T: Crdt>(
        self: Arc<Self>,
        local: &LocalNode,
        replicator: Replicator<K, T>,
    ) {
        let (running, ended) = oneshot::channel::<()>();
        let retry = Retry::fixed(RETRY_DELAY, &local.system);
        let stay_voter = Arc::clone(&self).stay_voter(replicator, retry);
        local.tasks.spawn("replicator voter", async move {
            stay_voter.await;
            drop(running);
        });

        let leave = async move || {
            // Until the task has ended, it could add this node again.
            let _ = ended.await;

            let left = timeout(LEAVE_TIMEOUT, self.delete(&self.node)).await;
            if !matches!(left, Ok(Ok(()))) {
                logging::warn!(
                    replicator = self.replicator, node = %self.node,
                    "failed to leave the voters of a replicator; unless this node returns, call \
                     `Replicator::remove_node` on another one"
                );
            }
        };

        let system = &local.system;
        system.on_shutdown(ShutdownPhase::Close, "replicator", LEAVE_TIMEOUT * 2, leave);
    }

    async fn stay_voter<K: Data + Ord, T: Crdt>(
        self: Arc<Self>,
        replicator: Replicator<K, T>,
        mut retry: Retry,
    ) {
        let mut warnings = WarningLimiter::default();
        loop {
            match self.try_join(&replicator).await {
                Ok(true) => {
                    warnings.reset();
                    self.has_joined.notify_waiters();
                    self.is_missing.notified().await;
                }
                Ok(false) => {}
                Err(error) => {
                    if warnings.admit().is_some() {
                        logging::warn!(
                            replicator = self.replicator, %error,
                            "waiting for {} and a majority to become a voter of a replicator",
                            self.store.name()
                        );
                    }

                    retry.wait().await;
                }
            }
        }
    }

    /// Returns whether this node is a voter, which it is not if the voters changed meanwhile.
    async fn try_join<K: Data + Ord, T: Crdt>(
        &self,
        replicator: &Replicator<K, T>,
    ) -> Result<bool, Failure> {
        let (mut voters, version) = self.read().await?;
        if voters.contains(&self.node) {
            return Ok(true);
        }

        // This gives the node all acknowledged writes before it counts toward a majority.
        if !voters.is_empty() {
            replicator.keys(CrdtConsistency::Majority).await?;
        }

        voters.insert(self.node.clone());
        Ok(self.replace(&voters, version).await?)
    }

    async fn delete(&self, node: &NodeName) -> Result<(), StoreError> {
        loop {
            let (mut voters, version) = self.read().await?;
            voters.remove(node);
            // Written even if unchanged, so that an addition that is still in flight fails.
            if self.replace(&voters, version).await? {
                return Ok(());
            }
        }
    }

    /// Returns the voters and their version.
    async fn read(&self) -> Result<(Voters, i64), StoreError> {
        let name = &self.replicator;
        let (text, version) = self.store.read_voters(name).await?;
        let voters = text
            .split_whitespace()
            .map(str::parse::<NodeName>)
            .collect::<Result<_, _>>()
            .map_err(|error| {
                StoreError::DataLost(format!("the voters of {name:?} are damaged: {error}"))
            })?;

        Ok((voters, version))
    }

    /// Stores `voters` if the stored ones still have `version`, and returns whether they had.
    async fn replace(&self, voters: &Voters, version: i64) -> Result<bool, StoreError> {
        let names: Vec<_> = voters.iter().map(NodeName::as_str).collect();
        let text = names.join(" ");
        self.store
            .replace_voters(&self.replicator, &text, version)
            .await
    }
}

impl VoterSource for ReplicatorVoters {
    fn voters(&self) -> BoxFuture<'_, Result<Voters, String>> {
        Box::pin(async move {
            loop {
                let has_joined = self.has_joined.notified();
                let (voters, _) = self.read().await.map_err(|error| error.to_string())?;
                if !voters.contains(&self.node) {
                    self.is_missing.notify_one();
                }

                if !voters.is_empty() {
                    return Ok(voters);
                }

                has_joined.await;
            }
        })
    }

    fn remove(&self, node: NodeName) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            if node == self.node {
                return Ok(());
            }

            self.delete(&node).await.map_err(|error| error.to_string())
        })
    }
}
