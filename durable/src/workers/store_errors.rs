//! How the workers report an error of the store.

use std::error::Error;

use greenroom_protocols::journal::{JournalError, StorageError};
use greenroom_resilience::logging;

use crate::handle::SharedEngine;
use crate::store::Rejection;

/// Logs an `error` of the store, and returns the text for callers. Lost data fails the node.
pub(super) fn report_error(
    engine: &SharedEngine,
    action: &'static str,
    error: StorageError,
) -> String {
    let entity_type = &**engine.name();
    let text = format!("cannot {action} the entities {entity_type:?}: {error}");

    if error.is_data_loss() {
        engine.node.system.fail(JournalError::Storage(error));
    } else if let Some(suppressed) = engine.admit_warning(action) {
        logging::warn!(entity_type, %error, suppressed, "cannot {action} entities; retrying");
    }
    text
}

/// Fails the node, because `shard` lacks acknowledged writes. Returns the text for callers.
pub(super) fn report_lost_writes(
    engine: &SharedEngine,
    action: &'static str,
    shard: u32,
    gap: Rejection,
) -> String {
    let error = StorageError::data_loss(format!("shard {shard} of {:?}: {gap}", engine.name()));
    report_error(engine, action, error)
}

/// Returns the first shard that has left its partition, if that is the cause of `error`.
pub(super) fn first_moved_shard(error: &StorageError) -> Option<u32> {
    match error.source()?.downcast_ref()? {
        &Rejection::Moved(first) => Some(first),
        _ => None,
    }
}
