//! Selects the store of events and journals, and checks that all nodes always select the same one.
//!
//! # Design
//!
//! A node that used another store would show empty entities. The location is therefore recorded
//! twice: next to the node's replicas, which refuses a changed setting before the node starts, and
//! in the log `greenroom.events`, which also covers new nodes and nodes without a disk.
//!
//! A node on etcd without a database records it only when it first uses timers or transactions.
//! Until then it has no data that could be left behind, so a missing `postgres.url` can be added.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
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
use crate::embedded::{Replicas, Services};
use crate::error::ClusterError;
use crate::storage;

const URL_KEY: &str = "postgres.url";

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
            Some(recorded) => Err(location_mismatch(&recorded, &location)),
        }
    }

    /// Checks the location against the one in `store`. If there is none, records it if
    /// `should_record`. The outer error is transient.
    async fn agree_on_data_location(
        &self,
        store: &ReplicatedEventStore,
        should_record: bool,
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
                false => Err(location_mismatch(
                    &String::from_utf8_lossy(recorded),
                    &location,
                )),
            });
        }
        if !should_record {
            return Ok(Ok(()));
        }
        #[cfg(feature = "postgres")]
        if let Some(schema) = used_schema {
            let reason = format!(
                "the schema {schema:?} is used by a cluster with other logs; choose another \
                 `cluster.name`, or restore that cluster's logs; if they are lost and none of its \
                 nodes is running, keep the events with `DELETE FROM \
                 {schema:?}.greenroom_shard_epochs` and the same `sharding.shard_count`"
            );
            return Ok(Err(ClusterError::config(URL_KEY, reason)));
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

fn location_mismatch(recorded: &str, configured: &str) -> ClusterError {
    let reason = format!(
        "the data is in {recorded}, but this node is configured for {configured}, and data is not \
         migrated; set the key as on the cluster's first start, or start a new cluster with \
         another `cluster.name` and empty data directories"
    );
    ClusterError::config(URL_KEY, reason)
}

impl Cluster {
    /// Checks the location of a node that has just started. A mismatch is fatal.
    pub(crate) async fn check_data_location_at_start(&self) -> Result<(), ClusterError> {
        match self.0.config.require_database() {
            Ok(()) => self.check_data_location().await,
            Err(_) => self.retry_data_location(false).await,
        }
    }

    /// Waits until the cluster has confirmed this node's location. A mismatch is fatal.
    pub(crate) async fn check_data_location(&self) -> Result<(), ClusterError> {
        let check = &self.0.event_stores.location_check;
        let result = check.get_or_init(|| self.retry_data_location(true));
        result.await.clone()
    }

    /// Returns the services once the logs of timers and decisions are known to be those of the
    /// other nodes. On etcd, `postgres.url` selects where they are.
    pub(crate) async fn checked_services(&self) -> Result<Services, ClusterError> {
        if self.0.config.etcd.is_enabled() {
            self.check_data_location().await?;
        }
        self.services().await
    }

    async fn retry_data_location(&self, should_record: bool) -> Result<(), ClusterError> {
        let check = async {
            let (replicas, mut attempts) = (&self.0.replicas, 0_u64);
            // The services may never start: a node that lacks the cluster's `postgres.url` waits
            // for a saga log that no other node has. The event log is enough to detect that.
            let events = match select(pin!(self.services()), pin!(replicas.events.wait())).await {
                Either::Left((services, _)) => services?.events,
                Either::Right((events, _)) => events.clone(),
            };
            let store = ReplicatedEventStore::new(&events, RECORD);
            loop {
                attempts += 1;
                match replicas.agree_on_data_location(&store, should_record).await {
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
        self.registry().until_shutdown(check).await?
    }

    /// Returns the event store of the entity type `name`, which the first call opens.
    pub(crate) async fn event_store(&self, name: &str) -> Result<SharedEventStore, Failure> {
        self.0.config.require_database()?;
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
