//! What a [`Database`](super::Database) is asked, and what its answers mean.

use std::error::Error;

use greenroom::Failure;
use greenroom_protocols_core::two_phase::{BranchOutcome, Decision, PrepareInfo, Presumption};
use tokio_postgres::Row;
use tokio_postgres::error::{Severity, SqlState};

use super::{DatabaseError, NoVoteReason, ParticipantLog, ParticipantRecord, TransactionId};
use crate::journal::StorageError;

/// So many transactions of each coordinator are remembered at least.
pub(super) const MIN_RETAINED_OUTCOMES: u64 = 100_000;

pub(super) const SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_transactions (
        party text, coordinator text, epoch bigint, number bigint, mark bigint NOT NULL,
        outcome text NOT NULL, PRIMARY KEY (party, coordinator, epoch, number)
    )";

/// Records the outcome, if the transaction has changed something or `$7` is set. Returns whether it
/// is still the transaction that ran [`MARK_RUNNING`], whether session `$8` still owns the participant,
/// and whether a row was written.
pub(super) const RECORD_OUTCOME: &str = "
    WITH state AS (
        SELECT (current_setting('greenroom.in_transaction', true) = 'on') IS TRUE AS is_open,
        EXISTS (
            SELECT FROM greenroom_owners WHERE name = 'participant ' || $1 AND sequence = $8
        ) AS is_owner
    ), written AS (
        INSERT INTO greenroom_transactions SELECT $1, $2, $3, $4, $5, $6 FROM state
        WHERE is_open AND is_owner AND ($7 OR txid_current_if_assigned() IS NOT NULL)
        RETURNING 1
    )
    SELECT is_open, is_owner, EXISTS (SELECT FROM written) FROM state";

pub(super) const SELECT_OUTCOMES: &str = "
    SELECT coordinator, epoch, number, mark, outcome FROM greenroom_transactions
        WHERE party = $1 ORDER BY epoch, number";

pub(super) const SELECT_PREPARED: &str = "
    SELECT gid FROM pg_prepared_xacts
        WHERE database = current_database() AND starts_with(gid, $1)";

pub(super) const PRUNE_OUTCOMES: &str = "
    WITH last AS (
        SELECT coordinator, max(epoch) AS epoch FROM greenroom_transactions
            WHERE party = $1 GROUP BY coordinator
    ), marks AS (
        SELECT coordinator, epoch, greatest(max(mark), max(number) - $2) AS mark
            FROM greenroom_transactions
            JOIN last USING (coordinator, epoch) WHERE party = $1 GROUP BY coordinator, epoch
    )
    DELETE FROM greenroom_transactions it USING marks
        WHERE it.party = $1 AND it.coordinator = marks.coordinator
            AND (it.epoch < marks.epoch OR it.epoch = marks.epoch AND it.number < marks.mark)";

/// A prepared transaction has no process any more, and its own number locked.
pub(super) const SELECT_LOCKS: &str = "
    SELECT DISTINCT it.relation::regclass::text || ' ' || it.mode
        FROM pg_prepared_xacts
        JOIN pg_locks own ON own.transactionid = pg_prepared_xacts.transaction AND own.pid IS NULL
        JOIN pg_locks it ON it.virtualtransaction = own.virtualtransaction AND it.pid IS NULL
        WHERE gid = $1 AND it.locktype = 'relation' ORDER BY 1";

/// Starts a new session of a participant, unless a later process has taken over.
pub(super) const CLAIM_PARTICIPANT: &str = "
    INSERT INTO greenroom_owners AS it VALUES ('participant ' || $1, $2, 1)
    ON CONFLICT (name) DO UPDATE SET epoch = $2, sequence = it.sequence + 1 WHERE it.epoch <= $2
    RETURNING sequence";

/// Precedes the snapshot of each transaction. A row lock on the owner would not do: a prepared
/// transaction would hold it and block its own recovery.
pub(super) const MARK_RUNNING: &str = "
    LOCK TABLE greenroom_transactions IN ROW EXCLUSIVE MODE;
    SET LOCAL greenroom.in_transaction = 'on'";

/// Lists the transactions that have run [`MARK_RUNNING`] and are neither prepared nor finished.
pub(super) const SELECT_RUNNING: &str = "
    SELECT virtualtransaction FROM pg_locks
    WHERE relation = 'greenroom_transactions'::regclass AND mode = 'RowExclusiveLock'
      AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
      AND pid IS NOT NULL";

/// What the database says no to; `None` if what has become of it is not known.
pub(super) fn no_vote_reason(failure: &Failure) -> Option<NoVoteReason> {
    let Some(error) = failure.downcast_ref::<tokio_postgres::Error>() else {
        let is_fenced = matches!(failure.downcast_ref(), Some(DatabaseError::Fenced(_)));
        return (!is_fenced).then(|| NoVoteReason::Declined(failure.to_string()));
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
        // As many are prepared as it is set to.
        Some(&SqlState::OUT_OF_MEMORY) => NoVoteReason::Overloaded,
        _ => NoVoteReason::Declined(StorageError::from_error(error).to_string()),
    })
}

/// What a row of [`SELECT_OUTCOMES`] tells.
pub(super) fn apply_outcome_row(
    row: &Row,
    log: &mut ParticipantLog,
) -> Result<(), tokio_postgres::Error> {
    let number = |column| row.try_get::<_, i64>(column).map(i64::cast_unsigned);
    let id = TransactionId {
        coordinator: row.try_get::<_, &str>(0)?.into(),
        epoch: number(1)?,
        number: number(2)?,
    };
    let info = PrepareInfo {
        // Those before may have been forgotten.
        low_watermark: number(3)?.max(id.number.saturating_sub(MIN_RETAINED_OUTCOMES)),
        conflict_retries: 0,
        presumption: Presumption::Abort,
        other_participants: [].into(),
    };
    let outcome = match row.try_get(4)? {
        "committed" => BranchOutcome::Decided(Decision::Commit),
        "aborted" => BranchOutcome::Decided(Decision::Abort),
        _ => BranchOutcome::ReadOnly,
    };
    log.apply(&ParticipantRecord::Prepared(id.clone(), info));
    log.apply(&ParticipantRecord::Finished(id, outcome));
    Ok(())
}
