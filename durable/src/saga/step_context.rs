//! [`StepContext`]: the argument of step handlers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec::{CodecError, Stored};
use greenroom_protocols_core::saga::{IdempotencyKey, ReceiverError};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::definition::SagaSignal;
use super::input::{AnyInput, MigrateResult, migrate_value};
use crate::attempt::StepError;
use crate::runtime::registered::MigrateReply;
use crate::store::records::StepReply;
use crate::wire::StepId;

/// The argument of a step handler. It provides the saga's input, the step's idempotency key and the
/// results of completed steps.
pub struct StepContext<I: ?Sized> {
    id: Arc<str>,
    input: Arc<I>,
    pub(super) key: Arc<IdempotencyKey>,
    outputs: Outputs,
    /// In a compensation, the steps that may have had an effect, but have no output.
    pub(super) unknown_steps: Vec<String>,
    /// The prefix that qualifies step names when this step belongs to a subsaga (a saga nested in
    /// another). Empty otherwise.
    prefix: String,
    writes: StepWrites,
    /// The saga definition's schema version, with which this step's result is encoded.
    pub(super) version: u32,
    /// What an entity knows the step by. A choreography has none.
    pub(super) step: Option<StepId>,
    /// Only a step on an entity enforces it by itself.
    pub(super) attempt_timeout: Duration,
}

/// The encoded results and signals of a saga, by the name of their step.
pub(crate) type Outputs = Arc<BTreeMap<String, StepOutput>>;

/// The result of a step, or its signal.
#[derive(Clone)]
pub(crate) struct StepOutput {
    /// Empty if the result could not be stored.
    pub(crate) record: Bytes,
    /// Set if `record` is a [`StepReply`].
    pub(super) migrate_reply: Option<MigrateReply>,
    pub(super) migrate_result: MigrateResult,
}

impl StepOutput {
    /// Returns the record of the value of `step` in `version`. A reply has the current version of
    /// its entity type instead.
    fn migrated(&self, step: &str, version: u32) -> Result<Bytes, CodecError> {
        match StepReply::decode(&self.record)?.zip(self.migrate_reply) {
            Some((stored, migrate)) => migrate(&stored.command, stored.reply),
            None if self.record.is_empty() => Err(CodecError::new(
                "the step completed, but its result could not be stored",
            )),
            None => {
                let migrate = |stored: Stored<'_>| (self.migrate_result)(step, stored);
                migrate_value(self.record.clone(), version, &migrate)
            }
        }
    }
}

/// The records to store atomically with a step's outcome, each with its keyspace and index.
pub(crate) type StepWrites = Arc<Mutex<Vec<(u8, u64, Vec<u8>)>>>;

/// The lowest journal keyspace (numbered section) that steps may write to. Lower ones are reserved
/// for saga state.
const FIRST_USER_KEYSPACE: u8 = 16;

pub(super) fn attempt_timed_out(limit: Duration) -> StepError {
    StepError::Unknown(format!(
        "the attempt exceeded `attempt_timeout` ({limit:?})"
    ))
}

impl From<ReceiverError> for StepError {
    fn from(error: ReceiverError) -> Self {
        match error {
            ReceiverError::Refused(reason) => Self::ConfirmedRefusal(reason),
            _ => Self::Unknown(error.to_string()),
        }
    }
}

impl StepContext<AnyInput> {
    pub(crate) const fn new(
        id: Arc<str>,
        input: Arc<AnyInput>,
        key: Arc<IdempotencyKey>,
        outputs: Outputs,
        writes: StepWrites,
        version: u32,
        step: Option<StepId>,
    ) -> Self {
        Self {
            id,
            input,
            key,
            outputs,
            unknown_steps: Vec::new(),
            prefix: String::new(),
            writes,
            version,
            step,
            attempt_timeout: Duration::MAX,
        }
    }

    pub(super) fn downcast<I: Send + Sync + 'static>(self) -> StepContext<I> {
        let input = self.input.downcast();
        StepContext {
            id: self.id,
            input: input.expect("all versions of a definition have the same input type"),
            key: self.key,
            outputs: self.outputs,
            unknown_steps: self.unknown_steps,
            prefix: self.prefix,
            writes: self.writes,
            version: self.version,
            step: self.step,
            attempt_timeout: self.attempt_timeout,
        }
    }
}

impl<I> StepContext<I> {
    /// Returns the context for a step of `subsaga` (a saga nested in this one), which has its own
    /// `input` and step names.
    pub(super) fn for_subsaga<J>(self, subsaga: &str, input: J) -> StepContext<J> {
        StepContext {
            id: self.id,
            input: Arc::new(input),
            key: self.key,
            outputs: self.outputs,
            unknown_steps: self.unknown_steps,
            prefix: format!("{}{subsaga}/", self.prefix),
            writes: self.writes,
            version: self.version,
            step: self.step,
            attempt_timeout: self.attempt_timeout,
        }
    }

    /// Returns the ID that the saga was started with.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the input that the saga was started with.
    #[must_use]
    pub fn input(&self) -> &I {
        &self.input
    }

    /// Returns the idempotency key, which is the same for every attempt of this step and unique
    /// among all steps of all sagas.
    ///
    /// The step's compensation gets the same key. An actor passes it to an
    /// [`IdempotencyTable`](super::IdempotencyTable), and another service stores its text. A step
    /// on an entity does not need it. See `docs/entities/sagas.md#steps-on-other-services` and
    /// `docs/entities/sagas.md#steps-on-entities`.
    #[must_use]
    pub fn idempotency_key(&self) -> &IdempotencyKey {
        &self.key
    }

    /// Writes `record` at `index` in `keyspace` (a numbered section) of the saga's store,
    /// atomically with the outcome of this step.
    ///
    /// The record is stored if and only if the step completes or, when called from a compensation,
    /// is compensated. A step with no other side effects therefore takes effect exactly once and
    /// needs no [`IdempotencyTable`](super::IdempotencyTable).
    ///
    /// The record is kept forever, even after the retention of its saga.
    ///
    /// # Panics
    ///
    /// Panics if `keyspace` is below 16 or is 255; those keyspaces are reserved. Also panics in a
    /// choreography, which has no such store. See `docs/entities/sagas.md#choreography`.
    pub fn persist_with_step(&self, keyspace: u8, index: u64, record: Vec<u8>) {
        assert!(
            self.step.is_some(),
            "a choreography cannot store records; run the definition as `Sagas`"
        );
        assert!(
            (FIRST_USER_KEYSPACE..u8::MAX).contains(&keyspace),
            "keyspace {keyspace} is reserved; use one from 16 to 254"
        );

        self.writes.lock().push((keyspace, index, record));
    }

    /// Returns the result of `step`, or `None` if there is no such step or it has had no effect so
    /// far.
    ///
    /// A result of another version passes through
    /// [`migrate_results`](super::SagaDefinitionBuilder::migrate_results), and the reply of an
    /// entity through [`migrate_reply`](crate::DurableEntity::migrate_reply).
    ///
    /// # Errors
    ///
    /// Fails if the result does not match `R`, cannot be migrated, or could not be stored. In a
    /// compensation, it also fails if `step` may have had an effect, but its result has never
    /// arrived. Return the error with `?`: a compensation is then retried, and finally reported as
    /// stuck.
    pub fn output_of<R: Serialize + DeserializeOwned>(
        &self,
        step: &str,
    ) -> Result<Option<R>, CodecError> {
        let step = format!("{}{step}", self.prefix);
        let decode = |output: &StepOutput| {
            let record = output.migrated(&step, self.version)?;
            Stored::parse(&record)?.decode()
        };

        let result = match self.outputs.get(&step) {
            Some(output) => decode(output).map(Some),
            None if self.unknown_steps.contains(&step) => Err(CodecError::new(
                "the step may have had an effect, but its result has never arrived; undo it by its \
                 idempotency key",
            )),
            None => Ok(None),
        };

        result.map_err(|error| {
            logging::error!(key = %self.key, step, %error, "cannot read the result of a saga step");
            error.in_record(format_args!("result of step {step:?}"))
        })
    }

    /// Returns the value of `signal`, or `None` if it has not arrived.
    ///
    /// # Errors
    ///
    /// Same as [`output_of`](Self::output_of).
    pub fn signal<T: Serialize + DeserializeOwned>(
        &self,
        signal: SagaSignal<T>,
    ) -> Result<Option<T>, CodecError> {
        self.output_of(signal.name())
    }
}

impl<I> fmt::Debug for StepContext<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StepContext").field(&self.key).finish()
    }
}
