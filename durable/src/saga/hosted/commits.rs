//! How a [`SagaBucket`] builds the commits of a saga: its log, its indexes and its outcome.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::active::{Active, Records};
use super::bucket::SagaBucket;
use super::stored::{Entry, Place, RUNNING, WAITING};
use super::wire::Starter;
use crate::attempt::TaskError;
use crate::engine::BacklogLimit;
use crate::losses::Losses;
use crate::saga::Aborted;
use crate::sagas::key_of;
use crate::shard::commit::Commit;
use crate::store::records::{Address, Destination, EntityKeys, Position, Queued, ShardKey, encode};
use crate::store::task_records::Source;
use crate::wall_time::WallTime;
use crate::wire::Refusal;

/// The numbers of runs that one write of the head reserves.
pub(super) const RESERVED_RUNS: u64 = 1 << 10;

/// A commit of a saga that is not durable yet.
pub(super) struct Unwritten {
    pub(super) sequence: u64,
    pub(super) id: Arc<str>,
    /// The number by which the machine knows the write.
    pub(super) write: Option<u64>,
    /// The run that receivers may forget once the commit is durable.
    pub(super) ended_run: Option<u64>,
}

impl SagaBucket {
    /// Returns the place of `saga` in its current run, or in a new one.
    pub(super) fn running_place(&self, place: Place) -> Place {
        match place {
            Place::Running(_) => place,
            _ => Place::Running(self.executor.start_run()),
        }
    }

    /// Adds `records` to the log, in as few commits as their size allows.
    pub(super) fn persist(
        &mut self,
        saga: &mut Active,
        write: Option<u64>,
        records: Records,
    ) -> Result<(), Refusal> {
        let mut commit = Commit::default();
        let mut part = Vec::new();
        let mut size = saga.start.as_ref().map_or(0, |start| start.input.len());

        for record in records {
            let (writes, record_size) = saga.take_writes(&record);

            // Only the first record that an input causes has a size, so the log is valid up to it.
            if size + record_size > self.max_value_size() && size > 0 {
                let place = self.running_place(saga.place);
                self.commit(saga, take(&mut commit), take(&mut part), place, None)?;
                size = 0;
            }

            for (keyspace, index, value) in writes {
                commit.put(self.keys.record(keyspace, index), value);
            }
            size += record_size;
            part.push(record);
        }

        let place = match (saga.machine.outcome(), due_time(saga), saga.place) {
            (Some(_), ..) => Place::Finished,
            (None, Some(due), Place::Waiting(timer)) if timer.due() == due => saga.place,
            (None, Some(due), _) => Place::Waiting(self.position(due)),
            (None, None, place) => self.running_place(place),
        };
        self.commit(saga, commit, part, place, write)
    }

    /// Returns a new position in the queue of the shard, for a timer at the wall time `due`.
    pub(super) fn position(&self, due: WallTime) -> Position {
        let id = self.shard.next_id();
        Position::due_at(due, id)
    }

    /// Adds an entry with `records` to `commit`, moves `saga` to `place`, and submits the commit.
    /// `write` is the number by which the machine knows it.
    pub(super) fn commit(
        &mut self,
        saga: &mut Active,
        mut commit: Commit,
        records: Records,
        place: Place,
        write: Option<u64>,
    ) -> Result<(), Refusal> {
        let previous = saga.place;
        let is_new = saga.log_len == 0;

        let entry = Entry {
            time: saga.started_at + saga.now,
            start: saga.start.take(),
            cause: saga.cause.take(),
            error: saga.abort_error(&records),
            records,
            place,
        };
        commit.put(self.keys.entry(&saga.id, saga.log_len), encode(&entry));
        saga.append(&entry);

        if is_new || place != previous {
            let from = (!is_new).then_some(previous);
            self.relocate(&mut commit, &saga.id, from, place);
        }

        let mark = || EntityKeys(key_of(self.keys.bucket)).unfinished_saga(saga.number);
        if place == Place::Finished {
            commit.delete(mark());
        } else if is_new {
            commit.put(mark(), Vec::new());
        }

        if let Some(expiry) = saga.obsolete_expiry.take() {
            commit.delete(ShardKey::Queue(expiry).encode());
        }

        match place {
            Place::Waiting(_) => {
                let steps = encode(&saga.waiting_steps());
                commit.put(self.keys.listing(WAITING, &saga.id), steps);
            }
            Place::Finished => {
                self.retain(&mut commit, saga);
                self.answer_starter(&mut commit, saga);
            }
            Place::Running(_) => {}
        }

        // A saga that begins with a wait takes its number without being listed as running.
        self.reserve(&mut commit, saga.number);
        let committed = self.shard.commit(commit, BacklogLimit::Normal)?;

        let ended_run = match previous {
            Place::Running(run) if place != previous => Some(run),
            _ => None,
        };
        saga.unwritten += 1;
        self.unwritten.push_back(Unwritten {
            sequence: committed.sequence,
            id: Arc::clone(&saga.id),
            write,
            ended_run,
        });

        // The later ones are awaited in turn, as each write becomes durable.
        if self.unwritten.len() == 1 {
            self.await_first_write();
        }
        Ok(())
    }

    /// Keeps the next owner from using the number `run` again.
    fn reserve(&mut self, commit: &mut Commit, run: u64) {
        if run >= self.head.reserved {
            self.head.reserved = run + RESERVED_RUNS;
            commit.put(self.keys.head(), encode(&self.head));
        }
    }

    /// Changes the indexes and the timer of the saga `id`.
    fn relocate(&mut self, commit: &mut Commit, id: &Arc<str>, from: Option<Place>, to: Place) {
        let keys = self.keys;
        let waiting_before = self.head.waiting;
        let sender = || Arc::from(key_of(keys.bucket));
        let name = Arc::clone(&self.sagas.name);
        let address = Address {
            destination: Destination::Sagas(name),
            key: Arc::clone(id),
        };

        match from {
            Some(Place::Running(_)) => {
                commit.delete(keys.listing(RUNNING, id));
                self.running -= 1;
            }
            Some(Place::Waiting(timer)) => {
                commit.delete(keys.listing(WAITING, id));
                commit.delete(ShardKey::Queue(timer).encode());
                commit.remove_timer(self.shard.number(), sender(), address.clone(), timer);
                self.head.waiting = waiting_before.saturating_sub(1);
            }
            Some(Place::Finished) | None => {}
        }

        match to {
            Place::Running(run) => {
                commit.put(keys.listing(RUNNING, id), encode(&run));
                self.running += 1;
                self.reserve(commit, run);
            }
            Place::Waiting(timer) => {
                let entry = Queued::Message {
                    sender: sender(),
                    to: address,
                    since: timer.due(),
                    body: Arc::default(),
                };
                commit.enqueue(timer, encode(&entry));
                self.head.waiting += 1;
            }
            Place::Finished => {}
        }

        if self.head.waiting != waiting_before {
            commit.put(keys.head(), encode(&self.head));
        }
        self.update_gauges();
    }

    /// Stores the outcome of `saga`, and schedules the deletion of its records.
    fn retain(&self, commit: &mut Commit, saga: &Active) {
        let context = self.shard.context();
        let config = &self.sagas.definitions[0].config;
        let key = self.keys.outcome(&saga.id);
        let log = Bytes::from(self.keys.log(&saga.id));

        let after = |retention| context.now + retention;
        let until = after(config.retention);
        let history_until = after(config.history_retention).min(until);

        let entries = 0..saga.log_len;
        let (requests, history) = entries.partition(|entry| saga.request_entries.contains(entry));
        // The log goes first, so that it never belongs to an earlier saga than the outcome.
        for (at, expiry) in [
            (history_until, Queued::ListExpiry(log.clone(), history)),
            (until, Queued::ListExpiry(log, requests)),
            (until, Queued::Expiry(vec![key.clone().into()])),
        ] {
            commit.enqueue(context.expiry_position(at), encode(&expiry));
        }

        self.leave_trace(commit, saga, until);
        commit.put(key, encode(&saga.outcome(history_until)));
        if saga.has_stored_errors {
            commit.delete(self.keys.failures(&saga.id));
        }
    }

    /// Sends the outcome of `saga` to the entity that has started it, if that waits for it.
    fn answer_starter(&self, commit: &mut Commit, saga: &Active) {
        let Some(Starter {
            message,
            callback: Some(callback),
        }) = saga.starter.as_deref()
        else {
            return;
        };

        // The commit has two other copies of the result.
        let limit = self.max_value_size() / 2;
        let sharding = &self.sagas.engine.node.sharding;
        let result = match saga.result() {
            Ok(_) if saga.lacks_result() => Err(TaskError::ResultLost(
                "an operator has finished the saga without its last step".to_owned(),
            )),
            Ok(result) if (1..=limit).contains(&result.len()) => Ok(result),
            Ok(_) => Err(TaskError::ResultLost(format!(
                "it cannot be encoded, or exceeds {limit} bytes"
            ))),
            Err(aborted @ Aborted::Refused { .. }) => Err(TaskError::Refused(aborted.to_string())),
            Err(aborted) if Losses::of(sharding).may_include(saga.earliest_start()) => {
                Err(TaskError::Exhausted(format!(
                    "{aborted}, but later steps may have run before a restore"
                )))
            }
            Err(aborted) => Err(TaskError::Refused(aborted.to_string())),
        };

        let source = Source::Saga(Arc::clone(&self.sagas.name));
        let mut body = callback.body(result, source, saga.started_by);
        if let Some(seed) = &mut body.seed {
            seed.earliest = saga.earliest_time();
        }

        let sender = key_of(self.keys.bucket).into();
        let to = message.sender.clone();
        self.shard
            .context()
            .enqueue_message(commit, sender, to, body);

        // A saga must be able to finish, so new ones are refused instead.
        commit.exceeds_backlog = true;
    }
}

/// Returns whether the place of `saga` no longer matches what its machine waits for.
pub(super) fn is_misplaced(saga: &Active) -> bool {
    match saga.place {
        Place::Running(_) => due_time(saga).is_some(),
        Place::Waiting(timer) => due_time(saga) != Some(timer.due()),
        Place::Finished => false,
    }
}

/// Returns the wall time at which the timer of `saga` must be due, if it only waits.
fn due_time(saga: &Active) -> Option<WallTime> {
    let until = saga.machine.waits_until()?;

    // Rounded up, so that the timer is not due before the wait has ended.
    let until = until.saturating_add(Duration::from_nanos(999_999));
    Some((saga.started_at + until).min(WallTime::LATEST))
}
