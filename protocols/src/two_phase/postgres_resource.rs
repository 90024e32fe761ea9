//! [`PostgresResource`]: a resource manager for a PostgreSQL database.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::marker::PhantomData;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use greenroom::{ActorResult, Failure};
use greenroom_protocols_core::two_phase::{BranchOutcome, Decision, PrepareInfo, Presumption};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::time::sleep;
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use super::discovery::EndpointName;
use super::resource_manager::{RawLog, RawRecord, ResourceManager};
use super::{NoVoteReason, ParticipantLog, ParticipantRecord, TransactionId, Vote};
use crate::error_chain::format_chain;
use crate::postgres_client::{Postgres, PostgresError, PostgresPool, PostgresTransaction};

/// The number of connections reserved for phase two (commit or rollback). They are separate because
/// phase one (prepare) may wait for the locks that they release.
const PHASE_TWO_CONNECTIONS: usize = 4;

/// The maximum wait in phase one for a lock that another transaction holds.
const LOCK_TIMEOUT: &str = "1s";

/// The number of transactions between prunings. Pruning deletes the outcomes that are no longer
/// needed, but keeps the latest ones of each coordinator.
const PRUNE_INTERVAL: u64 = 1_000;

/// An operation that a [`PostgresResource`] executes as part of a transaction.
pub trait SqlOperation: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Executes the operation on `client`, inside a transaction that is already open.
    ///
    /// The locks that it takes are held until the transaction is decided. A plain `SELECT` takes
    /// none on rows, so check a condition with `SELECT .. FOR SHARE`.
    ///
    /// The operation must not end the transaction, for example with `COMMIT`, or create session
    /// state that outlives it.
    ///
    /// # Errors
    ///
    /// An error makes the participant vote no. Its message is reported to the caller of `commit`.
    fn execute(&self, client: &Client) -> impl Future<Output = ActorResult> + Send;
}

/// A resource manager that enlists a PostgreSQL database in two-phase commit, using
/// `PREPARE TRANSACTION`.
///
/// It records transaction outcomes in the table `greenroom_transactions`, which it creates if
/// necessary.
///
/// Prepared transactions do not belong to a schema, so participant names must be unique in a
/// database.
///
/// So that `COMMIT PREPARED` waits for a synchronous standby and reports a cancelled wait, it sets
/// the startup parameters `statement_timeout = 0`, `synchronous_commit = on` and
/// `client_min_messages = warning`. PgBouncer 1.26 forwards those that its `track_extra_parameters`
/// lists. Otherwise, a participant refuses to start with an unsafe value. It does not notice a
/// later change of the server's default, so set all three with `ALTER ROLE`.
pub struct PostgresResource<W> {
    postgres: Postgres,
    /// This process's ownership epoch for the participant. It is kept until a recovery has reported
    /// that the process is fenced, so that a mere reconnect does not take the participant back.
    epoch: Mutex<Option<i64>>,
    session: Mutex<Option<Arc<Session>>>,
    operation: PhantomData<fn(W)>,
}

/// A participant's connection pools, fencing token and prepared transactions. Each recovery of the
/// participant starts a new session.
struct Session {
    participant: String,
    /// The fencing token of this session. Each transaction checks it against the database, to
    /// detect that a later session has taken over the participant.
    sequence: i64,
    phase_one: PostgresPool,
    phase_two: PostgresPool,
    /// The global identifiers of prepared transactions.
    prepared: Mutex<BTreeMap<TransactionId, String>>,
    transactions: AtomicU64,
}

/// An error that prevents a database from taking part in transactions.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DatabaseError {
    /// The server does not allow prepared transactions.
    #[error(
        "prepared transactions are disabled: set `max_prepared_transactions` and restart PostgreSQL"
    )]
    PreparedTransactionsDisabled,
    /// A setting makes `COMMIT PREPARED` unsafe, and a connection pooler prevents overriding it.
    #[error(
        "two-phase commit needs `{0}`, which cannot be set through this connection; run `ALTER \
         ROLE .. SET {0}`, or connect without a pooler"
    )]
    UnsafeSetting(&'static str),
    /// Another process has opened this participant. In a `Cluster`, the node that holds the
    /// participant's lock takes it back.
    #[error("this process is fenced: another one has taken over participant {0:?}")]
    Fenced(String),
    /// [`SqlOperation::execute`] ran `COMMIT` or `ROLLBACK`. Any changes that it committed cannot
    /// be undone.
    #[error("`SqlOperation::execute` ended the transaction itself; remove its COMMIT or ROLLBACK")]
    TransactionEnded,
}

impl<W: SqlOperation> PostgresResource<W> {
    /// Creates a resource manager, which connects when its participant is opened by
    /// `Cluster::participant`. See `docs/cluster/postgres.md` for outages, fencing and connection
    /// poolers.
    ///
    /// ```
    /// # use greenroom::postgres::{Postgres, PostgresError};
    /// # use greenroom::two_phase::{PostgresResource, SqlOperation};
    /// # fn demo<Transfer: SqlOperation>() -> Result<(), PostgresError> {
    /// let north = PostgresResource::<Transfer>::new(&Postgres::new("postgres://shop@db/north")?);
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn new(postgres: &Postgres) -> Self {
        Self {
            postgres: postgres.clone(),
            epoch: Mutex::default(),
            session: Mutex::default(),
            operation: PhantomData,
        }
    }

    fn session(&self) -> Result<Arc<Session>, Failure> {
        self.session
            .lock()
            .clone()
            .ok_or_else(|| Failure::message("the participant is not open"))
    }

    /// Executes `operations`, and prepares them or, if `record` is `Finished`, commits them.
    async fn execute(&self, record: &RawRecord, operations: &[W]) -> Result<Vote, Failure> {
        let session = self.session()?;
        let transaction = session.phase_one.begin().await?;
        let result = session
            .execute_and_prepare(transaction, record, operations)
            .await;
        let vote = match result {
            Ok(vote) => vote,
            Err(failure) => Vote::No(no_vote_reason(&failure).ok_or(failure)?),
        };

        session.prune().await?;
        Ok(vote)
    }
}

/// Opens connections on which `COMMIT PREPARED` waits for synchronous standbys.
async fn open_phase_two(postgres: &Postgres) -> Result<PostgresPool, Failure> {
    let plain = PostgresPool::open(postgres, PHASE_TWO_CONNECTIONS, "10s").await?;
    let current = plain.setting("synchronous_commit").await?;
    let commit = if current == "off" { "on" } else { &current };

    // Set even if the current values are safe: a configuration reload cannot override these.
    let pinned = postgres
        .clone()
        .with_setting("statement_timeout=0")
        .with_setting("client_min_messages=warning")
        .with_setting(&format!("synchronous_commit={commit}"));

    // A pooler rejects or ignores the parameters, unless it is configured to forward them.
    let mut pool = PostgresPool::open(&pinned, PHASE_TWO_CONNECTIONS, "10s")
        .await
        .unwrap_or(plain);
    if let Some(setting) = missing_setting(&pool).await? {
        return Err(DatabaseError::UnsafeSetting(setting).into());
    }

    pool.on_begin("SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
    Ok(pool)
}

async fn missing_setting(pool: &PostgresPool) -> Result<Option<&'static str>, PostgresError> {
    if pool.setting("statement_timeout").await? != "0" {
        return Ok(Some("statement_timeout=0"));
    }

    // `COMMIT PREPARED` always flushes locally, so this matters only with standbys.
    if pool.setting("synchronous_standby_names").await?.is_empty() {
        return Ok(None);
    }

    if pool.setting("synchronous_commit").await? == "off" {
        return Ok(Some("synchronous_commit=on"));
    }

    let hides_warnings = pool.setting("client_min_messages").await? == "error";
    Ok(hides_warnings.then_some("client_min_messages=warning"))
}

/// Starts a new session of `participant` and returns its fencing token, or `None` if a process with
/// a later `epoch` has taken over.
async fn claim_participant(
    pool: &PostgresPool,
    participant: &str,
    epoch: i64,
) -> Result<Option<i64>, PostgresError> {
    let transaction = pool.begin().await?;
    let claimed = transaction
        .query_typed_opt(
            CLAIM_PARTICIPANT,
            &[(&participant, Type::TEXT), (&epoch, Type::INT8)],
        )
        .await?;

    let Some(row) = claimed else {
        return Ok(None);
    };

    transaction.finish("COMMIT").await?;
    Ok(Some(row.try_get(0)?))
}

/// Waits for the transactions that may have passed their ownership check before this session took
/// over. Until they end, one of them can still become prepared, and recovery would miss it.
async fn wait_for_running(client: &Client, participant: &str) -> Result<(), tokio_postgres::Error> {
    let mut pending = running_transactions(client).await?;
    let mut warnings = WarningLimiter::new(Duration::from_secs(5)).delayed();
    while !pending.is_empty() {
        if warnings.admit().is_some() {
            logging::warn!(
                participant,
                ?pending,
                "two-phase commit recovery is waiting for running transactions; see pg_locks"
            );
        }

        let name = application_name(participant);
        client
            .execute_typed(TERMINATE_IDLE, &[(&name, Type::TEXT)])
            .await?;

        sleep(Duration::from_millis(20)).await;
        pending = &pending & &running_transactions(client).await?;
    }

    Ok(())
}

/// Returns the name by which the transactions of `participant` appear in `pg_stat_activity`.
fn application_name(participant: &str) -> String {
    format!("greenroom participant {participant}")
}

async fn running_transactions(client: &Client) -> Result<BTreeSet<String>, tokio_postgres::Error> {
    let rows = client.query_typed(SELECT_RUNNING, &[]).await?;
    rows.iter().map(|row| row.try_get(0)).collect()
}

impl Session {
    async fn open(
        postgres: &Postgres,
        epoch: &Mutex<Option<i64>>,
        participant: &str,
    ) -> Result<Self, Failure> {
        let mut phase_one =
            PostgresPool::open(postgres, postgres.max_connections, LOCK_TIMEOUT).await?;
        if phase_one.setting("max_prepared_transactions").await? == "0" {
            return Err(DatabaseError::PreparedTransactionsDisabled.into());
        }

        let mut phase_two = open_phase_two(postgres).await?;
        phase_two
            .create_table("greenroom_transactions", SCHEMA_SQL)
            .await?;

        let known_epoch = *epoch.lock();
        let own_epoch = match known_epoch {
            Some(epoch) => epoch,
            None => phase_two.new_epoch(0).await?,
        };
        *epoch.lock() = Some(own_epoch);

        let Some(sequence) = claim_participant(&phase_two, participant, own_epoch).await? else {
            *epoch.lock() = None;
            return Err(DatabaseError::Fenced(participant.to_owned()).into());
        };

        let name = application_name(participant).replace('\'', "''");
        for pool in [&mut phase_one, &mut phase_two] {
            pool.on_begin(MARK_RUNNING);
            pool.on_begin(&format!("SET LOCAL application_name = '{name}'"));
        }

        Ok(Self {
            participant: participant.to_owned(),
            sequence,
            phase_one,
            phase_two,
            prepared: Mutex::default(),
            transactions: AtomicU64::new(0),
        })
    }

    async fn recover(&self) -> Result<RawLog, PostgresError> {
        let connection = self.phase_two.get().await?;
        wait_for_running(&connection, &self.participant).await?;
        drop(connection);

        // Not the default isolation level: after a crash, a prepared serializable transaction makes
        // serializable reads of its tables fail until it is resolved.
        let client = self.phase_two.begin().await?;

        // Read the prepared transactions before the outcomes, so that one that the previous owner
        // commits meanwhile is seen at least once.
        let prepared = client
            .query_typed(
                SELECT_PREPARED,
                &[(&gid_prefix(&self.participant), Type::TEXT)],
            )
            .await?;

        let outcomes = client
            .query_typed(SELECT_OUTCOMES, &[(&self.participant, Type::TEXT)])
            .await?;

        let mut log = RawLog::default();
        for row in outcomes {
            apply_outcome_row(&row, &mut log)?;
        }

        // What was read may be only local. A commit with a change waits until it is replicated.
        let participant = (&self.participant as _, Type::TEXT);
        client.execute_typed(TOUCH_OWNER, &[participant]).await?;
        client.finish("COMMIT").await?;

        for row in prepared {
            let gid: String = row.try_get(0)?;
            if let Some(record) = decode_gid(&self.participant, &gid) {
                log.apply(&record);
                self.prepared.lock().insert(record.id().clone(), gid);
            }
        }

        Ok(log)
    }

    /// Inserts the outcome of transaction `id` into `greenroom_transactions`.
    ///
    /// Fails if a later session has taken over the participant, or if the SQL transaction has
    /// ended or been aborted. `PREPARE TRANSACTION` alone would not report an aborted transaction.
    async fn record_outcome(
        &self,
        client: &Client,
        id: &TransactionId,
        low_watermark: u64,
        decision: Decision,
    ) -> ActorResult {
        let outcome = match decision {
            Decision::Commit => "committed",
            Decision::Abort => "aborted",
        };

        let row = client
            .query_typed_one(
                RECORD_OUTCOME,
                &[
                    (&self.participant, Type::TEXT),
                    (&&*id.coordinator, Type::TEXT),
                    (&id.epoch.cast_signed(), Type::INT8),
                    (&id.number.cast_signed(), Type::INT8),
                    (&low_watermark.cast_signed(), Type::INT8),
                    (&outcome, Type::TEXT),
                    (&self.sequence, Type::INT8),
                ],
            )
            .await?;

        let is_open: bool = row.try_get(0)?;
        let is_owner: bool = row.try_get(1)?;
        if !is_owner {
            return Err(DatabaseError::Fenced(self.participant.clone()).into());
        }
        if !is_open {
            return Err(DatabaseError::TransactionEnded.into());
        }

        Ok(())
    }

    /// Executes `operations` in `transaction` and returns the participant's vote. The transaction
    /// is prepared, or committed at once if `record` is `Finished` (one-phase commit).
    async fn execute_and_prepare(
        &self,
        transaction: PostgresTransaction,
        record: &RawRecord,
        operations: &[impl SqlOperation],
    ) -> Result<Vote, Failure> {
        let id = record.id();
        let (low_watermark, gid) = match record {
            RawRecord::Prepared(_, info) => (
                info.low_watermark,
                Some(encode_gid(&self.participant, id, info)),
            ),
            RawRecord::Finished(..) => (0, None),
        };

        let execute = async {
            for operation in operations {
                AssertUnwindSafe(operation.execute(&transaction))
                    .catch_unwind()
                    .await
                    .unwrap_or_else(|_| Err(Failure::message("the operation panicked")))?;
            }

            // The outcome becomes visible together with the changes.
            self.record_outcome(&transaction, id, low_watermark, Decision::Commit)
                .await
        };

        match (execute.await, gid) {
            (Ok(()), Some(gid)) => {
                end(transaction, &format!("PREPARE TRANSACTION '{gid}'")).await?;
                self.prepared.lock().insert(id.clone(), gid);
            }
            (Ok(()), None) => end(transaction, "COMMIT").await?,
            // Dropping the transaction closes its connection, so the next one can find a new
            // primary.
            (Err(failure), _) if is_read_only(&failure) => return Err(failure),
            (Err(failure), _) => {
                end(transaction, "ROLLBACK").await?;
                return Err(failure);
            }
        }

        Ok(Vote::Yes)
    }

    /// Commits or rolls back a prepared transaction. Any error leads to a recovery, which finds out
    /// whether the transaction is still prepared.
    async fn finish(&self, id: &TransactionId, decision: Decision) -> ActorResult {
        let prepared = self.prepared.lock().get(id).cloned();
        let is_committed = decision == Decision::Commit;
        if let Some(gid) = &prepared {
            // Needs no fence: every owner applies the same decision.
            let verb = if is_committed { "COMMIT" } else { "ROLLBACK" };
            let client = self.phase_two.get().await?;
            let sql = format!("{verb} PREPARED '{gid}'");
            client.batch_execute(&sql).await?;
            client.check_replicated()?;
            self.prepared.lock().remove(id);
        }

        // A committed transaction contains its own record.
        let has_record = is_committed && prepared.is_some();
        if !has_record {
            let transaction = self.phase_two.begin().await?;
            self.record_outcome(&transaction, id, 0, decision).await?;
            transaction.finish("COMMIT").await?;
        }

        Ok(self.prune().await?)
    }

    /// Deletes the stored transaction outcomes that are no longer needed, on one call in every
    /// [`PRUNE_INTERVAL`].
    async fn prune(&self) -> Result<(), PostgresError> {
        let calls = self.transactions.fetch_add(1, Ordering::Relaxed) + 1;
        if calls.is_multiple_of(PRUNE_INTERVAL) {
            let transaction = self.phase_two.begin().await?;
            transaction
                .execute_typed(
                    PRUNE_OUTCOMES,
                    &[
                        (&self.participant, Type::TEXT),
                        (&MIN_RETAINED_OUTCOMES.cast_signed(), Type::INT8),
                    ],
                )
                .await?;

            transaction.finish("COMMIT").await?;
        }

        Ok(())
    }
}

/// Ends phase one. An error of the server keeps its type, because it decides the vote.
async fn end(transaction: PostgresTransaction, statement: &str) -> ActorResult {
    transaction
        .finish(statement)
        .await
        .map_err(|error| match error {
            PostgresError::Request(error) => match error.downcast::<tokio_postgres::Error>() {
                Ok(error) => (*error).into(),
                Err(error) => PostgresError::Request(error).into(),
            },
            error => error.into(),
        })
}

fn is_read_only(failure: &Failure) -> bool {
    let error = (**failure).downcast_ref::<tokio_postgres::Error>();
    error.and_then(|error| error.code()) == Some(&SqlState::READ_ONLY_SQL_TRANSACTION)
}

impl<W: SqlOperation> ResourceManager for PostgresResource<W> {
    type Operation = W;

    fn is_shared(&self) -> bool {
        true
    }

    async fn recover(&self, name: &str) -> Result<ParticipantLog, Failure> {
        *self.session.lock() = None;
        let session = Session::open(&self.postgres, &self.epoch, name).await?;
        let log = session.recover().await?;

        *self.session.lock() = Some(Arc::new(session));
        Ok(ParticipantLog(log))
    }

    async fn prepare(
        &self,
        record: ParticipantRecord,
        operations: Vec<W>,
    ) -> Result<Vote, Failure> {
        self.execute(&record.0, &operations).await
    }

    async fn finish(&self, record: ParticipantRecord, decision: Decision) -> ActorResult {
        self.session()?.finish(record.id(), decision).await
    }

    async fn commit_one_phase(
        &self,
        record: ParticipantRecord,
        operations: Vec<W>,
    ) -> Result<Vote, Failure> {
        self.execute(&record.0, &operations).await
    }

    async fn locks(&self, id: &TransactionId) -> Vec<String> {
        let query = async {
            let session = self.session().ok()?;
            let gid = session.prepared.lock().get(id).cloned()?;
            let client = session.phase_two.get().await.ok()?;
            client
                .query_typed(SELECT_LOCKS, &[(&gid, Type::TEXT)])
                .await
                .ok()
        };

        let rows = query.await.unwrap_or_default();
        rows.iter().filter_map(|row| row.try_get(0).ok()).collect()
    }
}

impl<W> fmt::Debug for PostgresResource<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PostgresResource")
            .field(&self.postgres)
            .finish()
    }
}

/// The number of most recent transactions per coordinator whose outcomes are retained. Those below
/// the coordinator's low watermark (the number below which all are decided) may be deleted sooner.
const MIN_RETAINED_OUTCOMES: u64 = 100_000;

const SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_transactions (
        participant text, coordinator text, epoch bigint, number bigint,
        low_watermark bigint NOT NULL, outcome text NOT NULL,
        PRIMARY KEY (participant, coordinator, epoch, number)
    )";

/// The SQL statement that records a transaction's outcome. It returns whether this is still the
/// transaction that ran [`MARK_RUNNING`], and whether session `$7` still owns the participant.
const RECORD_OUTCOME: &str = "
    WITH state AS (
        SELECT (current_setting('greenroom.in_transaction', true) = 'on') IS TRUE AS is_open,
        EXISTS (
            SELECT FROM greenroom_owners WHERE name = 'participant ' || $1 AND sequence = $7
        ) AS is_owner
    ), written AS (
        INSERT INTO greenroom_transactions SELECT $1, $2, $3, $4, $5, $6 FROM state
        WHERE is_open AND is_owner
    )
    SELECT is_open, is_owner FROM state";

const SELECT_OUTCOMES: &str = "
    SELECT coordinator, epoch, number, low_watermark, outcome FROM greenroom_transactions
        WHERE participant = $1 ORDER BY epoch, number";

const SELECT_PREPARED: &str = "
    SELECT gid FROM pg_prepared_xacts
        WHERE database = current_database() AND starts_with(gid, $1)";

const PRUNE_OUTCOMES: &str = "
    WITH last AS (
        SELECT coordinator, max(epoch) AS epoch FROM greenroom_transactions
            WHERE participant = $1 GROUP BY coordinator
    ), watermarks AS (
        SELECT coordinator, epoch, greatest(max(low_watermark), max(number) - $2) AS low_watermark
            FROM greenroom_transactions
            JOIN last USING (coordinator, epoch) WHERE participant = $1 GROUP BY coordinator, epoch
    )
    DELETE FROM greenroom_transactions it USING watermarks
        WHERE it.participant = $1 AND it.coordinator = watermarks.coordinator
            AND (it.epoch < watermarks.epoch
                OR it.epoch = watermarks.epoch AND it.number < watermarks.low_watermark)";

/// The SQL query for the relation locks of a prepared transaction. Such a transaction has no
/// backend process, so they are found through the lock on its own transaction ID.
const SELECT_LOCKS: &str = "
    SELECT DISTINCT it.relation::regclass::text || ' ' || it.mode
        FROM pg_prepared_xacts
        JOIN pg_locks own ON own.transactionid = pg_prepared_xacts.transaction AND own.pid IS NULL
        JOIN pg_locks it ON it.virtualtransaction = own.virtualtransaction AND it.pid IS NULL
        WHERE gid = $1 AND it.locktype = 'relation' ORDER BY 1";

/// The SQL statement that starts a new session of a participant and returns its fencing token,
/// unless a later process has taken over.
const CLAIM_PARTICIPANT: &str = "
    INSERT INTO greenroom_owners AS it VALUES ('participant ' || $1, $2, 1)
    ON CONFLICT ON CONSTRAINT greenroom_owners_pkey
    DO UPDATE SET epoch = $2, sequence = it.sequence + 1 WHERE it.epoch <= $2
    RETURNING sequence";

const TOUCH_OWNER: &str = "
    UPDATE greenroom_owners SET sequence = sequence WHERE name = 'participant ' || $1";

/// The SQL statements that mark a transaction as running with a table lock, before it takes its
/// MVCC snapshot, so that recovery can wait for it. A lock on the participant's ownership row would
/// not do: a prepared transaction would hold it and block its own recovery.
const MARK_RUNNING: &str = "
    LOCK TABLE greenroom_transactions IN ROW EXCLUSIVE MODE;
    SET LOCAL greenroom.in_transaction = 'on'";

/// The SQL query for the transactions that have run [`MARK_RUNNING`] and are neither prepared nor
/// finished.
const SELECT_RUNNING: &str = "
    SELECT virtualtransaction FROM pg_locks
    WHERE relation = 'greenroom_transactions'::regclass AND mode = 'RowExclusiveLock'
      AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
      AND pid IS NOT NULL";

/// The SQL statement that ends the running transactions of the participant `$1` whose process has
/// been paused or cut off. Otherwise recovery would wait until the server times them out.
const TERMINATE_IDLE: &str = "
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity JOIN pg_locks USING (pid)
    WHERE relation = 'greenroom_transactions'::regclass AND mode = 'RowExclusiveLock'
      AND datname = current_database() AND usename = current_user AND application_name = $1
      AND state = 'idle in transaction' AND state_change < now() - interval '1 second'";

/// Converts `failure` to the reason for a no vote. Returns `None` if the transaction's state is
/// unknown or this process is fenced.
fn no_vote_reason(failure: &Failure) -> Option<NoVoteReason> {
    // The sources of an operation's own error may come from another connection.
    let Some(error) = (**failure).downcast_ref::<tokio_postgres::Error>() else {
        let is_fenced = matches!((**failure).downcast_ref(), Some(DatabaseError::Fenced(_)));
        let is_unknown = matches!(
            (**failure).downcast_ref(),
            Some(PostgresError::Unreplicated)
        );
        if is_fenced || is_unknown {
            return None;
        }

        return Some(NoVoteReason::Declined(format!("{failure:#}")));
    };

    let is_disconnected = error.is_closed()
        || error
            .source()
            .is_some_and(|source| source.is::<std::io::Error>());

    let severity = error
        .as_db_error()
        .and_then(|db_error| db_error.parsed_severity());
    if is_disconnected || matches!(severity, Some(Severity::Fatal | Severity::Panic)) {
        return None;
    }

    Some(match error.code() {
        Some(
            &SqlState::LOCK_NOT_AVAILABLE
            | &SqlState::T_R_DEADLOCK_DETECTED
            | &SqlState::T_R_SERIALIZATION_FAILURE,
        ) => NoVoteReason::LockConflict,
        // PostgreSQL reports this when `max_prepared_transactions` is reached.
        Some(&SqlState::OUT_OF_MEMORY) => NoVoteReason::Overloaded,
        _ => NoVoteReason::Declined(format_chain(error)),
    })
}

/// Replays one stored transaction outcome, a row of [`SELECT_OUTCOMES`], into the participant's
/// recovered `log`.
fn apply_outcome_row(row: &Row, log: &mut RawLog) -> Result<(), tokio_postgres::Error> {
    let number = |column| row.try_get::<_, i64>(column).map(i64::cast_unsigned);
    let id = TransactionId {
        coordinator: row.try_get::<_, &str>(0)?.into(),
        epoch: number(1)?,
        number: number(2)?,
    };

    let info = PrepareInfo {
        // The outcomes of earlier transactions may have been pruned.
        low_watermark: number(3)?.max(id.number.saturating_sub(MIN_RETAINED_OUTCOMES)),
        reserved: 0,
        presumption: Presumption::Abort,
        other_participants: [].into(),
    };

    let outcome = match row.try_get(4)? {
        "committed" => BranchOutcome::Decided(Decision::Commit),
        "aborted" => BranchOutcome::Decided(Decision::Abort),
        _ => BranchOutcome::ReadOnly,
    };

    log.apply(&RawRecord::Prepared(id.clone(), info));
    log.apply(&RawRecord::Finished(id, outcome));

    Ok(())
}

/// The maximum length in bytes of a PostgreSQL global transaction identifier (GID).
const MAX_GID_LEN: usize = 199;

/// Returns the prefix of the PostgreSQL global transaction identifiers (GIDs) of `participant`.
fn gid_prefix(participant: &str) -> String {
    format!("greenroom/{participant}/")
}

/// Builds the GID of a transaction. It includes as many of the other participants as fit, so that
/// they can be asked for the outcome after recovery.
fn encode_gid(participant: &str, id: &TransactionId, info: &PrepareInfo<EndpointName>) -> String {
    let presumption = match info.presumption {
        Presumption::Abort => 'a',
        Presumption::Commit => 'c',
    };

    let prefix = gid_prefix(participant);
    let mut gid = format!("{prefix}{id}/{}/{presumption}/", info.low_watermark);
    for other in &info.other_participants {
        if gid.len() + other.len() < MAX_GID_LEN {
            gid.push_str(other);
            gid.push(',');
        }
    }

    gid
}

/// Parses a GID that [`encode_gid`] built. Returns `None` if it does not belong to `participant`.
fn decode_gid(participant: &str, gid: &str) -> Option<RawRecord> {
    let mut parts = gid.strip_prefix(&gid_prefix(participant))?.split('/');
    let id = TransactionId {
        coordinator: parts.next()?.into(),
        epoch: parts.next()?.parse().ok()?,
        number: parts.next()?.parse().ok()?,
    };
    let low_watermark = parts.next()?.parse().ok()?;

    let presumption = match parts.next()? {
        "a" => Presumption::Abort,
        "c" => Presumption::Commit,
        _ => return None,
    };

    let others: BTreeSet<EndpointName> = parts
        .next()?
        .split(',')
        .filter(|name| !name.is_empty())
        .map(EndpointName::from)
        .collect();
    let info = PrepareInfo {
        low_watermark,
        reserved: 0,
        presumption,
        other_participants: others,
    };

    Some(RawRecord::Prepared(id, info))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gid_with_longest_names_fits_one_other_participant() {
        let name = |letter: &str| -> EndpointName { letter.repeat(40).into() };
        let id = TransactionId {
            coordinator: name("c"),
            epoch: u64::MAX,
            number: u64::MAX,
        };

        let info = PrepareInfo {
            low_watermark: u64::MAX,
            reserved: 0,
            presumption: Presumption::Commit,
            other_participants: [name("x"), name("y")].into(),
        };

        let gid = encode_gid(&name("p"), &id, &info);
        assert!(gid.len() <= MAX_GID_LEN, "{gid}");

        let others = [name("x")].into();
        let record = RawRecord::Prepared(
            id,
            PrepareInfo {
                other_participants: others,
                ..info
            },
        );
        assert_eq!(decode_gid(&name("p"), &gid), Some(record));
        assert_eq!(decode_gid("p", &gid), None);
    }
}
