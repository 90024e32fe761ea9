//! The step from format 1 to 2, in which work carries the seed of its idempotency keys.
//!
//! Pending work must keep its keys. That of a task becomes its seed. A saga has keys with its
//! number, and gets a seed that says so.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec::{CodecError, RawValue, Stored};
use greenroom::trace::TraceParent;
use greenroom_protocols::internal::{from_bytes, take_from_bytes};
use serde::{Deserialize, Serialize};
use siphasher::sip128::SipHasher13;

use super::chain::Convert;

// The first byte of a key.
const QUEUE: u8 = 3;
const ENTITIES: u8 = 4;
const SAGAS: u8 = 7;
const TASKS: u8 = 8;
const FAILING: u8 = 9;

// The byte after an entity.
const TIMER: u8 = 0;
const MARKS: u8 = 1;
const ENDED: u8 = 9;

// The bytes before and after the ID of a saga, in the key of an entry of its log.
const SAGA: u8 = 3;
const LOG: u8 = 1;

const END: u8 = 0xff;

/// The start of the entity type of the sagas with one name.
const SAGA_TYPE_PREFIX: &str = "greenroom.sagas.";

/// The generation and the counter.
type MessageId = [u64; 2];

/// The encoding of `None`, and of the first variant of an enum.
const ZERO: u8 = 0;

/// What stands for the outcome in the command of its handler, in the CBOR of the codec. It is
/// `Err(Cancelled { may_have_run: true })`, whose variant becomes `TaskOutcome::Unknown`.
const OLD_PLACEHOLDER: &[u8] = b"\xa1\x63Err\xa1\x69Cancelled\xa1\x6cmay_have_run\xf5";
const NEW_PLACEHOLDER: &[u8] = b"\xa1\x67Unknown\xa1\x69Cancelled\xa1\x6cmay_have_run\xf5";

pub(super) fn conversion(key: &[u8]) -> Option<Convert> {
    match key {
        [QUEUE, ..] => Some(convert_queued),
        [TASKS, ..] => Some(convert_task),
        [FAILING, ..] => Some(convert_summary),
        [ENTITIES, rest @ ..] => match after_text(rest)? {
            [MARKS] => Some(convert_marks),
            [TIMER, END, ..] | [ENDED, ..] => Some(convert_summary),
            _ => None,
        },
        [SAGAS, _, SAGA, rest @ ..] => match after_text(rest)? {
            [LOG, 0, 0, 0, 0] => Some(convert_saga_start),
            _ => None,
        },
        _ => None,
    }
}

fn after_text(key: &[u8]) -> Option<&[u8]> {
    let end = key.iter().position(|byte| *byte == END)?;
    Some(&key[end + 1..])
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("the records are serializable")
}

// What both formats share.

#[derive(Serialize, Deserialize)]
struct Address {
    destination: Destination,
    key: String,
}

#[derive(Serialize, Deserialize)]
enum Destination {
    Entities(String),
    Sagas(String),
    Cleanup,
}

#[derive(Serialize, Deserialize)]
struct Timer {
    name: String,
    scheduled: u64,
    repeat: Option<Repeat>,
}

#[derive(Serialize, Deserialize)]
enum Repeat {
    Every(u64),
    Cron(String, String),
}

#[derive(Serialize, Deserialize)]
enum TaskError {
    Refused(String),
    Exhausted(String),
    Cancelled { may_have_run: bool },
    ResultLost(String),
}

#[derive(PartialEq, Serialize, Deserialize)]
enum TaskState {
    Pending,
    Completed,
    Refused,
    Exhausted,
    Cancelled,
}

// Format 1. Format 2 appends fields to most types, so a tuple with the old value encodes it.

#[derive(Serialize, Deserialize)]
struct TaskSummary {
    entity: String,
    name: String,
    kind: String,
    key: String,
    started_at: u64,
    attempts: u32,
    error: Option<String>,
    state: TaskState,
    due: u64,
    id: MessageId,
}

/// It is followed by the delay of the next attempt, which format 2 computes.
#[derive(Deserialize)]
struct StoredTask {
    summary: TaskSummary,
    payload: Bytes,
    callback: Option<Callback>,
    cause: Option<TraceParent>,
}

#[derive(Serialize, Deserialize)]
struct Callback {
    command: Bytes,
    is_flattened: bool,
}

/// A message or a timer, up to the fields that change.
#[derive(Serialize, Deserialize)]
struct Message {
    sender: String,
    to: Address,
    since: u64,
    payload: Bytes,
    timer: Option<Timer>,
    cause: Option<TraceParent>,
}

#[derive(Deserialize)]
struct StoredOutcome {
    result: Result<Bytes, TaskError>,
    is_flattened: bool,
    task: Option<Task>,
}

#[derive(Serialize, Deserialize)]
struct Task {
    name: String,
    idempotency_key: String,
    attempt: u32,
}

/// The start of a saga, up to its starter.
#[derive(Serialize, Deserialize)]
struct Start {
    fingerprint: u32,
    input: Bytes,
    number: u64,
    deadline: Option<Duration>,
}

#[derive(Deserialize)]
struct Starter {
    entity: Address,
    message: MessageId,
    callback: Callback,
}

// What format 2 adds.

#[derive(Clone, Copy, Serialize)]
struct KeySeed {
    hash: [u64; 2],
    earliest: u64,
}

#[derive(Serialize)]
enum Source<'a> {
    Task { task: Task, may_be_repeat: bool },
    Message,
    Saga(&'a str),
}

impl KeySeed {
    fn new(identity: &impl Serialize, earliest: u64) -> Self {
        let hash = SipHasher13::new().hash(&encode(identity));
        Self {
            hash: [hash.h1, hash.h2],
            earliest,
        }
    }
}

impl Callback {
    /// Returns the callback in format 2, for the work that has `id` and `seed`.
    fn bind(mut self, id: MessageId, seed: KeySeed) -> (Self, MessageId, KeySeed) {
        self.command = replace_placeholder(self.command);
        let seed = KeySeed::new(&(seed.hash, "outcome"), seed.earliest);
        (self, id, seed)
    }
}

/// Returns `command` with the new placeholder. That of a choreography has none.
///
/// The outcome is the first argument that is a placeholder, but an earlier one can contain one.
fn replace_placeholder(command: Bytes) -> Bytes {
    let replace_at = |start: usize| {
        let rest = command[start..].strip_prefix(OLD_PLACEHOLDER)?;
        Some([&command[..start], NEW_PLACEHOLDER, rest].concat())
    };

    let mut candidates = (0..command.len()).filter_map(replace_at);
    let Some(first) = candidates.next() else {
        return command;
    };

    if has_new_placeholder(&first) {
        return first.into();
    }
    let later = candidates.find(|candidate| has_new_placeholder(candidate));
    later.unwrap_or(first).into()
}

/// Returns whether a whole argument of `command` is the new placeholder.
fn has_new_placeholder(command: &[u8]) -> bool {
    type Command = BTreeMap<String, BTreeMap<String, RawValue>>;

    let is_placeholder = |argument: &RawValue| {
        let outcome = argument
            .as_stored(1)
            .decode::<BTreeMap<String, TaskError>>();
        outcome.is_ok_and(|outcome| outcome.contains_key("Unknown"))
    };

    let command = Stored::parse(command).and_then(Stored::decode::<Command>);
    command.is_ok_and(|command| {
        command
            .values()
            .flat_map(BTreeMap::values)
            .any(is_placeholder)
    })
}

impl TaskSummary {
    /// Returns the summary in format 2.
    fn with_seed(mut self, entity_type: &str) -> (Self, KeySeed) {
        // Format 1 did not record that an attempt had begun, so the stop may have interrupted one.
        // The next must know that it can be a repeat, and a cancellation that it may have run.
        if self.state == TaskState::Pending {
            self.attempts = self.attempts.max(1);
        }

        // Format 1 computed the idempotency key from exactly this.
        let identity = (entity_type, &self.entity, self.id, self.started_at);
        let seed = KeySeed::new(&identity, self.started_at);
        (self, seed)
    }
}

/// Adds that no deletion has ended the entity's pending work, which format 1 went on delivering.
#[allow(clippy::unnecessary_wraps, reason = "it has the type of a conversion")]
fn convert_marks(_: &str, _: &[u8], value: &[u8]) -> Result<Vec<u8>, CodecError> {
    Ok([value, &[ZERO]].concat())
}

fn convert_summary(entity_type: &str, _: &[u8], value: &[u8]) -> Result<Vec<u8>, CodecError> {
    let summary: TaskSummary = from_bytes(value)?;
    Ok(encode(&summary.with_seed(entity_type)))
}

fn convert_task(entity_type: &str, _: &[u8], value: &[u8]) -> Result<Vec<u8>, CodecError> {
    let task: StoredTask = from_bytes(value)?;
    let (summary, seed) = task.summary.with_seed(entity_type);
    let callback = task
        .callback
        .map(|callback| callback.bind(summary.id, seed));

    let refusals = 0_u32;
    let crashes = 0_u32;
    let task = (summary, seed, task.payload, callback, task.cause);
    Ok(encode(&(task, refusals, crashes)))
}

fn convert_queued(entity_type: &str, key: &[u8], value: &[u8]) -> Result<Vec<u8>, CodecError> {
    // The other variants are deletions, which have not changed.
    let [ZERO, fields @ ..] = value else {
        return Ok(value.to_vec());
    };
    let (mut message, callback, outcome): (Message, Option<Callback>, Option<StoredOutcome>) =
        from_bytes(fields)?;

    let id = queued_id(key).ok_or_else(|| CodecError::new("its key is too short"))?;
    let seed = KeySeed::new(&("id", entity_type, &message.sender, id), message.since);
    let callback = callback.map(|callback| callback.bind(id, seed));

    if outcome.is_some() {
        message.payload = replace_placeholder(message.payload);
    }

    let outcome = outcome.map(|outcome| {
        let source = match (outcome.task, entity_type.strip_prefix(SAGA_TYPE_PREFIX)) {
            (Some(task), _) => Source::Task {
                may_be_repeat: task.attempt > 1,
                task,
            },
            (None, Some(name)) => Source::Saga(name),
            (None, None) => Source::Message,
        };

        // The ID of the work is not stored. With the lowest, any later deletion drops its outcome.
        let work = MessageId::default();
        (outcome.result, outcome.is_flattened, work, source)
    });

    // Without a seed of its own, a message is identified by its ID.
    let own_seed = None::<KeySeed>;
    Ok(encode(&(ZERO, message, callback, outcome, own_seed)))
}

/// Returns the ID at the end of a key of the queue.
fn queued_id(key: &[u8]) -> Option<MessageId> {
    let (key, counter) = key.split_last_chunk()?;
    let generation = key.last_chunk()?;
    Some([*generation, *counter].map(u64::from_be_bytes))
}

fn convert_saga_start(entity_type: &str, key: &[u8], value: &[u8]) -> Result<Vec<u8>, CodecError> {
    type Prefix = (u64, Option<(Start, Option<Starter>)>);

    let ((time, start), rest) = take_from_bytes::<Prefix>(value)?;
    let Some((start, Some(starter))) = start else {
        return Ok(value.to_vec());
    };

    // The other half of the hash still tells the steps of two sagas apart on an entity. See
    // `KeySeed::cause`.
    let identity = (entity_type, key, &starter.entity, starter.message);
    let mut seed = KeySeed::new(&identity, time);
    seed.hash[0] = 0;

    let callback = starter.callback.bind(starter.message, seed);
    let starter = (starter.entity, starter.message, seed, Some(callback));
    let prefix = encode(&(time, Some((start, Some(starter)))));
    Ok([&prefix, rest].concat())
}

#[cfg(test)]
mod tests {
    use greenroom::codec;

    use super::*;

    #[derive(Serialize)]
    enum Command<T> {
        Charged {
            earlier: Vec<Result<(), TaskError>>,
            outcome: T,
        },
    }

    #[derive(Serialize)]
    enum Outcome {
        Err(TaskError),
        Unknown(TaskError),
    }

    #[test]
    fn only_the_outcome_gets_the_new_placeholder() {
        let error = || TaskError::Cancelled { may_have_run: true };
        for count in 0..3 {
            let encode = |outcome| {
                let earlier = (0..count).map(|_| Err(error())).collect();
                codec::encode_unverified(1, &Command::Charged { earlier, outcome }).unwrap()
            };

            let replaced = replace_placeholder(encode(Outcome::Err(error())).into());
            assert_eq!(replaced, encode(Outcome::Unknown(error())));
        }
    }
}
