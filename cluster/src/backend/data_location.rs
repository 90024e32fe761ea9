//! Checks that all nodes always keep their events and journals in the same place.
//!
//! # Design
//!
//! A node that used another store would show empty entities. The location is therefore recorded
//! twice: next to the node's replicas, which refuses a changed setting before the node starts, and
//! in the log `greenroom.events`, which also covers new nodes and nodes without a disk.
//!
//! A node on etcd without a database records it only when it first uses transactions.
//! Until then it has no data that could be left behind, so a missing `postgres.url` can be added.
//! On PostgreSQL alone, the data is where the members are, so there is nothing to check.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use greenroom::Failure;
use greenroom_durable::inspect::JournalInfo;
use greenroom_durable::store::{EntityStore, Owner, ReplicatedEntityStore, Scan, ShardWrite};
use greenroom_protocols::host::Retry;
use greenroom_protocols::journal::JournalStore;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;

use super::handle::Backend;
use super::providers::Data;
use super::services::Services;
use super::storage;
use crate::config::BackendKind;
use crate::error::ClusterError;
use crate::node::LogId;

const URL_KEY: &str = "postgres.url";

/// The reserved entity type whose only record is the location.
pub(super) const RECORD: &str = "greenroom.location";

/// The journal next to the replicas whose owner is the location.
pub(super) const JOURNAL: &str = "greenroom/data-location";

/// The location of a cluster without a database.
pub(super) const EMBEDDED: &str = "the replicated logs";

/// The start of a location in PostgreSQL, which the ID of the databases follows.
#[cfg(feature = "postgres")]
pub(super) const POSTGRES: &str = "the PostgreSQL schema with ID ";

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time before the first warning and between two warnings. It outlasts an election.
const WARNING_DELAY: Duration = Duration::from_secs(5);

/// Returns the ID of the databases that is recorded next to the replicas in `store`, if any.
#[cfg(feature = "postgres")]
pub(super) async fn recorded_database_id(store: &JournalStore) -> Option<String> {
    let location = storage::recorded_owner(store, JOURNAL).await?;
    location.strip_prefix(POSTGRES).map(str::to_owned)
}

/// What to do if the cluster has not recorded a location yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfUnrecorded {
    /// Records the location of this node.
    Record,
    /// Accepts the location of this node without recording it.
    #[cfg(feature = "etcd")]
    Accept,
}

impl Data {
    /// Returns the configuration key that selects the location.
    fn key(&self) -> &'static str {
        #[cfg(feature = "postgres")]
        if let Self::Postgres(database) = self {
            return database.key;
        }
        URL_KEY
    }

    /// Describes where this node is configured to keep events. The text is stored.
    fn location(&self) -> String {
        #[cfg(feature = "postgres")]
        if let Self::Postgres(database) = self {
            return format!("{POSTGRES}{}", database.databases.id());
        }
        EMBEDDED.to_owned()
    }

    /// Records the location next to the replicas, or checks it against the recorded one.
    pub(super) async fn claim_location(&self, store: &JournalStore) -> Result<(), ClusterError> {
        let location = self.location();
        match storage::claim(store, JOURNAL, &location).await? {
            None => Ok(()),
            Some(recorded) => Err(location_mismatch(self.key(), &recorded, &location)),
        }
    }

    /// Checks the location against the one in `store`. The outer error is transient.
    async fn agree_on_location(
        &self,
        store: &ReplicatedEntityStore,
        if_unrecorded: IfUnrecorded,
    ) -> Result<Result<(), ClusterError>, Failure> {
        // Read first: another node may record the location and claim shards at any time. Once it
        // is recorded, the check must not wait for a database that is unavailable.
        #[cfg(feature = "postgres")]
        let used_schema = match self {
            Self::Postgres(database)
                if read_location(store).await?.is_none()
                    && database.databases.has_shard_epochs().await? =>
            {
                Some(&database.schema)
            }
            _ => None,
        };

        let location = self.location();
        let compare = |recorded: String| {
            if recorded == location {
                Ok(())
            } else {
                Err(location_mismatch(self.key(), &recorded, &location))
            }
        };
        if let Some(recorded) = read_location(store).await? {
            return Ok(compare(recorded));
        }

        if if_unrecorded != IfUnrecorded::Record {
            return Ok(Ok(()));
        }

        #[cfg(feature = "postgres")]
        if let Some(schema) = used_schema {
            let reason = format!(
                "the schema {schema:?} is used by a cluster with other logs; choose another \
                 `cluster.name`, or restore that cluster's logs; if they are lost and none of its \
                 nodes is running, keep the events with `UPDATE {schema:?}.greenroom_shards SET \
                 epoch = 0` in each database and the same `sharding.shard_count`"
            );
            return Ok(Err(ClusterError::config(self.key(), reason)));
        }

        // All nodes are the same owner, so the first write wins and the others count as repeats.
        let write = ShardWrite {
            entity_type: RECORD.into(),
            sequence: 1,
            changes: [(vec![0], Some(location.clone().into_bytes()))].into(),
            ..ShardWrite::default()
        };
        store.claim(RECORD, 1, &[(0, Owner::default())]).await?;
        store.write(&[Arc::new(write)]).await?;

        let recorded = read_location(store)
            .await?
            .ok_or_else(|| Failure::message("the record was rejected"))?;
        Ok(compare(recorded))
    }
}

/// Returns the data logs of the cluster to which a stopped node with `journals` belongs.
pub(crate) fn stored_data_logs(journals: &[JournalInfo]) -> &'static [LogId<'static>] {
    if journals.iter().any(|journal| journal.name == JOURNAL) {
        &[LogId::Events]
    } else {
        &[]
    }
}

async fn read_location(store: &ReplicatedEntityStore) -> Result<Option<String>, Failure> {
    let scan = Scan {
        shard: 0,
        keys: vec![0]..vec![1],
        limit: 1,
        sequence: None,
        skip: None,
    };

    let pages = store.read(RECORD, &[scan]).await?;
    let record = pages.iter().find_map(|page| page.records.first());
    Ok(record.map(|(_, value)| String::from_utf8_lossy(value).into_owned()))
}

fn location_mismatch(key: &str, recorded: &str, configured: &str) -> ClusterError {
    let reason = format!(
        "the data is in {recorded}, but this node is configured for {configured}; set the key as \
         on the cluster's first start, move the data with `greenroom export` and `greenroom \
         import`, or start a new cluster with another `cluster.name` and empty data directories"
    );
    ClusterError::config(key, reason)
}

impl Backend {
    /// Checks the location of a node that has just started. A mismatch is fatal.
    pub(super) async fn check_data_location_at_start(&self) {
        #[cfg(feature = "etcd")]
        if matches!(self.providers.data, Data::None) {
            let _ = self.retry_data_location(IfUnrecorded::Accept).await;
            return;
        }

        let _ = self.check_data_location().await;
    }

    /// Waits until the cluster has confirmed this node's location. A mismatch is fatal.
    pub(super) async fn check_data_location(&self) -> Result<(), ClusterError> {
        let check = || self.retry_data_location(IfUnrecorded::Record);
        self.location_check.get_or_init(check).await.clone()
    }

    /// Returns the services once the log of decisions is known to be that of the other nodes. On
    /// etcd, `postgres.url` selects where it is.
    pub(crate) fn checked_services(&self) -> BoxFuture<'_, Result<Services, ClusterError>> {
        Box::pin(async move {
            if self.providers.kind == BackendKind::Etcd {
                self.check_data_location().await?;
            }
            self.services().await
        })
    }

    async fn retry_data_location(&self, if_unrecorded: IfUnrecorded) -> Result<(), ClusterError> {
        let providers = &self.providers;
        if providers.kind == BackendKind::Postgres {
            return Ok(());
        }

        let local = &self.providers.local;
        let check = async {
            // The event log is enough, and the other services may take longer to start.
            let store =
                match select(pin!(self.embedded_store()), pin!(providers.events.wait())).await {
                    Either::Left((store, _)) => store?,
                    Either::Right((events, _)) => events.clone(),
                };

            let mut retry = Retry::fixed(RETRY_DELAY, &local.system);
            let mut warnings = WarningLimiter::new(WARNING_DELAY).delayed();
            loop {
                match providers
                    .data
                    .agree_on_location(&store, if_unrecorded)
                    .await
                {
                    Ok(Ok(())) => return Ok(()),
                    Ok(Err(mismatch)) => {
                        local.system.fail(mismatch.clone());
                        return Err(mismatch);
                    }
                    Err(error) if warnings.admit().is_some() => {
                        logging::warn!(%error, "cannot read where the events are stored; retrying");
                    }
                    Err(_) => {}
                }

                retry.wait().await;
            }
        };

        local.registry.until_shutdown(check).await?
    }
}
