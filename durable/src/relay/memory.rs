//! [`MemoryInbox`]: the table of an [`Inbox`] in a test or a simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::Failure;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::claimant::{ClaimError, Claimant};
use super::definition::Inbox;
use super::message::{InboxMessage, tag_of};
use super::table::{Backlog, Filter, InboxTable, Page, ROW_OVERHEAD, Row, RowId, Unread};

/// The time that a deletion takes, so that a fault can come between a commit and its deletion.
const DELETE_LATENCY: Duration = Duration::from_millis(5);

/// Stands in for the application's database in a simulation. It outlives the nodes, and clones
/// share the rows. Pass it to [`Inbox::memory`] on each node. As the state of an `ExternalService`,
/// it is new in each run.
///
/// ```
/// # use greenroom::durable::InboxMessage;
/// # use greenroom::testkit::MemoryInbox;
/// # fn sign_up(table: &MemoryInbox, message: &InboxMessage) {
/// let mut transaction = table.begin();
/// transaction.send(message);
/// transaction.commit();
/// # }
/// ```
#[derive(Clone, Default)]
pub struct MemoryInbox(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The committed rows, each with the time of its commit.
    rows: BTreeMap<RowId, (Vec<u8>, Instant)>,
    open: BTreeSet<i64>,
    next_transaction: i64,
    next_number: i64,
}

/// A transaction of a [`MemoryInbox`]. Dropping it rolls it back.
#[must_use = "its messages are sent only by `commit`"]
pub struct MemoryTransaction {
    table: MemoryInbox,
    id: i64,
    rows: Vec<Row>,
}

impl Inbox {
    /// Defines an inbox whose rows are in `table`, for a simulation.
    pub fn memory(table: &MemoryInbox) -> Self {
        Self::new(table.clone())
    }
}

impl MemoryInbox {
    /// Creates an empty table.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Begins a transaction.
    pub fn begin(&self) -> MemoryTransaction {
        let mut state = self.0.lock();
        let id = state.next_transaction;
        state.next_transaction += 1;
        state.open.insert(id);

        MemoryTransaction {
            table: self.clone(),
            id,
            rows: Vec::new(),
        }
    }

    /// Returns the number of committed rows that are still in the table.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.0.lock().rows.len()
    }
}

impl MemoryTransaction {
    /// Adds `message`, like the SQL function `greenroom_send`.
    pub fn send(&mut self, message: &InboxMessage) {
        let mut state = self.table.0.lock();
        state.next_number += 1;

        let id = RowId {
            transaction: self.id,
            number: state.next_number,
            inserted_at: 0,
        };
        let message = message.as_bytes().to_vec();
        self.rows.push(Row { id, message });
    }

    /// Makes all its messages visible at once.
    pub fn commit(mut self) {
        let now = Instant::now();
        let rows = self.rows.drain(..).map(|row| (row.id, (row.message, now)));

        let mut state = self.table.0.lock();
        state.rows.extend(rows);
        state.open.remove(&self.id);
    }
}

impl Drop for MemoryTransaction {
    fn drop(&mut self) {
        self.table.0.lock().open.remove(&self.id);
    }
}

impl InboxTable for MemoryInbox {
    fn create(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(ready(Ok(())))
    }

    fn claim<'a>(&'a self, _: &'a Claimant) -> BoxFuture<'a, Result<(), ClaimError>> {
        Box::pin(ready(Ok(())))
    }

    fn read<'a>(
        &'a self,
        unread: &'a Unread,
        filter: Filter<'a>,
        max_size: usize,
    ) -> BoxFuture<'a, Result<Page, Failure>> {
        let state = self.0.lock();
        let mut page = Page {
            rows: Vec::new(),
            next: None,
            invisible: Unread {
                from: state.next_transaction,
                earlier: state.open.clone(),
            },
        };

        let mut size = 0;
        for (&id, (message, _)) in &state.rows {
            let is_wanted = || match filter {
                Filter::Only { tags, until } => {
                    id.transaction <= until && tags.contains(&tag_of(message))
                }
                Filter::Except(tags) => !tags.contains(&tag_of(message)),
            };
            if !unread.contains(id.transaction) || !is_wanted() {
                continue;
            }

            size += ROW_OVERHEAD + message.len();
            if size > max_size && !page.rows.is_empty() {
                page.next = Some(id.transaction);
                break;
            }
            let message = message.clone();
            page.rows.push(Row { id, message });
        }
        Box::pin(ready(Ok(page)))
    }

    fn delete<'a>(&'a self, rows: &'a [RowId]) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            sleep(DELETE_LATENCY).await;

            let mut state = self.0.lock();
            for id in rows {
                state.rows.remove(id);
            }
            Ok(())
        })
    }

    fn measure(&self) -> BoxFuture<'_, Result<Backlog, Failure>> {
        let state = self.0.lock();
        let ages = state
            .rows
            .values()
            .map(|(_, committed)| committed.elapsed());
        Box::pin(ready(Ok(Backlog {
            rows: state.rows.len() as u64,
            age: ages.max().unwrap_or_default(),
        })))
    }
}

impl fmt::Debug for MemoryInbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryInbox")
            .field("backlog", &self.backlog())
            .finish()
    }
}

impl fmt::Debug for MemoryTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemoryTransaction").field(&self.id).finish()
    }
}
