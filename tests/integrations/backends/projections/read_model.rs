//! A read model in which a repeated, missing or misplaced item shows, and its handler.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use greenroom::durable::{Change, FeedItem, Projection, ProjectionTransaction};
use greenroom::postgres::Postgres;
use greenroom::resilience::Backoff;
use greenroom::{ActorResult, Failure};
use greenroom_support::wait::eventually;
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_postgres::types::ToSql;

use crate::shop::Counter;

pub(super) const SCHEMA: &str = "reports";

pub(super) const CREATE: &str = "
    CREATE SCHEMA reports;
    CREATE TABLE reports.totals (key text PRIMARY KEY, total bigint NOT NULL);
    CREATE TABLE reports.log (id bigserial, key text, number bigint, total bigint)";

pub(super) const CLEAR: &str = "TRUNCATE reports.totals, reports.log";

pub(super) const SELECT_LOG: &str =
    r#"SELECT key, number, total FROM reports.log ORDER BY key COLLATE "C", id"#;

const APPLY: &str = "
    WITH updated AS (
        INSERT INTO totals VALUES ($1, $2)
        ON CONFLICT (key) DO UPDATE SET total = totals.total + $2 RETURNING key, total
    )
    INSERT INTO log (key, number, total) SELECT key, $3::bigint, total FROM updated";

const INVALID: &str = "SELECT 1 / 0";

/// The amount at which the handler can fail.
pub(super) const POISON: u64 = 1_000;

/// What the handler does besides updating the read model.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    Normal,
    /// Rolls a first attempt back to a savepoint, and makes the second one inside it.
    Savepoints,
    /// Keeps its transaction open until the mode changes.
    Hold,
    /// Fails at [`POISON`].
    Fail,
    /// Ignores an SQL error at [`POISON`].
    IgnoreError,
}

#[derive(Default)]
pub(super) struct Handler {
    mode: Mutex<Mode>,
    /// The number of items that the current mode has affected.
    hits: AtomicUsize,
}

impl Handler {
    pub(super) fn projection(self: Arc<Self>, url: &str) -> Projection<Counter> {
        let postgres = Postgres::new(url).expect("a valid URL").schema(SCHEMA);
        let handle = move |transaction, item| Arc::clone(&self).handle(transaction, item);
        Projection::exactly_once("totals", &postgres, handle)
            .batch_size(16)
            .backoff(Backoff::exponential(
                Duration::from_millis(20)..=Duration::from_millis(100),
            ))
    }

    pub(super) fn set_mode(&self, mode: Mode) {
        self.hits.store(0, Ordering::SeqCst);
        *self.mode.lock() = mode;
    }

    pub(super) async fn wait_for_hits(&self, hits: usize) {
        let is_reached = async || self.hits.load(Ordering::SeqCst) >= hits;
        eventually("the mode has affected the handler", is_reached).await;
    }

    fn mode(&self) -> Mode {
        *self.mode.lock()
    }

    async fn handle(
        self: Arc<Self>,
        transaction: ProjectionTransaction,
        item: FeedItem<Counter>,
    ) -> ActorResult {
        let Change::Event(amount) = item.change else {
            return Err(Failure::message("no counter is deleted"));
        };

        let added = amount.cast_signed();
        let number = item.number.cast_signed();
        let parameters: [&(dyn ToSql + Sync); 3] = [&item.key, &added, &number];
        let mode = match self.mode() {
            Mode::Fail | Mode::IgnoreError if amount != POISON => Mode::Normal,
            mode => mode,
        };

        if mode == Mode::Savepoints {
            transaction.batch_execute("SAVEPOINT attempt").await?;
            transaction.execute(APPLY, &parameters).await?;
            let _ = transaction.batch_execute(INVALID).await;
            transaction.batch_execute("ROLLBACK TO attempt").await?;
        }

        transaction.execute(APPLY, &parameters).await?;
        if mode != Mode::Normal {
            self.hits.fetch_add(1, Ordering::SeqCst);
        }

        match mode {
            Mode::Normal => {}
            Mode::Savepoints => transaction.batch_execute("RELEASE attempt").await?,
            Mode::Hold => {
                while self.mode() == Mode::Hold {
                    sleep(Duration::from_millis(10)).await;
                }
            }
            Mode::Fail => return Err(Failure::message("poisoned")),
            Mode::IgnoreError => drop(transaction.batch_execute(INVALID).await),
        }

        Ok(())
    }
}
