//! The stored format of tasks, and of the outcomes that entities wait for.
//!
//! | Key | Value |
//! | --- | --- |
//! | `TASKS`, kind, key, [`Position`] | [`StoredTask`] |
//! | `ENTITIES`, entity, `TIMER`, 0xff, name, [`Position`] | [`TaskSummary`] |
//! | `FAILING`, [`Position`] | [`TaskSummary`], if an attempt has failed |
//! | `ATTEMPTS`, [`Position`] | the key of the entity, if an attempt has begun and not ended |
//! | `ENTITIES`, entity, `ENDED`, [`Position`] of the end, inverted | [`TaskSummary`] |
//!
//! A task keeps the ID of its position, whose due time is that of the next attempt.
//! `postgres/views.sql` decodes a [`StoredTask`] up to its payload.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom::trace::TraceParent;
use serde::{Deserialize, Serialize};

use super::records::{
    ATTEMPTS, Body, END, FAILING, KeySeed, MessageId, Position, TASKS, corrupt, decode_text,
};
use crate::attempt::{Task, TaskError, TaskState};
use crate::wall_time::WallTime;

/// The most bytes of a task's error that are stored.
pub(crate) const MAX_ERROR_LEN: usize = 500;

/// The handler that gets an outcome.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Callback {
    /// Its command, with a placeholder for the outcome. So the usual migration applies.
    pub(crate) command: Bytes,
    /// Whether the value is a `Result`, of which the handler wants only what is in the `Ok`.
    pub(crate) is_flattened: bool,
    /// The ID of the task or the message that has the outcome.
    pub(crate) id: MessageId,
    /// That of the handler's command.
    pub(crate) seed: KeySeed,
}

/// What replaces the placeholder in the command of a [`Callback`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredOutcome {
    /// The value is a record of the codec, or a [`StepReply`](super::records::StepReply).
    pub(crate) result: Result<Bytes, TaskError>,
    pub(crate) is_flattened: bool,
    pub(crate) id: MessageId,
    pub(crate) source: Source,
}

/// What has an outcome.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Source {
    Task(Task),
    Message,
    /// A saga with this name.
    Saga(Arc<str>),
}

impl StoredOutcome {
    pub(crate) const fn task(&self) -> Option<&Task> {
        match &self.source {
            Source::Task(task) => Some(task),
            Source::Message | Source::Saga(_) => None,
        }
    }
}

impl Callback {
    /// Makes this the handler of the task or message that has `id` and `seed`.
    pub(crate) fn bind(&mut self, id: MessageId, seed: KeySeed) {
        self.id = id;
        self.seed = seed.child(&"outcome");
    }

    /// Returns the message that passes `result` to the handler.
    pub(crate) fn body(
        &self,
        result: Result<Bytes, TaskError>,
        source: Source,
        cause: Option<TraceParent>,
    ) -> Body {
        let outcome = StoredOutcome {
            result,
            is_flattened: self.is_flattened,
            id: self.id,
            source,
        };

        Body {
            outcome: Some(Box::new(outcome)),
            cause: cause.map(Box::new),
            seed: Some(self.seed),
            ..Body::message(self.command.clone())
        }
    }
}

/// What an operator sees of a task. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TaskSummary {
    pub(crate) entity: Arc<str>,
    pub(crate) name: String,
    pub(crate) kind: Arc<str>,
    /// What it shares a limit and its turns by. It can be empty.
    pub(crate) key: Arc<str>,
    pub(crate) started_at: WallTime,
    /// The number of attempts that have ended. While it is pending, each has an unknown outcome.
    pub(crate) attempts: u32,
    pub(crate) error: Option<String>,
    pub(crate) state: TaskState,
    /// Once the task has ended, the due time is that of its end.
    pub(crate) position: Position,
    pub(crate) seed: KeySeed,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredTask {
    pub(crate) summary: TaskSummary,
    /// The arguments, as a command.
    pub(crate) payload: Bytes,
    pub(crate) callback: Option<Callback>,
    /// The span that has started it.
    pub(crate) cause: Option<TraceParent>,
    /// The last attempts in a row that were refused without a confirmation.
    pub(crate) refusals: u32,
    /// The last attempts in a row whose node was lost before it had stored their end.
    pub(crate) crashes: u32,
}

impl StoredTask {
    /// Returns the bytes that it takes during an attempt, which has a decoded copy of the
    /// arguments.
    pub(crate) fn running_size(&self) -> usize {
        let callback = self
            .callback
            .as_ref()
            .map_or(0, |callback| callback.command.len());
        size_of::<Self>() + 2 * self.payload.len() + callback
    }

    /// Returns the message that passes `result` to the task's handler, if it has one.
    pub(crate) fn outcome(&self, result: Result<Bytes, TaskError>) -> Option<Body> {
        let callback = self.callback.as_ref()?;
        let task = self.summary.next_attempt();
        Some(callback.body(result, Source::Task(task), self.cause))
    }
}

impl TaskSummary {
    pub(crate) fn idempotency_key(&self) -> String {
        let [high, low] = self.seed.hash;
        format!("{:032x}", u128::from(high) << 64 | u128::from(low))
    }

    pub(crate) fn next_attempt(&self) -> Task {
        Task {
            name: self.name.clone(),
            idempotency_key: self.idempotency_key(),
            attempt: self.attempts.saturating_add(1),
            may_be_repeat: self.attempts > 0,
        }
    }

    pub(crate) fn set_error(&mut self, error: &str) {
        let len = error.floor_char_boundary(MAX_ERROR_LEN);
        self.error = Some(error[..len].to_owned());
    }

    pub(crate) fn queue_key(&self) -> TaskKey<'_> {
        TaskKey {
            kind: &self.kind,
            key: &self.key,
            position: self.position,
        }
    }

    pub(crate) fn attempt_key(&self) -> Vec<u8> {
        self.position.after(&[ATTEMPTS])
    }

    pub(crate) fn failing_key(&self) -> Option<Vec<u8>> {
        self.error.as_ref().map(|_| self.position.after(&[FAILING]))
    }
}

/// The key of a [`StoredTask`].
#[derive(Clone, Copy)]
pub(crate) struct TaskKey<'a> {
    pub(crate) kind: &'a str,
    pub(crate) key: &'a str,
    pub(crate) position: Position,
}

impl<'a> TaskKey<'a> {
    pub(crate) fn all() -> Range<Vec<u8>> {
        vec![TASKS]..vec![TASKS + 1]
    }

    pub(crate) fn failing() -> Range<Vec<u8>> {
        vec![FAILING]..vec![FAILING + 1]
    }

    pub(crate) fn attempts() -> Range<Vec<u8>> {
        vec![ATTEMPTS]..vec![ATTEMPTS + 1]
    }

    fn with_suffix(self, suffix: &[u8]) -> Vec<u8> {
        [
            &[TASKS],
            self.kind.as_bytes(),
            &[END],
            self.key.as_bytes(),
            &[END],
            suffix,
        ]
        .concat()
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        self.with_suffix(self.position.to_bytes().as_flattened())
    }

    /// Returns the keys of this task and the later ones with its kind and key.
    pub(crate) fn and_later(self) -> Range<Vec<u8>> {
        self.encode()..self.with_suffix(&[END])
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, CodecError> {
        let Some(([TASKS, texts @ ..], position)) = Position::split_off(bytes) else {
            return Err(corrupt(bytes));
        };

        let mut texts = texts.split(|byte| *byte == END);
        let mut next = || decode_text(bytes, texts.next().ok_or_else(|| corrupt(bytes))?);
        Ok(Self {
            kind: next()?,
            key: next()?,
            position,
        })
    }
}
