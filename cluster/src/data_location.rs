//! Selects the store of events and journals, and checks that all nodes always select the same one.
//!
//! # Design
//!
//! A node that used another store would show empty entities. The location is therefore recorded
//! twice: next to the node's replicas, which refuses a changed setting before the node starts, and
//! in the log `greenroom.events`, which also covers new nodes and nodes without a disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::Failure;
#[cfg(feature = "postgres")]
use greenroom_protocols::event_sourcing::PostgresEventStore;
use greenroom_protocols::event_sourcing::{
    AppendRequest, EncodedRecord, EventStore, OutboxBatch, ReplicatedEventStore,
};
use greenroom_protocols::journal::Journal;
use greenroom_protocols::{Epoch, Fenced};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::embedded::Replicas;
use crate::error::ClusterError;
use crate::storage;

const URL: &str = "postgres.url";

/// The reserved entity type and key whose only event is the location.
const RECORD: &str = "greenroom.location";

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The number of failed attempts to read the location between two warnings.
const ATTEMPTS_PER_WARNING: u64 = 50;

type SharedEventStore = Arc<Box<dyn EventStore>>;

/// The event stores of a node.
#[derive(Default)]
pub(crate) struct EventStores {
    location_check: OnceCell<Result<(), ClusterError>>,
    by_entity_type: Mutex<BTreeMap<String, SharedEventStore>>,
}

impl Replicas {
    /// Describes where this node is configured to keep events. The text is stored.
    fn data_location(&self) -> String {
        #[cfg(feature = "postgres")]
        if let Some(database) = &self.database {
            return format!("the PostgreSQL schema with ID {}", database.id);
        }
        "the replicated logs".to_owned()
    }

    /// Records the location next to the replicas, or checks it against the recorded one.
    pub(crate) async fn claim_data_location(&self) -> Result<(), ClusterError> {
        let location = self.data_location();
        match storage::claim(&self.store, "greenroom/data-location", &location).await? {
            None => Ok(()),
            Some(recorded) => Err(moved(&recorded, &location)),
        }
    }

    /// Records the location in `store`, or checks it against the recorded one. The outer error is
    /// transient.
    async fn agree_on_data_location(
        &self,
        store: &ReplicatedEventStore,
    ) -> Result<Result<(), ClusterError>, Failure> {
        // Read first: another node may record the location and claim shards at any time.
        #[cfg(feature = "postgres")]
        let used_schema = match &self.database {
            Some(database) if database.has_shard_epochs().await? => Some(&database.schema),
            _ => None,
        };
        let (location, epoch) = (self.data_location(), Epoch::new(0, 1));
        if let Some(EncodedRecord(recorded)) = store.load(RECORD, epoch).await?.events.first() {
            return Ok(match *recorded == location.as_bytes() {
                true => Ok(()),
                false => Err(moved(&String::from_utf8_lossy(recorded), &location)),
            });
        }
        #[cfg(feature = "postgres")]
        if let Some(schema) = used_schema {
            let reason = format!(
                "the schema {schema:?} is used by a cluster with other logs; choose another \
                 `cluster.name`, or restore that cluster's logs; if they are lost and none of its \
                 nodes is running, keep the events with `DELETE FROM \
                 {schema:?}.greenroom_shard_epochs` and the same `sharding.shard_count`"
            );
            return Ok(Err(ClusterError::config(URL, reason)));
        }
        let request = AppendRequest {
            expected_seq: 0,
            events: vec![EncodedRecord(location.into_bytes())],
            snapshot: None,
            outbox: OutboxBatch::default(),
        };
        store.append(RECORD, Fenced::new(epoch, request)).await?;
        Ok(Ok(()))
    }
}

fn moved(recorded: &str, configured: &str) -> ClusterError {
    let reason = format!(
        "the data is in {recorded}, but this node is configured for {configured}, and data is not \
         migrated; set the key as on the cluster's first start, or start a new cluster with \
         another `cluster.name` and empty data directories"
    );
    ClusterError::config(URL, reason)
}

impl Cluster {
    /// Waits until the cluster has confirmed this node's location. A mismatch ends the system.
    pub(crate) async fn check_data_location(&self) -> Result<(), ClusterError> {
        let check = async {
            let store = ReplicatedEventStore::new(&self.services().await?.events, RECORD);
            let mut attempts = 0_u64;
            loop {
                attempts += 1;
                match self.0.replicas.agree_on_data_location(&store).await {
                    Ok(result) => {
                        return result.inspect_err(|error| self.system().fail(error.clone()));
                    }
                    Err(error) if attempts.is_multiple_of(ATTEMPTS_PER_WARNING) => {
                        tracing::warn!(%error, "cannot read where the events are stored; retrying");
                    }
                    Err(_) => {}
                }
                sleep(RETRY_DELAY).await;
            }
        };
        let check = async || self.registry().until_shutdown(check).await?;
        let result = self.0.event_stores.location_check.get_or_init(check);
        result.await.clone()
    }

    /// Returns the event store of the entity type `name`, which the first call opens.
    pub(crate) async fn event_store(&self, name: &str) -> Result<SharedEventStore, Failure> {
        self.check_data_location().await?;
        let mut stores = self.0.event_stores.by_entity_type.lock().await;
        if let Some(store) = stores.get(name) {
            return Ok(Arc::clone(store));
        }
        let store = Arc::new(self.open_event_store(name).await?);
        stores.insert(name.to_owned(), Arc::clone(&store));
        Ok(store)
    }

    async fn open_event_store(&self, name: &str) -> Result<Box<dyn EventStore>, Failure> {
        #[cfg(feature = "postgres")]
        if let Some(database) = &self.0.replicas.database {
            let store = PostgresEventStore::open(self.system(), name, &database.postgres).await?;
            return Ok(Box::new(store));
        }
        self.0.config.require_database()?;
        let log = self.services().await?.events;
        Ok(Box::new(ReplicatedEventStore::new(&log, name)))
    }

    /// Returns this node's journal `name`, which is durable but not replicated. It is stored in the
    /// data directory, or under the node's name in [PostgreSQL](crate#postgresql).
    #[must_use]
    pub fn journal(&self, name: &str) -> Journal {
        #[cfg(feature = "postgres")]
        if let Some(database) = &self.0.replicas.database {
            let node = self.node().name();
            return database.journals.journal(format!("nodes/{node}/{name}"));
        }
        self.0.local.journal(name)
    }
}
