//! [`ReplicatorVoters`]: the voters of one CRDT replicator, in etcd.
//!
//! # Design
//!
//! The keys under `members/` cannot serve as voters, because they expire: nodes that are cut off
//! would stop counting. The voters are therefore in a key without a lease, which each quorum
//! request reads.
//!
//! Voters are added one at a time, each by itself after a majority read with the current ones. It
//! then has all acknowledged writes, and nodes that start on the minority side of a partition
//! cannot turn it into a majority.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Compare, CompareOp, Txn, TxnOp};
use futures::future::BoxFuture;
use greenroom::{Failure, ShutdownPhase};
use greenroom_protocols::crdt::{Crdt, CrdtConsistency, Data, Replicator, VoterSource};
use greenroom_protocols::host::{Retry, WarningLimiter};
use greenroom_protocols::replicated_log::NodeName;
use greenroom_protocols::replicated_log::external::StoreError;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use super::client::{Client, TIMEOUT};
use super::settings::Joined;
use crate::node::LocalNode;

/// The delay after a failed attempt to become a voter.
const RETRY_DELAY: Duration = Duration::from_millis(250);

type Voters = BTreeSet<NodeName>;

pub(crate) struct ReplicatorVoters {
    client: Arc<Client>,
    joined: Joined,
    key: String,
    node: NodeName,
    /// Wakes the task that adds this node.
    is_missing: Notify,
    /// Wakes the requests that have found no voters.
    has_joined: Notify,
}

impl ReplicatorVoters {
    pub(super) fn new(client: &Arc<Client>, joined: Joined, name: &str, node: &NodeName) -> Self {
        Self {
            client: Arc::clone(client),
            joined,
            key: client.key(format_args!("replicators/{name}")),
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

            let left = timeout(TIMEOUT, self.delete(&self.node)).await;
            if !matches!(left, Ok(Ok(()))) {
                tracing::warn!(
                    key = self.key, node = %self.node,
                    "failed to leave the voters of a replicator in etcd; unless this node \
                     returns, call `Replicator::remove_node` on another one"
                );
            }
        };

        let system = &local.system;
        system.on_shutdown(ShutdownPhase::Close, "replicator", TIMEOUT * 2, leave);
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
                        tracing::warn!(
                            key = self.key, %error,
                            "waiting for etcd and a majority to become a voter of a replicator"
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
        let (mut voters, revision) = self.read().await?;
        if voters.contains(&self.node) {
            return Ok(true);
        }

        // This gives the node all acknowledged writes before it counts toward a majority.
        if !voters.is_empty() {
            replicator.keys(CrdtConsistency::Majority).await?;
        }

        voters.insert(self.node.clone());
        Ok(self.replace(&voters, revision).await?)
    }

    async fn delete(&self, node: &NodeName) -> Result<(), StoreError> {
        loop {
            let (mut voters, revision) = self.read().await?;
            voters.remove(node);
            // Written even if unchanged, so that an addition that is still in flight fails.
            if self.replace(&voters, revision).await? {
                return Ok(());
            }
        }
    }

    /// Returns the voters, and the revision of their key or 0.
    async fn read(&self) -> Result<(Voters, i64), StoreError> {
        let txn = Txn::new().and_then([Joined::get(&self.client), TxnOp::get(&*self.key, None)]);
        let mut response = self.client.txn(TIMEOUT, txn).await?;
        self.joined.check(&self.client, response.next_key())?;

        let Some(stored) = response.next_key() else {
            return Ok((Voters::new(), 0));
        };

        let text = String::from_utf8_lossy(stored.value());
        let voters = text
            .split_whitespace()
            .map(str::parse::<NodeName>)
            .collect::<Result<_, _>>()
            .map_err(|error| {
                StoreError::DataLost(format!("the etcd key {} is damaged: {error}", self.key))
            })?;

        Ok((voters, stored.mod_revision()))
    }

    /// Stores `voters` if their key is still at `revision`, and returns whether it was.
    async fn replace(&self, voters: &Voters, revision: i64) -> Result<bool, StoreError> {
        let names: Vec<_> = voters.iter().map(NodeName::as_str).collect();
        let txn = Txn::new()
            .when([
                self.joined.is_current(&self.client),
                Compare::mod_revision(&*self.key, CompareOp::Equal, revision),
            ])
            .and_then([TxnOp::put(&*self.key, names.join(" "), None)]);
        Ok(self.client.txn(TIMEOUT, txn).await?.succeeded)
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
