//! [`Settings`]: what stays the same while a node hosts a type, and the size limits that follow.

use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::CodecError;

use super::commit::Commit;
use super::state::WRITE_OVERHEAD;
use crate::attempt::TaskError;
use crate::config::DurableConfig;
use crate::partitions::Partitions;
use crate::store::EntityStore;
use crate::store::task_records::Callback;
use crate::wire::{Refusal, shorten};

/// The bytes of a commit that are left for the longest keys and errors of a task.
const TASK_OVERHEAD: usize = 16 << 10;

/// The name and the settings of one type, and the properties of its store.
pub(crate) struct Settings {
    pub(crate) name: Arc<str>,
    pub(crate) config: DurableConfig,
    pub(crate) partitions: Partitions,
    /// See [`EntityStore::max_write_size`].
    pub(crate) max_write_size: usize,
    /// See [`EntityStore::can_pipeline`].
    pub(crate) can_pipeline: bool,
}

impl Settings {
    pub(crate) fn new(
        name: &str,
        config: DurableConfig,
        store: &dyn EntityStore,
        partitions: &Partitions,
    ) -> Self {
        Self {
            name: name.into(),
            config,
            partitions: partitions.clone(),
            max_write_size: store.max_write_size(),
            can_pipeline: store.can_pipeline(),
        }
    }

    pub(crate) const fn max_commit_size(&self) -> usize {
        self.max_write_size.saturating_sub(WRITE_OVERHEAD)
    }

    /// Fails if `commit` does not fit into one write.
    pub(crate) fn check_size(&self, commit: &Commit) -> Result<(), Refusal> {
        let size = commit.size;
        let limit = self.max_commit_size();
        if size > limit {
            return Err(Refusal::failed(format_args!(
                "the commit takes {size} bytes, but the store's limit is {limit}; store large \
                 values elsewhere, or split the command"
            )));
        }

        Ok(())
    }

    /// Returns the most bytes of a task's arguments or result, together with its callback.
    pub(crate) fn max_task_size(&self) -> usize {
        let size = self.max_commit_size();
        size - TASK_OVERHEAD.min(size / 2)
    }

    /// Returns what `callback` gets for an encoded result.
    pub(crate) fn limit_result(
        &self,
        callback: &Callback,
        value: Result<Vec<u8>, CodecError>,
    ) -> Result<Bytes, TaskError> {
        let limit = self.max_task_size().saturating_sub(callback.command.len());
        match value {
            Ok(value) if value.len() <= limit => Ok(value.into()),
            Ok(value) => Err(TaskError::ResultLost(format!(
                "it takes {} bytes, but the limit is {limit}; store it elsewhere",
                value.len()
            ))),
            Err(error) => Err(TaskError::ResultLost(shorten(error.to_string()))),
        }
    }
}
