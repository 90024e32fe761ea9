//! [`Scope`]: the tables and conditions that the statements of an inbox in PostgreSQL share.

use greenroom::Failure;

use super::kept::{BatchId, OUT_OF_STEP};

const OWNER_CHANGED: &str = "the owner of the inbox has changed";

/// All fields are SQL.
#[derive(Clone)]
pub(super) struct Scope {
    pub(super) inbox: String,
    pub(super) log: String,
    pub(super) taken: String,
    pub(super) returned: String,
    /// The name of this cluster.
    pub(super) cluster_name: String,
    /// The condition that the last claim still holds.
    pub(super) is_owner: String,
}

impl Scope {
    /// Returns the scope of a cluster that has not claimed the inbox. `prefix` is empty, or the
    /// schema and a dot.
    pub(super) fn unclaimed(prefix: &str) -> Self {
        Self {
            inbox: format!("{prefix}greenroom_inbox"),
            log: format!("{prefix}greenroom_inbox_log"),
            taken: format!("{prefix}greenroom_inbox_taken"),
            returned: format!("{prefix}greenroom_inbox_returned"),
            cluster_name: "NULL".to_owned(),
            is_owner: "false".to_owned(),
        }
    }

    /// Returns the columns that [`check_guards`] reads.
    pub(super) fn guards(&self, last: BatchId) -> String {
        let Self {
            log,
            taken,
            cluster_name,
            is_owner,
            ..
        } = self;
        let BatchId { sequence, token } = last;

        // The lower bound keeps the scan away from deleted batches.
        format!(
            "{is_owner} AS is_owner,
            coalesce(
                (SELECT token FROM {taken}
                    WHERE cluster_name = {cluster_name} AND sequence >= {sequence}
                    ORDER BY sequence DESC LIMIT 1),
                (SELECT expired_token FROM {log} WHERE cluster_name = {cluster_name})
            ) IS NOT DISTINCT FROM {token} AS is_in_step"
        )
    }

    /// Returns a query for the time of the insert of each row that waits.
    pub(super) fn waiting(&self) -> String {
        let Self {
            inbox, returned, ..
        } = self;
        format!("SELECT inserted_at FROM {inbox} UNION ALL SELECT inserted_at FROM {returned}")
    }
}

/// Fails unless a statement has found this cluster to be the owner, and the log to end as expected.
pub(super) fn check_guards(row: &tokio_postgres::Row) -> Result<(), Failure> {
    check_owner(row)?;
    if !row.try_get::<_, bool>("is_in_step")? {
        return Err(Failure::message(OUT_OF_STEP));
    }
    Ok(())
}

pub(super) fn check_owner(row: &tokio_postgres::Row) -> Result<(), Failure> {
    if !row.try_get::<_, bool>("is_owner")? {
        return Err(Failure::message(OWNER_CHANGED));
    }
    Ok(())
}

/// Returns SQL for the milliseconds between the Unix epoch and the timestamp `time`.
pub(super) fn millis_of(time: &str) -> String {
    format!("floor(extract(epoch FROM {time}) * 1000)::bigint")
}
