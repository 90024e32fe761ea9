//! How a [`SagaBucket`] builds the commits of a saga: its log, its indexes and its outcome.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::SagaBucket;
use crate::attempt::TaskError;
use crate::saga::Aborted;
use crate::saga::hosted::active::{Active, Records};
use crate::saga::hosted::events::Effect;
use crate::saga::hosted::stored::{Entry, Place, RUNNING, WAITING};
use crate::saga::hosted::traces::leave_trace;
use crate::saga::hosted::wire::Starter;
use crate::sagas::key_of;
use crate::shard::commit::Commit;
use crate::store::records::{Address, Destination, EntityKeys, Queued, ShardKey, encode};
use crate::store::task_records::Source;
use crate::wall_time::WallTime;

/// A commit of a saga that is not durable yet.
pub(super) struct Unwritten {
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
    pub(super) fn persist(&mut self, saga: &mut Active, write: Option<u64>, records: Records) {
        let mut commit = Commit::default();
        let mut part = Vec::new();
        let mut size = saga.log.start.as_ref().map_or(0, |start| start.input.len());

        for record in records {
            let (writes, record_size) = saga.attempts.take_writes(&record);

            // Only the first record that an input causes has a size, so the log is valid up to it.
            if size + record_size > self.max_value_size() && size > 0 {
                let place = self.running_place(saga.log.place);
                self.commit(saga, take(&mut commit), take(&mut part), place, None);
                size = 0;
            }

            for (keyspace, index, value) in writes {
                commit.put(self.home.keys.record(keyspace, index), value);
            }
            size += record_size;
            part.push(record);
        }

        let place = match (saga.machine.outcome(), due_time(saga), saga.log.place) {
            (Some(_), ..) => Place::Finished,
            (None, Some(due), Place::Waiting(timer)) if timer.due() == due => saga.log.place,
            (None, Some(due), _) => Place::Waiting(self.context().position(due)),
            (None, None, place) => self.running_place(place),
        };
        self.commit(saga, commit, part, place, write);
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
    ) {
        let previous = saga.log.place;
        let is_new = saga.log.len == 0;

        let entry = Entry {
            time: saga.started_at + saga.age,
            start: saga.log.start.take(),
            cause: saga.log.cause.take(),
            error: saga.attempts.abort_error(&records),
            records,
            place,
        };
        commit.put(self.home.keys.entry(&saga.id, saga.log.len), encode(&entry));
        saga.append(&entry);

        if is_new || place != previous {
            let from = (!is_new).then_some(previous);
            self.relocate(&mut commit, &saga.id, from, place);
        }

        let unfinished = || EntityKeys(key_of(self.home.keys.bucket)).unfinished_saga(saga.number);
        if place == Place::Finished {
            commit.delete(unfinished());
        } else if is_new {
            commit.put(unfinished(), Vec::new());
        }

        if let Some(expiry) = saga.log.obsolete_expiry.take() {
            commit.delete(ShardKey::Queue(expiry).encode());
        }

        match place {
            Place::Waiting(_) => {
                let steps = encode(&saga.waiting_steps());
                commit.put(self.home.keys.listing(WAITING, &saga.id), steps);
            }
            Place::Finished => {
                self.retain(&mut commit, saga);
                self.answer_starter(&mut commit, saga);
            }
            Place::Running(_) => {}
        }

        // A saga that begins with a wait takes its number without being listed as running.
        self.reserve(&mut commit, saga.number);
        let ended_run = match previous {
            Place::Running(run) if place != previous => Some(run),
            _ => None,
        };
        self.submit(saga, commit, write, ended_run);
    }

    /// Has `commit` written, and keeps `saga` in memory until then.
    pub(super) fn submit(
        &mut self,
        saga: &mut Active,
        commit: Commit,
        write: Option<u64>,
        ended_run: Option<u64>,
    ) {
        self.effects.push(Effect::Commit(commit));
        saga.log.unwritten += 1;
        self.unwritten.push_back(Unwritten {
            id: Arc::clone(&saga.id),
            write,
            ended_run,
        });
    }

    /// Keeps the next owner from using the number `run` again.
    fn reserve(&mut self, commit: &mut Commit, run: u64) {
        if self.head.reserve(run) {
            commit.put(self.home.keys.head(), encode(&self.head));
        }
    }

    /// Changes the indexes and the timer of the saga `id`.
    fn relocate(&mut self, commit: &mut Commit, id: &Arc<str>, from: Option<Place>, to: Place) {
        let keys = self.home.keys;
        let waiting_before = self.head.waiting;
        let sender = || Arc::from(key_of(keys.bucket));
        let name = Arc::clone(&self.catalog.name);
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
                commit.remove_timer(self.home.ownership.shard, sender(), address.clone(), timer);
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
    }

    /// Stores the outcome of `saga`, and schedules the deletion of its records.
    fn retain(&self, commit: &mut Commit, saga: &Active) {
        let context = self.context();
        let config = &self.catalog.current().config;
        let key = self.home.keys.outcome(&saga.id);
        let log = Bytes::from(self.home.keys.log(&saga.id));

        let after = |retention| context.now + retention;
        let until = after(config.retention);
        let history_until = after(config.history_retention).min(until);

        let entries = 0..saga.log.len;
        let (requests, history) =
            entries.partition(|entry| saga.log.request_entries.contains(entry));
        // The log goes first, so that it never belongs to an earlier saga than the outcome.
        for (at, expiry) in [
            (history_until, Queued::ListExpiry(log.clone(), history)),
            (until, Queued::ListExpiry(log, requests)),
            (until, Queued::Expiry(vec![key.clone().into()])),
        ] {
            commit.enqueue(context.expiry_position(at), encode(&expiry));
        }

        leave_trace(
            commit,
            context,
            self.home.keys,
            saga.starter.as_deref(),
            saga.number,
            until,
        );
        commit.put(key, encode(&saga.outcome(history_until)));
        if saga.attempts.has_stored_failures() {
            commit.delete(self.home.keys.failures(&saga.id));
        }
        if !saga.attempts.mark.is_empty() {
            commit.delete(self.home.keys.mark(&saga.id));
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
        let result = match saga.result() {
            Ok(_) if saga.lacks_result() => Err(TaskError::ResultLost(
                "an operator has finished the saga without its last step".to_owned(),
            )),
            Ok(result) if (1..=limit).contains(&result.len()) => Ok(result),
            Ok(_) => Err(TaskError::ResultLost(format!(
                "it cannot be encoded, or exceeds {limit} bytes"
            ))),
            Err(aborted @ Aborted::Refused { .. }) => Err(TaskError::Refused(aborted.to_string())),
            Err(aborted) if self.moment.losses.may_include(saga.earliest_start()) => {
                Err(TaskError::Exhausted(format!(
                    "{aborted}, but later steps may have run before a restore"
                )))
            }
            Err(aborted) => Err(TaskError::Refused(aborted.to_string())),
        };

        let source = Source::Saga(Arc::clone(&self.catalog.name));
        let mut body = callback.body(result, source, saga.log.started_by);
        if let Some(seed) = &mut body.seed {
            seed.earliest = saga.earliest_time();
        }

        let sender = key_of(self.home.keys.bucket).into();
        let to = message.sender.clone();
        self.context().enqueue_message(commit, sender, to, body);

        // A saga must be able to finish, so new ones are refused instead.
        commit.exceeds_backlog = true;
    }
}

/// Returns whether the place of `saga` no longer matches what its machine waits for.
pub(super) fn is_misplaced(saga: &Active) -> bool {
    match saga.log.place {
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
