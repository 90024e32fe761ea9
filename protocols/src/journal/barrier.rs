//! [`Barrier`]: what a backup asks of a replica before it copies the replica's journal.

use std::sync::Arc;

use futures::future::BoxFuture;
use greenroom::Failure;

use super::storage::{RecordKey, WriteOp};

/// A function that waits until a replica's journal has every write that its log has acknowledged.
pub(crate) type Barrier = Arc<dyn Fn() -> BoxFuture<'static, Passed> + Send + Sync>;

type Passed = Result<Option<Box<dyn Substitute>>, Failure>;

/// The records that a backup gets instead of some of those in a journal.
#[doc(hidden)]
pub trait Substitute: Send {
    /// Returns whether the backup must omit the stored record at `key`.
    fn replaces(&self, key: RecordKey) -> bool;

    /// Returns the next records, or none at the end. Call it once the journals are copied.
    fn next_page(&mut self) -> BoxFuture<'_, Result<Vec<WriteOp>, Failure>>;
}
