//! [`Call`]: what a step is told, and [`StepError`], what it says if it is not done.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::AskError;
use greenroom::codec::{CodecError, Stored};
use greenroom_protocols_core::saga::{IdempotencyKey, ReceiverError};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::journal::Batch;

/// What a step is told.
pub struct StepContext<I> {
    input: Arc<I>,
    pub(super) key: Arc<IdempotencyKey>,
    outputs: Arc<BTreeMap<String, Bytes>>,
    /// What the names of all steps of its part begin with.
    prefix: String,
    writes: StepWrites,
    /// The schema version for the result of this step.
    pub(super) version: u32,
}

/// What a step has to write down with its end.
pub(super) type StepWrites = Arc<Mutex<Batch>>;

/// Below are the shelves on which sagas are.
const FIRST_USER_KEYSPACE: u8 = 16;

/// Why a step is not done, or not known to be.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum StepError {
    /// It is not done, and will not be: there is no room, or no money.
    #[error("it is refused: {0}")]
    Refused(String),
    /// Nobody knows, or not now. It is tried again.
    #[error("it is not known to be done: {0}")]
    Unknown(String),
}

impl From<ReceiverError> for StepError {
    fn from(error: ReceiverError) -> Self {
        match error {
            ReceiverError::Refused(reason) => Self::Refused(reason),
            ReceiverError::Stale | ReceiverError::CompensationFailed(_) => {
                Self::Unknown(error.to_string())
            }
        }
    }
}

/// Who could not be asked, or did not answer, is asked again.
impl From<AskError> for StepError {
    fn from(error: AskError) -> Self {
        Self::Unknown(error.to_string())
    }
}

impl<I> StepContext<I> {
    pub(super) const fn new(
        input: Arc<I>,
        key: Arc<IdempotencyKey>,
        outputs: Arc<BTreeMap<String, Bytes>>,
        writes: StepWrites,
        version: u32,
    ) -> Self {
        Self {
            input,
            key,
            outputs,
            prefix: String::new(),
            writes,
            version,
        }
    }

    /// The same for a step of this part, which has an input of its own.
    pub(super) fn for_subsaga<J>(self, subsaga: &str, input: J) -> StepContext<J> {
        StepContext {
            input: Arc::new(input),
            key: self.key,
            outputs: self.outputs,
            prefix: format!("{}{subsaga}/", self.prefix),
            writes: self.writes,
            version: self.version,
        }
    }

    /// What the saga was begun with.
    #[must_use]
    pub fn input(&self) -> &I {
        &self.input
    }

    /// The same for each attempt at this step, and of no other step of any saga: by it the receiver
    /// knows what it has done already. An actor keeps [`IdempotencyTable`](super::IdempotencyTable) by it; another
    /// service takes its text for an idempotency key.
    #[must_use]
    pub fn idempotency_key(&self) -> &IdempotencyKey {
        &self.key
    }

    /// Puts a record onto a shelf of the journal in which the saga is, together with the end of
    /// this step: it is there if and only if the step is done, or undone. So a step that changes
    /// nothing else is done exactly once, and needs no [`IdempotencyTable`](super::IdempotencyTable).
    ///
    /// # Panics
    ///
    /// Panics if `shelf` is below 16 or is 255; those are reserved.
    pub fn persist_with_step(&self, keyspace: u8, index: u64, record: Vec<u8>) {
        assert!(
            (FIRST_USER_KEYSPACE..u8::MAX).contains(&keyspace),
            "shelf {keyspace} is reserved"
        );
        self.writes.lock().put(keyspace, index, record);
    }

    /// Returns the result of `step`, or `None` if there is no such step or it has not completed.
    ///
    /// It decodes a result of any [version](super::PlanBuilder::version) as `R`. If the meaning of the
    /// result has changed, use [`output_of_with`](Self::output_of_with).
    ///
    /// # Errors
    ///
    /// Fails if the result does not match `R`, or could not be stored. Return the error with `?`: a
    /// compensation is then retried, and finally reported as stuck.
    pub fn output_of<R: Serialize + DeserializeOwned>(
        &self,
        step: &str,
    ) -> Result<Option<R>, CodecError> {
        self.output_of_with(step, |stored| stored.decode())
    }

    /// Like [`result`](Self::result), with a migration hook that gets the result and the
    /// [version](super::PlanBuilder::version) of the plan that stored it.
    ///
    /// # Errors
    ///
    /// Fails if `decode` does, or if the result could not be stored.
    pub fn output_of_with<R>(
        &self,
        step: &str,
        decode: impl FnOnce(Stored<'_>) -> Result<R, CodecError>,
    ) -> Result<Option<R>, CodecError> {
        let step = format!("{}{step}", self.prefix);
        let output = self
            .outputs
            .get(&step)
            .map(|record| match record.is_empty() {
                true => Err(CodecError::new(
                    "the step completed, but its result could not be stored",
                )),
                false => decode(Stored::parse(record)?),
            });
        output.transpose().map_err(|error| {
            tracing::error!(key = %self.key, step, %error, "cannot read the result of a saga step");
            error.in_record(format_args!("result of step {step:?}"))
        })
    }
}

impl From<CodecError> for StepError {
    fn from(error: CodecError) -> Self {
        Self::Unknown(error.to_string())
    }
}

impl<I> fmt::Debug for StepContext<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StepContext").field(&self.key).finish()
    }
}
