//! [`Database`]: the PostgreSQL databases of a cluster that sets `postgres.url` or
//! `postgres.databases`.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use greenroom::System;
use greenroom_durable::inspect::{Sample, Statistics};
use greenroom_durable::postgres::Databases;
use greenroom_protocols::journal::{JournalStore, PostgresStorage};
use greenroom_protocols::postgres::{Postgres, PostgresError, ShardRange};
use greenroom_protocols::replicated_log::external::{ClusterTables, Label};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::mark;
use crate::backend::system_name::{self, Place};
use crate::config::{BackendKind, Config};
use crate::error::ClusterError;
use crate::node::{EntityWrites, Registry};

/// The start of the schema's name. A schema named just like the cluster could also be named like
/// the role, and would then receive the application's own tables through the default `search_path`.
pub(super) const SCHEMA_PREFIX: &str = "greenroom_";

/// The longest cluster name, because PostgreSQL truncates identifiers to 63 bytes.
pub(super) const MAX_CLUSTER_NAME_LEN: usize = 63 - SCHEMA_PREFIX.len();

/// How long a start waits for a database that does not respond.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster's schema in one or several PostgreSQL databases.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) databases: Databases,
    /// The journals of all nodes. Those of one node are named `nodes/NODE/NAME`.
    pub(crate) journals: JournalStore,
    pub(crate) schema: String,
    /// The configuration key that names the databases.
    pub(crate) key: &'static str,
    /// When the session of a node on PostgreSQL alone sent its latest round that has committed.
    last_commit: Arc<Mutex<Option<Instant>>>,
}

pub(in crate::backend) fn schema(cluster_name: &str) -> String {
    format!("{SCHEMA_PREFIX}{cluster_name}")
}

/// Returns each configured database with the cluster's schema, and its shards.
pub(in crate::backend) fn list(
    config: &Config,
) -> Result<Vec<(Postgres, ShardRange)>, ClusterError> {
    if config.uses_postgres() && config.cluster_name.len() > MAX_CLUSTER_NAME_LEN {
        let key = config.postgres.key();
        let reason = format!("with `{key}`, use at most {MAX_CLUSTER_NAME_LEN} bytes");
        return Err(ClusterError::config("cluster.name", reason));
    }

    let shard_count = config.sharding.values().shard_count;
    let schema = schema(&config.cluster_name);
    let is_alone = config.backend() == BackendKind::Postgres;
    let select = |(database, shards): (Postgres, ShardRange)| {
        let mut database = database.schema(&schema).cluster_id(config.cluster_id);
        if config.insecure {
            database = database.trusting_network();
        }

        // A node starts although one of several databases fails, so connecting is too late.
        if let Err(error) = database.check_server_authentication() {
            let reason = format!("{error}, or set `node.insecure`");
            return Err(ClusterError::config(config.postgres.key(), reason));
        }

        if is_alone && shards.first() == 0 {
            database = ClusterTables::host(database);
        }
        Ok((database, shards))
    };

    let databases = config.postgres.list(shard_count);
    databases.into_iter().map(select).collect()
}

/// Returns the database of shard 0.
pub(super) fn first_database(config: &Config) -> Result<Postgres, ClusterError> {
    let (postgres, _) = list(config)?.swap_remove(0);
    Ok(postgres)
}

/// Limits a `call` of a starting node.
pub(super) async fn within<T>(
    call: impl Future<Output = Result<T, PostgresError>>,
) -> Result<T, PostgresError> {
    let late = |_| PostgresError::Unavailable(format!("no response within {START_TIMEOUT:?}"));
    timeout(START_TIMEOUT, call).await.map_err(late)?
}

/// Records the mark, and the system of a node with the default cluster name. If another system was
/// first, it refuses a node that has not set that name.
async fn record_labels(config: &Config, databases: &Databases) -> Result<(), ClusterError> {
    // A node on Raft or etcd starts without the first of several databases. Those then keep another
    // system out of the cluster, and a cluster with other logs cannot use the schema.
    let postgres = databases.unsharded();
    let is_available = postgres
        .placement()
        .is_some_and(|placement| placement.is_verified());
    if !is_available {
        return Ok(());
    }

    if let Some(own) = config.claiming_system() {
        let owner = within(ClusterTables::record_label(&postgres, Label::System, own)).await;
        let owner = owner.map_err(|error| explain(config, &error))?;
        if let Some(own) = config.required_system() {
            system_name::compare(own, Some(&owner), Place::Postgres(&postgres))?;
        }
    }

    // Last, so that a node which is refused has not locked the others out.
    let recorded = within(mark::record(config, &postgres)).await;
    let recorded = recorded.map_err(|error| explain(config, &error))?;
    mark::compare(config, recorded.as_deref(), &postgres)
}

/// Adds the key and a remedy to an `error` with which a database could not be opened.
pub(super) fn explain(config: &Config, error: &PostgresError) -> ClusterError {
    let key = config.postgres.key();
    let cause = match error {
        PostgresError::Database { source, .. } => source,
        error => error,
    };
    if matches!(
        cause,
        PostgresError::Mismatch(_) | PostgresError::Config { .. }
    ) {
        return ClusterError::config(key, error.to_string());
    }

    let remedy = format!(
        "check that the server runs, and that the role may log in and may create or use the schema \
         {:?}; `greenroom sql schema --cluster {}` prints a migration that creates it",
        schema(&config.cluster_name),
        config.cluster_name
    );
    ClusterError::config(key, format!("{error}; {remedy}"))
}

impl Database {
    /// Checks the databases or creates the schema, if any are configured. `expected_id` is the ID
    /// that this node has found in them before.
    pub(crate) async fn open(
        system: &System,
        config: &Config,
        expected_id: Option<&str>,
    ) -> Result<Option<Arc<Self>>, ClusterError> {
        if !config.uses_postgres() {
            return Ok(None);
        }

        let shard_count = config.sharding.values().shard_count;
        let list = list(config)?;

        let open = async {
            let databases = Databases::open(&list, shard_count, expected_id).await?;
            let storage = PostgresStorage::open(&databases.unsharded()).await?;
            Ok((databases, storage))
        };

        let (databases, storage) = open.await.map_err(|error| explain(config, &error))?;
        record_labels(config, &databases).await?;

        let journals = JournalStore::open(system, "postgres-journals", storage)
            .await
            .map_err(|error| ClusterError::start("the journals", error))?;

        Ok(Some(Arc::new(Self {
            journals,
            databases,
            schema: schema(&config.cluster_name),
            key: config.postgres.key(),
            last_commit: Arc::default(),
        })))
    }

    /// Records that a write to the first database, which was sent at `sent_at`, has committed.
    pub(super) fn record_commit(&self, sent_at: Instant) {
        *self.last_commit.lock() = Some(sent_at);
    }

    /// Adds a metric and a health check for each database, and a readiness check that fails if all
    /// are unavailable.
    pub(crate) fn register(&self, registry: &Registry) {
        let mut probes = Vec::new();
        for (position, database) in self.databases.list().iter().enumerate() {
            let probe = Probe {
                databases: self.databases.clone(),
                position,
                journals: (position == 0).then(|| self.journals.clone()),
                last_commit: (position == 0).then(|| Arc::clone(&self.last_commit)),
                writes: registry.health.writes.clone(),
                timeout: registry.health.config.timeout,
                unavailable_since: Arc::default(),
            };
            let name = database.shards().to_string();
            registry.inspect(|inspector| inspector.statistics(&name, &probe));

            probes.push(probe.clone());
            let check = move || probe.clone().problem().boxed();
            registry.health.add_check(Arc::new(check));
        }

        registry.add_check(Arc::new(move || {
            let checks = join_all(probes.iter().cloned().map(Probe::problem));
            checks.map(join_if_all).boxed()
        }));
    }
}

/// Returns the `problems` of all databases as one, or `None` if any database has none.
fn join_if_all(problems: Vec<Option<String>>) -> Option<String> {
    let problems: Vec<_> = problems.into_iter().collect::<Option<_>>()?;
    Some(problems.join("; "))
}

/// Checks one database for health, readiness and the metrics.
#[derive(Clone)]
struct Probe {
    databases: Databases,
    position: usize,
    /// Set if they are in this database.
    journals: Option<JournalStore>,
    /// Set if the session writes to this database.
    last_commit: Option<Arc<Mutex<Option<Instant>>>>,
    writes: EntityWrites,
    timeout: Duration,
    /// The time of the first failed check since the last successful one.
    unavailable_since: Arc<Mutex<Option<Instant>>>,
}

impl Probe {
    /// Returns why the database is unavailable, and logs the start and the end of an outage. A node
    /// that receives no requests during the outage would otherwise not mention it.
    async fn problem(self) -> Option<String> {
        let shards = self.databases.list()[self.position].shards();
        let problem = timeout(self.timeout, self.find_problem())
            .await
            .unwrap_or_else(|_| Some("it does not respond".to_owned()));

        let previous_outage = {
            let mut since = self.unavailable_since.lock();
            let previous = *since;
            *since = problem
                .is_some()
                .then(|| previous.unwrap_or_else(Instant::now));
            previous
        };

        match (&problem, previous_outage) {
            (Some(error), None) => {
                logging::warn!(%shards, error, "PostgreSQL readiness check failed");
            }
            (None, Some(start)) => {
                logging::info!(%shards, outage = ?start.elapsed(), "reconnected to PostgreSQL");
            }
            _ => {}
        }

        problem.map(|problem| format!("the PostgreSQL database for shards {shards}: {problem}"))
    }

    async fn find_problem(&self) -> Option<String> {
        let database = &self.databases.list()[self.position];
        if !self.has_just_committed()
            && let Err(error) = database.check().await
        {
            return Some(error.to_string());
        }

        let overdue = self
            .writes
            .overdue(self.position)
            .or_else(|| self.overdue_journal_write())?;
        Some(match database.waits_for_standby().await {
            Ok(true) => format!("{overdue}; commits wait for a synchronous standby"),
            _ => overdue,
        })
    }

    /// A round of the session proves all that a check would.
    fn has_just_committed(&self) -> bool {
        let sent_at = self.last_commit.as_ref().and_then(|time| *time.lock());
        sent_at.is_some_and(|sent_at| sent_at.elapsed() < self.timeout)
    }

    fn overdue_journal_write(&self) -> Option<String> {
        let age = self.journals.as_ref()?.current_write_age()?;
        let seconds = age.as_secs();
        (age > self.writes.max_age)
            .then(|| format!("a write to the journals has not been acknowledged for {seconds} s"))
    }
}

impl Statistics for Probe {
    const KIND: &'static str = "databases";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let is_up = self.clone().problem().await.is_none();
        let help = "Whether the PostgreSQL database is the expected one, and acknowledges writes.";
        Some(vec![Sample::new(
            "greenroom_postgres_up",
            help,
            is_up.into(),
        )])
    }
}
