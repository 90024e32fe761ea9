//! [`ClusterTables::raise_id`]: accepts the restored database of a cluster on PostgreSQL alone.
//!
//! # Design
//!
//! A higher ID stops all running nodes, so it is refused while there are any. The rows of the
//! members do not show that, because a dump or a copy has those of the original's nodes. Like a
//! node, this therefore watches whether a row changes within its TTL.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Client;

use super::cluster_tables::ClusterTables;
use crate::postgres_client::{Postgres, PostgresError, PostgresPool};

/// The time between two reads of the members.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long each step waits for a database that does not respond.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// A member that has not left.
#[derive(PartialEq, Eq)]
struct Member {
    name: String,
    address: String,
    ttl: Duration,
    version: i64,
}

type MembersByProcess = BTreeMap<i64, Member>;

impl ClusterTables {
    /// Sets the cluster ID, forgets all members, and accepts the schema as it is now. It first
    /// waits for the longest TTL of the members that have not left.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable for 30 s, the schema has no cluster on PostgreSQL
    /// alone, its ID is not below `cluster_id`, or a member is running.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the ID may have been raised.
    pub async fn raise_id(postgres: &Postgres, cluster_id: u8) -> Result<(), PostgresError> {
        let Some(state) = within(Self::inspect(postgres)).await? else {
            let reason = "no cluster uses it; correct the URL and `cluster.name`";
            return Err(PostgresError::Mismatch(reason.to_owned()));
        };
        check_higher(cluster_id, state.cluster_id.into())?;

        let mut pool = PostgresPool::new(postgres, 1, "10s");
        // A statement must see what was committed while an earlier one waited for a lock.
        pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");

        let expired = wait_for_expiry(&pool).await?;
        within(raise(&pool, cluster_id, &expired)).await
    }

    /// Returns whether a member renews its row. Unless all have left, that takes up to their TTL.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable for 30 s, or the schema has no cluster on PostgreSQL
    /// alone.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn has_running_member(postgres: &Postgres) -> Result<bool, PostgresError> {
        match wait_for_expiry(&PostgresPool::new(postgres, 1, "10s")).await {
            Ok(_) => Ok(false),
            Err(PostgresError::Mismatch(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

async fn within<T>(
    step: impl Future<Output = Result<T, PostgresError>>,
) -> Result<T, PostgresError> {
    let late = |_| PostgresError::Unavailable(format!("no response within {STEP_TIMEOUT:?}"));
    timeout(STEP_TIMEOUT, step).await.map_err(late)?
}

fn check_higher(cluster_id: u8, stored: i16) -> Result<(), PostgresError> {
    if i16::from(cluster_id) > stored {
        return Ok(());
    }

    Err(PostgresError::Mismatch(format!(
        "the cluster has the ID {stored}; give a higher one than it has ever had"
    )))
}

/// Returns the members once their rows have stayed the same for their TTLs.
async fn wait_for_expiry(pool: &PostgresPool) -> Result<MembersByProcess, PostgresError> {
    let read = async || {
        let transaction = pool.begin().await?;
        let members = read_members(&transaction).await?;
        transaction.finish("ROLLBACK").await?;
        Ok(members)
    };

    let members = within(read()).await?;
    let longest_ttl = members.values().map(|member| member.ttl).max();
    let expires_at = Instant::now() + longest_ttl.unwrap_or_default();

    while Instant::now() < expires_at {
        sleep(POLL_INTERVAL).await;
        check_unchanged(&members, &within(read()).await?)?;
    }

    Ok(members)
}

/// Raises the ID, unless the members differ from the `expired` ones.
async fn raise(
    pool: &PostgresPool,
    cluster_id: u8,
    expired: &MembersByProcess,
) -> Result<(), PostgresError> {
    let transaction = pool.begin().await?;

    // A registration changes this row too, so none can follow the last read of the members.
    let lock = "SELECT cluster_id FROM greenroom_cluster FOR UPDATE";
    let stored = transaction.query_typed_one(lock, &[]).await?.try_get(0)?;
    check_higher(cluster_id, stored)?;
    check_unchanged(expired, &read_members(&transaction).await?)?;

    // The leaders stay, so that their successors wait until they have stopped.
    let reset = format!(
        "UPDATE greenroom_cluster SET cluster_id = {cluster_id}, has_lost_data = false;
        DELETE FROM greenroom_members;
        {}",
        ClusterTables::adopt_sql()
    );
    transaction.batch_execute(&reset).await?;
    transaction.finish("COMMIT").await
}

async fn read_members(client: &Client) -> Result<MembersByProcess, PostgresError> {
    let query = "SELECT * FROM greenroom_members WHERE NOT has_left";

    let mut members = MembersByProcess::new();
    for row in client.query_typed(query, &[]).await? {
        let ttl_millis: i64 = row.try_get("ttl_millis")?;
        let member = Member {
            name: row.try_get("name")?,
            address: row.try_get("address")?,
            ttl: Duration::from_millis(ttl_millis.cast_unsigned().min(u32::MAX.into())),
            version: row.try_get("version")?,
        };
        members.insert(row.try_get("process")?, member);
    }

    Ok(members)
}

/// Fails if one of the `current` members has registered or renewed its row since `earlier`.
fn check_unchanged(
    earlier: &MembersByProcess,
    current: &MembersByProcess,
) -> Result<(), PostgresError> {
    let running = current
        .iter()
        .find(|(process, member)| earlier.get(process) != Some(member));
    let Some((_, Member { name, address, .. })) = running else {
        return Ok(());
    };

    Err(PostgresError::Mismatch(format!(
        "the node {name} is running at {address}; check that this is the restored database, and \
         stop all nodes first"
    )))
}
