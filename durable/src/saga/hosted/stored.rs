//! The stored format of a bucket. Each key starts with [`SAGAS`] and the bucket's number.
//!
//! | Rest of the key | Value |
//! | --- | --- |
//! | `HEAD` | [`Head`] |
//! | `RUNNING`, ID | the number of the saga's run |
//! | `WAITING`, ID | its [`WaitingStep`](crate::saga::WaitingStep)s |
//! | `SAGA`, ID, `OUTCOME` | [`Outcome`] |
//! | `SAGA`, ID, `LOG`, number from 0 | [`Entry`] |
//! | `SAGA`, ID, `FAILURES` | the [`Failures`] by step |
//! | `SAGA`, ID, `MARK` | the steps whose attempts were held back before a move |
//! | `RECORDS`, keyspace, index | the record of a step |
//! | `STEPS`, fingerprint | the [`StoredSteps`](crate::saga::stand_in::StoredSteps) |
//! | `TRACES`, half of a start hash | the [trace](super::traces) of an ID and an input |
//!
//! A takeover reads only the sagas in `RUNNING`, and one scan loads a saga. An unfinished saga also
//! has a record under its number, for which entities keep the outcomes of its steps.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use greenroom::trace::TraceParent;
use greenroom_protocols_core::saga::{AbortCause, SagaLogRecord, StepGraph, StepRetry};
use serde::{Deserialize, Serialize};

use super::wire::{SagaResult, Starter};
use crate::handle::OwnedShard;
use crate::saga::{Aborted, HistoryEvent, HistoryEventKind, WaitingStep};
use crate::store::records::{END, Position, SAGAS, decode, successor};
use crate::wall_time::WallTime;
use crate::wire::Refusal;

const HEAD: u8 = 0;
pub(super) const RUNNING: u8 = 1;
pub(super) const WAITING: u8 = 2;
const SAGA: u8 = 3;
const RECORDS: u8 = 4;
const STEPS: u8 = 5;
const TRACES: u8 = 6;

const OUTCOME: u8 = 0;
const LOG: u8 = 1;
const FAILURES: u8 = 2;
const MARK: u8 = 3;

/// The most records in one read.
pub(super) const PAGE_LEN: usize = 256;

/// The numbers of runs that one write of the head reserves.
const RESERVED_RUNS: u64 = 1 << 10;

/// A bucket that was restored from a backup, or has lost writes, must not repeat an epoch or the
/// number of a run. So both are at least the cluster's ID, followed by the wall clock in this many
/// bits. Numbers then have room for 1,024 runs per millisecond.
const CLOCK_BITS: u32 = 45;
const RUN_BITS: u32 = 10;

#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    /// The name in the idempotency keys.
    pub(super) executor: String,
    pub(super) epoch: u64,
    /// A number above those of all runs so far.
    pub(super) reserved: u64,
    /// The number of sagas in `WAITING`.
    pub(super) waiting: u64,
}

impl Head {
    pub(super) const fn new(executor: String) -> Self {
        Self {
            executor,
            epoch: 0,
            reserved: 0,
            waiting: 0,
        }
    }

    /// Changes the head for a new owner, and returns the number of its first run.
    pub(super) fn begin_epoch(&mut self, cluster_id: u8, now: WallTime) -> u64 {
        let clock = now.as_millis().min((1 << CLOCK_BITS) - 1);
        let floor = u64::from(cluster_id) << CLOCK_BITS | clock;
        let next_run = self.reserved.max(floor << RUN_BITS);

        self.epoch = floor.max(self.epoch + 1);
        self.reserved = next_run + RESERVED_RUNS;
        next_run
    }

    /// Reserves the number `run`, and returns whether that has changed the head.
    pub(super) const fn reserve(&mut self, run: u64) -> bool {
        let is_new = run >= self.reserved;
        if is_new {
            self.reserved = run + RESERVED_RUNS;
        }
        is_new
    }
}

/// One write of a saga.
#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) time: WallTime,
    /// Only the first entry has this.
    pub(super) start: Option<Start>,
    pub(super) records: Vec<SagaLogRecord<Bytes>>,
    /// The error of the step that has caused an abort in `records`.
    pub(super) error: Option<String>,
    pub(super) place: Place,
    /// The span that has started, signaled or controlled the saga with this write.
    pub(super) cause: Option<TraceParent>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    /// That of the step graph.
    pub(super) fingerprint: u32,
    /// Empty once the saga is erased, which no encoded value is.
    pub(super) input: Bytes,
    /// The number of the saga in its idempotency keys.
    pub(super) number: u64,
    /// A waiting saga could not notice a change of the deadline, so each saga keeps its own.
    pub(super) deadline: Option<Duration>,
    pub(super) starter: Option<Box<Starter>>,
}

/// The failed attempts of a step.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Failures {
    pub(super) attempts: u32,
    pub(super) last_error: String,
    pub(super) retry: Option<StepRetry>,
}

/// Where a saga is listed after a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Place {
    /// In `RUNNING`, with the number of its run.
    Running(u64),
    /// In `WAITING`, and with a timer in the queue of the shard.
    Waiting(Position),
    Finished,
}

/// The result of a finished saga.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) result: SagaResult,
    /// The name of each step that has ended with a signal or its timeout, and its index if it was
    /// the signal.
    pub(super) signals: Vec<(String, Option<usize>)>,
    /// When the entries expire that [`Entry::has_request`] does not select.
    pub(super) history_until: WallTime,
}

impl Entry {
    /// Returns whether the entry has the input or a signal. It is then kept as long as the outcome,
    /// to compare a repeat with. A hash would change when the next release changes the type.
    pub(super) fn has_request(&self) -> bool {
        let is_signal = |record| matches!(record, &SagaLogRecord::Signaled(..));
        self.start.is_some() || self.records.iter().any(is_signal)
    }

    pub(super) fn is_erased(&self) -> bool {
        let start = self.start.as_ref();
        start.is_some_and(|start| start.input.is_empty())
    }

    /// Returns the value of the signal of `step`, if it has arrived with this entry.
    pub(super) fn signal(&self, step: usize) -> Option<&Bytes> {
        self.records.iter().find_map(|record| match record {
            SagaLogRecord::Signaled(other, value) if *other == step => Some(value),
            _ => None,
        })
    }
}

/// The records of one saga. If there are none, it does not exist.
#[derive(Default)]
pub(super) struct StoredSaga {
    pub(super) outcome: Option<Outcome>,
    pub(super) log: Vec<Entry>,
    pub(super) failures: BTreeMap<usize, Failures>,
    pub(super) mark: BTreeSet<usize>,
}

/// Builds the keys of one bucket.
#[derive(Clone, Copy)]
pub(super) struct Keys {
    pub(super) bucket: u8,
}

impl Keys {
    pub(super) fn head(self) -> Vec<u8> {
        vec![SAGAS, self.bucket, HEAD]
    }

    pub(super) fn steps(self, fingerprint: u32) -> Vec<u8> {
        [&[SAGAS, self.bucket, STEPS][..], &fingerprint.to_be_bytes()].concat()
    }

    /// Returns the key of the trace for a start hash, or for any cause that follows from it.
    pub(super) fn trace(self, [high, _]: [u64; 2]) -> Vec<u8> {
        [&[SAGAS, self.bucket, TRACES][..], &high.to_be_bytes()].concat()
    }

    /// Returns the key of the saga `id` in the index `RUNNING` or `WAITING`.
    pub(super) fn listing(self, index: u8, id: &str) -> Vec<u8> {
        [&[SAGAS, self.bucket, index], id.as_bytes()].concat()
    }

    pub(super) fn listed_after(self, index: u8, id: &str) -> Range<Vec<u8>> {
        successor(&self.listing(index, id))..self.listing(index + 1, "")
    }

    /// Returns the ID in a key of an index.
    pub(super) fn listed(key: &[u8]) -> String {
        String::from_utf8_lossy(key.get(3..).unwrap_or_default()).into_owned()
    }

    /// Returns the ID in the key of a saga's record.
    pub(super) fn saga_of(key: &[u8]) -> String {
        let rest = key.get(3..).unwrap_or_default();
        let id = rest.split(|byte| *byte == END).next().unwrap_or_default();
        String::from_utf8_lossy(id).into_owned()
    }

    fn saga(self, id: &str, suffix: &[u8]) -> Vec<u8> {
        [&[SAGAS, self.bucket, SAGA], id.as_bytes(), &[END], suffix].concat()
    }

    pub(super) fn outcome(self, id: &str) -> Vec<u8> {
        self.saga(id, &[OUTCOME])
    }

    pub(super) fn failures(self, id: &str) -> Vec<u8> {
        self.saga(id, &[FAILURES])
    }

    pub(super) fn mark(self, id: &str) -> Vec<u8> {
        self.saga(id, &[MARK])
    }

    /// Returns the start of the keys of a log, to which the number of an entry is appended.
    pub(super) fn log(self, id: &str) -> Vec<u8> {
        self.saga(id, &[LOG])
    }

    pub(super) fn entry(self, id: &str, number: u32) -> Vec<u8> {
        let [a, b, c, d] = number.to_be_bytes();
        self.saga(id, &[LOG, a, b, c, d])
    }

    pub(super) fn record(self, keyspace: u8, index: u64) -> Vec<u8> {
        [
            &[SAGAS, self.bucket, RECORDS, keyspace][..],
            &index.to_be_bytes(),
        ]
        .concat()
    }

    pub(super) fn records_from(self, keyspace: u8, index: u64) -> Range<Vec<u8>> {
        self.record(keyspace, index)..successor(&self.record(keyspace, u64::MAX))
    }

    /// Returns whether the saga `id` is stored. Unlike a scan, this needs only the filters of an
    /// LSM tree if it is not.
    pub(super) async fn exists(self, shard: &OwnedShard, id: &str) -> Result<bool, Refusal> {
        let outcome = shard.get(self.outcome(id));
        let start = shard.get(self.entry(id, 0));

        Ok(outcome.await?.is_some() || start.await?.is_some())
    }

    /// Reads the saga `id`, without the writes that are not acknowledged yet.
    pub(super) async fn load(self, shard: &OwnedShard, id: &str) -> Result<StoredSaga, Refusal> {
        self.decode_saga(id, scan_all(shard, self.of_saga(id)).await?)
    }

    /// Returns the keys of all records of the saga `id`.
    pub(super) fn of_saga(self, id: &str) -> Range<Vec<u8>> {
        self.outcome(id)..successor(&self.mark(id))
    }

    pub(super) fn decode_saga(
        self,
        id: &str,
        records: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> Result<StoredSaga, Refusal> {
        let mut saga = StoredSaga::default();
        let outcome = self.outcome(id);
        let failures = self.failures(id);
        let mark = self.mark(id);

        for (key, value) in records {
            if key == outcome {
                saga.outcome = Some(decode(&value)?);
            } else if key == failures {
                saga.failures = decode(&value)?;
            } else if key == mark {
                saga.mark = decode(&value)?;
            } else {
                saga.log.push(decode(&value)?);
            }
        }

        // An erasure at the moment of the expiry can store the start again, without the outcome.
        if saga.outcome.is_none() && saga.log.first().is_some_and(Entry::is_erased) {
            saga.log.clear();
        }
        Ok(saga)
    }
}

pub(super) async fn scan_all(
    shard: &OwnedShard,
    mut keys: Range<Vec<u8>>,
) -> Result<Vec<(Vec<u8>, Vec<u8>)>, Refusal> {
    let mut records = Vec::new();
    loop {
        let page = shard.scan(keys.clone(), PAGE_LEN).await?;
        records.extend(page.records);

        match records.last() {
            Some((last, _)) if page.has_more => keys.start = successor(last),
            _ => return Ok(records),
        }
    }
}

/// Returns the reason for an abort. `error` is the last one of its step.
pub(super) fn aborted(graph: &StepGraph, cause: AbortCause, error: Option<&String>) -> Aborted {
    let name = |step| graph.name_of(step).to_owned();
    let error = error.cloned();

    match (cause, error.unwrap_or_default()) {
        (AbortCause::Refused(step), reason) => Aborted::Refused {
            step: name(step),
            reason,
        },
        (AbortCause::Exhausted(step), error) => Aborted::Exhausted {
            step: name(step),
            error,
        },
        (AbortCause::TimedOut(step), _) => Aborted::TimedOut(name(step)),
        (AbortCause::Deadline, _) => Aborted::Deadline,
        (AbortCause::Cancelled, _) => Aborted::Cancelled,
    }
}

/// Describes a `step` that waits `until` some time after its saga has started.
pub(super) fn waiting_step(step: &str, started_at: WallTime, until: Duration) -> WaitingStep {
    WaitingStep {
        step: step.to_owned(),
        until: (started_at + until).into(),
    }
}

pub(super) fn history(graph: &StepGraph, log: &[Entry]) -> Vec<HistoryEvent> {
    use HistoryEventKind as Kind;

    let name = |step| graph.name_of(step).to_owned();
    let mut events = Vec::new();
    for entry in log {
        events.extend(entry.records.iter().map(|record| HistoryEvent {
            timestamp: entry.time.into(),
            kind: match *record {
                SagaLogRecord::StepStarted(step) => Kind::StepStarted(name(step)),
                SagaLogRecord::StepCompleted(step, _) => Kind::StepCompleted(name(step)),
                SagaLogRecord::StepCompensated(step) => Kind::StepCompensated(name(step)),
                SagaLogRecord::WaitStarted(step, until) => {
                    Kind::WaitStarted(waiting_step(graph.name_of(step), log[0].time, until))
                }
                SagaLogRecord::Signaled(step, _) => Kind::Signaled(name(step)),
                SagaLogRecord::WaitElapsed(step) => Kind::WaitElapsed(name(step)),
                SagaLogRecord::AbortRequested(cause) => {
                    Kind::AbortRequested(aborted(graph, cause, entry.error.as_ref()))
                }
                SagaLogRecord::CompensationStarted => Kind::CompensationStarted,
                SagaLogRecord::Finished(outcome) => Kind::Finished(outcome),
                SagaLogRecord::DoubtCleared(_) => Kind::DoubtCleared,
            },
        }));
    }
    events
}
