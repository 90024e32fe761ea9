//! [`ClusterTables`]: the members and leaders of a cluster that runs on PostgreSQL alone.
//!
//! This is only the SQL. The `greenroom-cluster` crate decides what a round asks for.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom_machine::NodeGeneration;
use greenroom_protocols_core::Health;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use super::postgres::{PostgresLogStore, TIMEOUT};
use super::statements::{Parameter, Statements, column};
use super::store::StoreError;
use crate::membership::MemberId;
use crate::postgres_client::placement::Record;
use crate::postgres_client::{Coordination, Postgres, PostgresError, PostgresPool};

/// The healths, each at the position that stands for it in `greenroom_members`.
const HEALTHS: [Health; 4] = [
    Health::Withdrawn,
    Health::Impaired,
    Health::Suspect,
    Health::Healthy,
];

const ROUND_SQL: &str = "
    SELECT * FROM greenroom_round_v3($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14,
        $15, $16, $17, $18, $19, $20, $21, $22, $23)";

const SELECT_STATE: &str = "
    SELECT cluster_id, has_lost_data,
        (SELECT is_restored FROM greenroom_restore) IS NOT FALSE OR EXISTS (
            SELECT FROM greenroom_owners, pg_database
            WHERE name = 'database' AND datname = current_database()
                AND epoch <> pg_database.oid::bigint
        ) AS is_restored
    FROM greenroom_cluster";

/// Adds the row that `cluster.sql` describes, unless it exists.
const RECORD_DATABASE_SQL: &str = "
    INSERT INTO greenroom_owners
        SELECT 'database', oid::bigint, 0 FROM pg_database WHERE datname = current_database()
        ON CONFLICT DO NOTHING";

const RECORD_LOSS_SQL: &str = "
    WITH recorded AS (
        UPDATE greenroom_cluster SET has_lost_data = true
        WHERE cluster_id = $1 AND (SELECT store_id FROM greenroom_database) = $2
    )
    SELECT {durable}";

const READ_VOTERS_SQL: &str = "
    SELECT pg_is_in_recovery() AS is_standby, coalesce(voters, '') AS voters,
        coalesce(version, 0) AS version
    FROM (SELECT) one LEFT JOIN greenroom_replicators ON name = $1";

const REPLACE_VOTERS_SQL: &str = "
    INSERT INTO greenroom_replicators AS it VALUES ($1, $2, $3 + 1)
    ON CONFLICT ON CONSTRAINT greenroom_replicators_pkey
    DO UPDATE SET voters = $2, version = $3 + 1 WHERE it.version = $3
    RETURNING {durable}";

/// The connections of a node to the tables of its cluster.
#[derive(Debug)]
pub struct ClusterTables {
    /// The rounds have a connection of their own, so that no other request delays a renewal.
    rounds: Statements,
    /// Shared by all logs and replicators.
    pub(super) shared: Statements,
    store_id: String,
    cluster_id: i16,
}

/// What a schema says about its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterState {
    /// The ID of the latest recovery.
    pub cluster_id: u8,
    /// Whether a node has found under this ID that acknowledged commits are missing.
    pub has_lost_data: bool,
    /// Whether the schema was restored from a dump or copied with its database since this ID was
    /// set.
    pub is_restored: bool,
}

/// The row of one process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberRow {
    /// A random number.
    pub process: i64,
    /// The name and the generation of its node.
    pub id: MemberId,
    /// The `HOST:PORT` at which the other nodes reach it.
    pub address: String,
    /// Empty if the node has a certificate.
    pub public_key: Vec<u8>,
    /// The settings that all running nodes must share.
    pub settings: String,
    /// How long it may take to raise `version`.
    pub ttl: Duration,
    /// The number of its latest round.
    pub version: i64,
    /// The health with which it stands for election, by log.
    pub healths: BTreeMap<String, Health>,
    /// Whether it has stopped all of its actors, and given up its leaderships.
    pub has_left: bool,
}

/// The row of the election of one log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderRow {
    /// The leader's process, or `None` if it has resigned.
    pub process: Option<i64>,
    /// The name of its node.
    pub name: String,
    /// How long it may take to raise `version`.
    pub ttl: Duration,
    /// The number of elections.
    pub term: u64,
    /// The number of changes.
    pub version: i64,
}

/// What a round does besides renewing the process and its leaderships.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoundRequest {
    /// The version that the row of the process must have at least, if it exists.
    pub acknowledged: i64,
    /// Registers the process, unless there is a member that has not left and is not in this list.
    pub known: Option<Vec<i64>>,
    /// The members to remove, each if it still has this version.
    pub dead: BTreeMap<i64, i64>,
    /// The logs to lead, each if its row still has this version. That is 0 if there is no row.
    pub claimed: BTreeMap<String, i64>,
    /// The logs to stop leading, each if it is still in this term.
    pub released: BTreeMap<String, u64>,
}

/// The tables after a round.
#[derive(Debug, Clone, Default)]
pub struct ClusterRows {
    /// The members, by their process.
    pub members: BTreeMap<i64, MemberRow>,
    /// The elections, by their log.
    pub leaders: BTreeMap<String, LeaderRow>,
}

impl MemberRow {
    /// Returns whether the row only publishes the key of an operator's command.
    #[must_use]
    pub const fn is_operator(&self) -> bool {
        self.has_left && self.address.is_empty()
    }
}

impl ClusterState {
    /// Returns `None` unless the schema belongs to a cluster on PostgreSQL alone.
    #[doc(hidden)]
    pub async fn read(client: &Client) -> Result<Option<Self>, PostgresError> {
        let query = "SELECT to_regclass('greenroom_cluster') IS NOT NULL";
        let exists: bool = client.query_typed_one(query, &[]).await?.try_get(0)?;
        if !exists {
            return Ok(None);
        }

        let Some(row) = client.query_typed_opt(SELECT_STATE, &[]).await? else {
            return Ok(None);
        };
        Ok(Some(Self {
            cluster_id: row.try_get::<_, i16>("cluster_id")? as u8,
            has_lost_data: row.try_get("has_lost_data")?,
            is_restored: row.try_get("is_restored")?,
        }))
    }

    /// Returns the state, and fails unless the cluster of an existing schema has the `expected`
    /// coordination.
    #[doc(hidden)]
    pub async fn expect(
        client: &Client,
        expected: Coordination,
    ) -> Result<Option<Self>, PostgresError> {
        let state = Self::read(client).await?;
        let reason = match (expected, state) {
            (Coordination::InDatabase, None) => {
                "the schema belongs to a cluster on Raft or etcd; set `cluster.voters` or \
                 `etcd.endpoints` as on its nodes, or choose another `cluster.name`; to move its \
                 data, use `greenroom export` and `greenroom import`"
            }
            (Coordination::Elsewhere, Some(_)) => {
                "the schema belongs to a cluster on PostgreSQL alone; remove `cluster.voters`, \
                 `cluster.expected_voters` and `etcd.endpoints`, or choose another `cluster.name`"
            }
            _ => return Ok(state),
        };

        Err(PostgresError::Mismatch(reason.to_owned()))
    }
}

impl ClusterTables {
    #[doc(hidden)]
    pub const SCHEMA_SQL: &str = concat!(include_str!("cluster.sql"), include_str!("round.sql"));

    /// The part of the schema that a migration replaces.
    #[doc(hidden)]
    pub const FUNCTION_SQL: &str = include_str!("round.sql");

    /// Makes a schema count as the original, wherever its tables were created.
    #[doc(hidden)]
    #[must_use]
    pub fn adopt_sql() -> String {
        format!(
            "DELETE FROM greenroom_origin;
            INSERT INTO greenroom_origin SELECT 'greenroom_origin'::regclass;
            DELETE FROM greenroom_owners WHERE name = 'database';
            {RECORD_DATABASE_SQL}"
        )
    }

    /// Returns `postgres` as the first database of a cluster on PostgreSQL alone. A schema is
    /// created for that kind of cluster, and one of another kind is refused.
    #[must_use]
    pub const fn host(mut postgres: Postgres) -> Postgres {
        postgres.coordination = Coordination::InDatabase;
        postgres
    }

    /// Returns the host and the port of each server of `postgres` that is on another host.
    #[must_use]
    pub fn remote_servers(postgres: &Postgres) -> Vec<(String, u16)> {
        postgres.remote_servers()
    }

    /// Reads the state of the cluster without changing anything. Returns `None` if the schema is
    /// empty, or `postgres` is no [host](Self::host). It has no time limit.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable, or the schema belongs to another kind of cluster.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn inspect(postgres: &Postgres) -> Result<Option<ClusterState>, PostgresError> {
        let transaction = PostgresPool::new(postgres, 1, "10s").begin().await?;
        if Record::find(&transaction).await?.is_none() {
            return Ok(None);
        }
        ClusterState::expect(&transaction, postgres.coordination).await
    }

    /// Like [`inspect`](Self::inspect), but returns `None` for another kind of cluster.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn inspect_any(postgres: &Postgres) -> Result<Option<ClusterState>, PostgresError> {
        let transaction = PostgresPool::new(postgres, 1, "10s").begin().await?;
        if Record::find(&transaction).await?.is_none() {
            return Ok(None);
        }
        ClusterState::read(&transaction).await
    }

    /// Returns whether a cluster of any kind uses the schema. It has no time limit.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn has_store(postgres: &Postgres) -> Result<bool, PostgresError> {
        let transaction = PostgresPool::new(postgres, 1, "10s").begin().await?;
        Ok(Record::find(&transaction).await?.is_some())
    }

    /// Returns the tables in the database that has shard 0 of the store `store_id`. It opens up to
    /// three connections, on first use.
    #[must_use]
    pub fn new(postgres: &Postgres, store_id: &str) -> Self {
        let statements = |size| {
            let mut pool = PostgresPool::new(postgres, size, "10s");
            pool.detach_attempts();
            Statements::new(postgres, pool)
        };

        Self {
            rounds: statements(1),
            shared: statements(2),
            store_id: store_id.to_owned(),
            cluster_id: postgres.cluster_id.into(),
        }
    }

    /// Returns the store of the log `name`.
    #[must_use]
    pub fn log(&self, name: &str) -> PostgresLogStore {
        PostgresLogStore::new(self.shared.clone(), name)
    }

    /// Records which database has the schema, so that a copy of it counts as restored. A node calls
    /// it when it registers, because the schema may be from an earlier release.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable for `limit`.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the database may have been recorded.
    pub async fn record_database(&self, limit: Duration) -> Result<(), StoreError> {
        let record = self.rounds.query(RECORD_DATABASE_SQL, &[], limit);
        record.await.map(drop)
    }

    /// Renews `own` and its leaderships, and performs `request`, in one statement that takes at
    /// most half of the TTL. That has had its effect if the result has `own` with its version.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::DataLost`] if the schema was restored or replaced, or has another
    /// cluster ID. Other errors are transient.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the round can take effect until a later one has.
    pub async fn round(
        &self,
        own: &MemberRow,
        request: &RoundRequest,
    ) -> Result<ClusterRows, StoreError> {
        let generation = own.id.generation.number().cast_signed();
        let nonce = own.id.generation.nonce().cast_signed();
        let ttl_millis = own.ttl.as_millis() as i64;
        let logs = Vec::from_iter(own.healths.keys());
        let healths = Vec::from_iter(own.healths.values().copied().map(encode_health));

        let (dead, dead_versions): (Vec<i64>, Vec<i64>) = request.dead.iter().unzip();
        let (claimed, claimed_versions): (Vec<&String>, Vec<i64>) = request.claimed.iter().unzip();
        let released = Vec::from_iter(request.released.keys());
        let released_terms = Vec::from_iter(request.released.values().map(|t| t.cast_signed()));

        let parameters: [Parameter<'_>; _] = [
            (&self.rounds.schema, Type::TEXT),
            (&self.store_id, Type::TEXT),
            (&self.cluster_id, Type::INT2),
            (&request.acknowledged, Type::INT8),
            (&request.known, Type::INT8_ARRAY),
            (&own.process, Type::INT8),
            (&own.id.name(), Type::TEXT),
            (&generation, Type::INT8),
            (&nonce, Type::INT8),
            (&own.address, Type::TEXT),
            (&own.public_key, Type::BYTEA),
            (&own.settings, Type::TEXT),
            (&ttl_millis, Type::INT8),
            (&own.version, Type::INT8),
            (&logs, Type::TEXT_ARRAY),
            (&healths, Type::INT2_ARRAY),
            (&own.has_left, Type::BOOL),
            (&dead, Type::INT8_ARRAY),
            (&dead_versions, Type::INT8_ARRAY),
            (&claimed, Type::TEXT_ARRAY),
            (&claimed_versions, Type::INT8_ARRAY),
            (&released, Type::TEXT_ARRAY),
            (&released_terms, Type::INT8_ARRAY),
        ];

        let round = self.rounds.query(ROUND_SQL, &parameters, own.ttl / 2);
        decode_rows(&round.await?)
    }

    /// Stops the other nodes, and keeps all nodes from starting until the cluster ID is raised.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the loss may have been recorded.
    pub async fn record_data_loss(&self) -> Result<(), StoreError> {
        let parameters: [Parameter<'_>; _] =
            [(&self.cluster_id, Type::INT2), (&self.store_id, Type::TEXT)];
        let record = self.rounds.query(RECORD_LOSS_SQL, &parameters, TIMEOUT);
        record.await.map(drop)
    }

    /// Returns the voters of the replicator `name` and their version, which is 0 at first.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn read_voters(&self, name: &str) -> Result<(String, i64), StoreError> {
        let parameters: [Parameter<'_>; _] = [(&name, Type::TEXT)];
        let read = self.shared.query_one(READ_VOTERS_SQL, &parameters, TIMEOUT);
        let row = read.await?;
        Ok((column(&row, "voters")?, column(&row, "version")?))
    }

    /// Stores the voters of the replicator `name` if they still have `version`, and returns whether
    /// they had.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the voters may have been stored.
    pub async fn replace_voters(
        &self,
        name: &str,
        voters: &str,
        version: i64,
    ) -> Result<bool, StoreError> {
        let parameters: [Parameter<'_>; _] = [
            (&name, Type::TEXT),
            (&voters, Type::TEXT),
            (&version, Type::INT8),
        ];
        let replace = self.shared.query(REPLACE_VOTERS_SQL, &parameters, TIMEOUT);
        Ok(!replace.await?.is_empty())
    }
}

fn encode_health(health: Health) -> i16 {
    let position = HEALTHS.iter().position(|listed| *listed == health);
    position.expect("`HEALTHS` has every health") as i16
}

/// A health of a later release counts as the worst one.
fn decode_health(position: i16) -> Health {
    let listed = HEALTHS.get(usize::from(position.cast_unsigned()));
    listed.copied().unwrap_or(Health::Withdrawn)
}

pub(super) fn decode_rows(rows: &[Row]) -> Result<ClusterRows, StoreError> {
    let mut decoded = ClusterRows::default();
    for row in rows {
        let number = |name| column(row, name).map(i64::cast_unsigned);
        let name: String = column(row, "name")?;
        let ttl = Duration::from_millis(number("ttl_millis")?.min(u32::MAX.into()));
        let version = column(row, "version")?;

        if let Some(log) = column(row, "leader_of")? {
            let leader = LeaderRow {
                process: column(row, "process")?,
                name,
                ttl,
                term: number("term")?,
                version,
            };
            decoded.leaders.insert(log, leader);
            continue;
        }

        // No node can have written such a row, and it must not stop the others.
        let Ok(name) = name.parse() else { continue };

        let generation = NodeGeneration::new(number("generation")?, 0, number("nonce")?);
        let logs: Vec<String> = column(row, "logs")?;
        let healths: Vec<i16> = column(row, "healths")?;
        let healths = healths.into_iter().map(decode_health);
        let member = MemberRow {
            process: column(row, "process")?,
            id: MemberId { name, generation },
            address: column(row, "address")?,
            public_key: column(row, "public_key")?,
            settings: column(row, "settings")?,
            ttl,
            version,
            healths: logs.into_iter().zip(healths).collect(),
            has_left: column(row, "has_left")?,
        };
        decoded.members.insert(member.process, member);
    }

    Ok(decoded)
}
