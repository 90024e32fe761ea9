//! [`Settings`]: the key that all nodes of a cluster agree on, and that records a data loss.

use std::cmp::Ordering;
use std::fmt;

use etcd_client::{Compare, CompareOp, GetOptions, KeyValue, Txn, TxnOp};
use greenroom_durable::backup;
use greenroom_protocols::replicated_log::external::StoreError;
use greenroom_resilience::logging;

use super::client::{Client, TIMEOUT};
use crate::error::ClusterError;

const KEY: &str = "settings";

/// The start of its value, with the version of all keys of the cluster.
const FORMAT_PREFIX: &str = "format=3 ";

/// The start in formats 1 and 2, whose keys need no other change. Replacing it fences their nodes:
/// each write requires that the settings have not changed.
const EARLIER_PREFIX: &str = "format=1 ";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) shard_count: u32,
    pub(super) cluster_id: u8,
    /// Whether a node has seen a data loss under this cluster ID.
    pub(super) has_lost_data: bool,
    /// Whether the nodes of an earlier release can still use the keys.
    pub(super) is_outdated: bool,
}

/// The settings with which this node has joined.
#[derive(Debug, Clone, Copy)]
pub(super) struct Joined {
    settings: Settings,
    revision: i64,
}

impl Settings {
    fn parse(value: &[u8]) -> Option<Self> {
        let text = str::from_utf8(value).ok()?;
        let earlier = text.strip_prefix(EARLIER_PREFIX);
        let text = earlier.or_else(|| text.strip_prefix(FORMAT_PREFIX))?;

        let mut fields = text.split(' ');
        let mut field = |name| fields.next()?.strip_prefix(name);
        Some(Self {
            shard_count: field("shard_count=")?.parse().ok()?,
            cluster_id: field("cluster_id=")?.parse().ok()?,
            has_lost_data: field("has_lost_data=")?.parse().ok()?,
            is_outdated: earlier.is_some(),
        })
    }

    /// Returns whether any node has stored its settings.
    pub(super) async fn exist(client: &Client) -> Result<bool, StoreError> {
        let (_, revision) = read(client).await?;
        Ok(revision != 0)
    }

    /// Describes a registered node, if the keys are those of an earlier release.
    pub(super) async fn find_old_node(client: &Client) -> Result<Option<String>, StoreError> {
        let first = GetOptions::new().with_prefix().with_limit(1);
        let members = TxnOp::get(client.key("members/"), Some(first));
        let txn = Txn::new().and_then([Joined::get(client), members]);
        let mut response = client.unchecked_txn(TIMEOUT, txn).await?;

        let stored = response.next_key();
        let stored = stored.and_then(|stored| Self::parse(stored.value()));
        if !stored.is_some_and(|stored| stored.is_outdated) {
            return Ok(None);
        }

        // A key without a lease would never expire.
        let member = response.next_key().filter(|member| member.lease() != 0);
        let key = member.map(|member| String::from_utf8_lossy(member.key()).into_owned());
        Ok(key.map(|key| format!("a node holds the key {key} in etcd")))
    }

    /// Stores these settings, or checks them against the stored ones. Only retry an outer error.
    pub(super) async fn join(
        self,
        client: &Client,
    ) -> Result<Result<Joined, ClusterError>, StoreError> {
        loop {
            let (stored, revision) = read(client).await?;
            let settings = match stored {
                None if revision == 0 => Ok(self),
                None => Err(ClusterError::config(
                    "etcd.prefix",
                    format!(
                        "{} has a format that this release cannot read; use the release that \
                         wrote it, or another prefix",
                        client.key(KEY)
                    ),
                )),
                Some(stored) => self.merge(stored),
            };

            let settings = match settings {
                Ok(settings) => settings,
                Err(error) => return Ok(Err(error)),
            };
            if Some(settings) == stored {
                return Ok(Ok(Joined { settings, revision }));
            }

            let Some(revision) = settings.replace(client, revision).await? else {
                // The key has changed since it was read.
                continue;
            };

            if stored.is_none() {
                let keys = client.key("");
                logging::info!(
                    keys,
                    "etcd has no such cluster, so this node starts a new one"
                );
            }

            return Ok(Ok(Joined { settings, revision }));
        }
    }

    fn merge(self, stored: Self) -> Result<Self, ClusterError> {
        if self.shard_count != stored.shard_count {
            let count = stored.shard_count;
            let reason = format!("cannot change after the first start; set it back to {count}");
            return Err(ClusterError::config("sharding.shard_count", reason));
        }

        match self.cluster_id.cmp(&stored.cluster_id) {
            Ordering::Greater => Ok(self),
            _ if stored.has_lost_data => Err(ClusterError::config(
                "cluster.id",
                format!(
                    "a node found that the cluster's data was deleted or restored to an older \
                     state, so fencing tokens could be issued twice; stop all nodes and start them \
                     with an ID above {}",
                    stored.cluster_id
                ),
            )),
            Ordering::Less => Err(ClusterError::config(
                "cluster.id",
                format!("the cluster was recovered; set it to {}", stored.cluster_id),
            )),
            Ordering::Equal => Ok(self),
        }
    }

    /// Stores the settings if the key is still at `revision`, and returns its new revision.
    async fn replace(self, client: &Client, revision: i64) -> Result<Option<i64>, StoreError> {
        let key = client.key(KEY);
        let txn = Txn::new()
            .when([Compare::mod_revision(&*key, CompareOp::Equal, revision)])
            .and_then([TxnOp::put(key, self.to_string(), None)]);
        let response = client.unchecked_txn(TIMEOUT, txn).await?;
        Ok(response.succeeded.then_some(response.revision))
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{FORMAT_PREFIX}shard_count={} cluster_id={} has_lost_data={}",
            self.shard_count, self.cluster_id, self.has_lost_data
        )
    }
}

impl Joined {
    /// Returns the lowest fencing token of this cluster ID.
    pub(super) fn token_floor(self) -> u64 {
        backup::token_floor(self.settings.cluster_id)
    }

    /// Returns the condition that the settings have not changed.
    pub(super) fn is_current(self, client: &Client) -> Compare {
        Compare::mod_revision(client.key(KEY), CompareOp::Equal, self.revision)
    }

    /// Returns the operation whose result [`check`](Self::check) takes.
    pub(super) fn get(client: &Client) -> TxnOp {
        TxnOp::get(client.key(KEY), None)
    }

    pub(super) fn check(self, client: &Client, stored: Option<KeyValue>) -> Result<(), StoreError> {
        let change = match stored {
            Some(stored) if stored.mod_revision() == self.revision => return Ok(()),
            Some(stored) => format!("changed to {:?}", String::from_utf8_lossy(stored.value())),
            None => "is missing".to_owned(),
        };
        let key = client.key(KEY);
        Err(StoreError::DataLost(format!("the etcd key {key} {change}")))
    }

    /// Stops the other nodes, and keeps a supervisor from restarting this one on the older data.
    pub(super) async fn record_data_loss(self, client: &Client) -> Result<(), StoreError> {
        let lost = Settings {
            has_lost_data: true,
            ..self.settings
        };

        loop {
            let (stored, revision) = read(client).await?;
            let is_recovered = stored.is_some_and(|stored| stored.cluster_id > lost.cluster_id);
            // A value of another format already keeps this release from starting.
            let is_foreign = stored.is_none() && revision != 0;
            if is_recovered || is_foreign {
                return Ok(());
            }

            if lost.replace(client, revision).await?.is_some() {
                return Ok(());
            }
        }
    }
}

/// Returns the stored settings if they are valid, and the revision of the key, or 0.
async fn read(client: &Client) -> Result<(Option<Settings>, i64), StoreError> {
    let txn = Txn::new().and_then([Joined::get(client)]);
    match client.unchecked_txn(TIMEOUT, txn).await?.next_key() {
        Some(stored) => Ok((Settings::parse(stored.value()), stored.mod_revision())),
        None => Ok((None, 0)),
    }
}
