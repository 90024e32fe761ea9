//! [`Database`]: the PostgreSQL database of a cluster that sets `postgres.url`.

use std::sync::Arc;

use futures::FutureExt;
use greenroom::System;
use greenroom_protocols::durable::store::PostgresEntityStore;
use greenroom_protocols::journal::{JournalStore, PostgresStorage};
use greenroom_protocols::postgres::{Pool, Postgres, PostgresError};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::config::Config;
use crate::error::ClusterError;
use crate::node::{CHECK_TIMEOUT, Check};

const URL_KEY: &str = "postgres.url";

/// The start of the schema's name. A schema named just like the cluster could also be named like
/// the role, and would then receive the application's own tables through the default `search_path`.
const SCHEMA_PREFIX: &str = "greenroom_";

/// The longest cluster name, because PostgreSQL truncates identifiers to 63 bytes.
const MAX_CLUSTER_NAME_LEN: usize = 63 - SCHEMA_PREFIX.len();

const POOL_SIZE: usize = 4;

/// The table with the random ID by which a cluster recognizes its schema at any address.
const ID_SQL: &str =
    "CREATE TABLE IF NOT EXISTS greenroom_schema_id AS SELECT gen_random_uuid()::text AS id";

/// The cluster's schema in a PostgreSQL database.
#[derive(Debug)]
pub(crate) struct Database {
    /// The connection settings, with the cluster's schema and ID selected.
    pub(crate) postgres: Postgres,
    /// Connections for short transactions in the cluster's schema.
    pub(crate) pool: Pool,
    /// The journals of all nodes. Those of one node are named `nodes/NODE/NAME`.
    pub(crate) journals: JournalStore,
    pub(crate) schema: String,
    pub(crate) id: String,
    /// The time of the first failed readiness check since the last successful one.
    unavailable_since: Mutex<Option<Instant>>,
}

impl Database {
    /// Connects and creates the schema, if `postgres.url` is set.
    pub(crate) async fn open(
        system: &System,
        config: &Config,
    ) -> Result<Option<Arc<Self>>, ClusterError> {
        let Some(postgres) = config.postgres.clone() else {
            return Ok(None);
        };
        if config.cluster_name.len() > MAX_CLUSTER_NAME_LEN {
            let reason = format!("with `{URL_KEY}`, use at most {MAX_CLUSTER_NAME_LEN} bytes");
            return Err(ClusterError::config("cluster.name", reason));
        }
        let schema = format!("{SCHEMA_PREFIX}{}", config.cluster_name);
        let postgres = postgres.schema(&schema).cluster_id(config.cluster_id);
        let connect = async {
            let pool = Pool::open(&postgres, POOL_SIZE, "10s").await?;
            PostgresEntityStore::create_tables(&pool).await?;
            pool.create_table("greenroom_schema_id", ID_SQL).await?;
            let id = read_id(&pool).await?;
            Ok((pool, id, PostgresStorage::open(&postgres).await?))
        };
        let (pool, id, storage) = connect.await.map_err(|error: PostgresError| {
            if matches!(error, PostgresError::IncompatibleSchema { .. }) {
                return ClusterError::config(URL_KEY, error.to_string());
            }
            let remedy = format!(
                "check that the server runs, and that the role may log in and may create or use \
                 the schema {schema:?}"
            );
            ClusterError::config(URL_KEY, format!("{error}; {remedy}"))
        })?;
        let journals = JournalStore::open(system, "postgres-journals", storage).await;
        Ok(Some(Arc::new(Self {
            journals: journals.map_err(|error| ClusterError::start("the journals", error))?,
            postgres,
            pool,
            schema,
            id,
            unavailable_since: Mutex::default(),
        })))
    }

    /// Returns whether the owner of a shard has ever used the schema.
    pub(crate) async fn has_shard_epochs(&self) -> Result<bool, PostgresError> {
        let transaction = self.pool.begin().await?;
        let query = "SELECT EXISTS (SELECT FROM greenroom_shards WHERE epoch <> 0)";
        let exists = transaction.query_typed_one(query, &[]).await?.try_get(0)?;
        transaction.finish("ROLLBACK").await?;
        Ok(exists)
    }

    /// Returns the readiness check, which reads from the schema.
    pub(crate) fn check(self: Arc<Self>) -> Check {
        Arc::new(move || {
            let database = Arc::clone(&self);
            async move {
                let problem = match timeout(CHECK_TIMEOUT, read_id(&database.pool)).await {
                    Ok(Ok(id)) if id == database.id => None,
                    Ok(Ok(_)) => Some("PostgreSQL has another cluster's data".to_owned()),
                    Ok(Err(error)) => Some(error.to_string()),
                    Err(_) => Some("PostgreSQL does not respond".to_owned()),
                };
                database.log_outage(problem.as_deref());
                problem
            }
            .boxed()
        })
    }

    /// Logs the start and the end of an outage. A node that receives no requests during the outage
    /// would otherwise become unready without saying why.
    fn log_outage(&self, problem: Option<&str>) {
        let mut since = self.unavailable_since.lock();
        match (problem, *since) {
            (Some(error), None) => {
                tracing::warn!(error, "PostgreSQL readiness check failed");
                *since = Some(Instant::now());
            }
            (None, Some(start)) => {
                tracing::info!(outage = ?start.elapsed(), "reconnected to PostgreSQL");
                *since = None;
            }
            _ => {}
        }
    }
}

async fn read_id(pool: &Pool) -> Result<String, PostgresError> {
    let transaction = pool.begin().await?;
    let query = "SELECT id FROM greenroom_schema_id";
    let id = transaction.query_typed_one(query, &[]).await?.try_get(0)?;
    transaction.finish("ROLLBACK").await?;
    Ok(id)
}
