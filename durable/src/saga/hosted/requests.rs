//! How a [`SagaBucket`] loads sagas and answers requests.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{OptionFuture, try_join};
use greenroom::codec::CodecError;
use greenroom_protocols::host::Retry;
use greenroom_protocols_core::saga::{Input, Saga, SagaOutcome, SignalState};
use tokio::time::Instant;

use super::active::Active;
use super::bucket::{Event, Loaded, MAX_SLEEP, PendingLoad, SagaBucket, Slot};
use super::doubt::set_doubt;
use super::stored::{Entry, Outcome, PAGE_LEN, Place, Start, StoredSaga};
use super::traces::{TracedStart, is_traced};
use super::wire::{Action, Answer, Caller, Denial, SagaRequest, Starter};
use crate::saga::{ActiveSaga, AnyDefinition, SagaInput, SagaState};
use crate::sagas::{BUCKETS, key_of};
use crate::wire::{Refusal, Response};
use crate::workers::waiting::RETRY_DELAYS;

/// The least time between two searches for callers that have given up.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A limit of the sagas in memory, relative to `max_running`.
#[derive(Clone, Copy)]
pub(super) enum Limit {
    /// The limit up to which new sagas are started.
    New,
    /// Twice that, for sagas that exist already.
    Existing,
}

impl SagaBucket {
    pub(super) fn on_request(
        &mut self,
        request: SagaRequest,
        reply: Response<Answer>,
    ) -> Result<(), Refusal> {
        let SagaRequest {
            id,
            action,
            timeout,
            cause,
        } = request;

        let deadline = Instant::now() + timeout.min(MAX_SLEEP);
        let (action, starter) = match action {
            Action::StartFor(input, starter) => (Action::Start(input), Some(starter)),
            action => (action, None),
        };
        let reply = Caller {
            reply,
            deadline,
            cause,
            starter,
        };
        self.sweep_at = Some(self.sweep_at.map_or(deadline, |at| at.min(deadline)));

        match action {
            Action::InFlight => reply.send(Ok(self.list_running(&id))),
            Action::History | Action::Waiting(_) | Action::Records(..) => {
                self.query(id, action, reply);
            }
            action => self.dispatch(id, action, reply)?,
        }
        Ok(())
    }

    /// Passes a request to the saga `id`, which is first loaded if it is not in memory.
    fn dispatch(&mut self, id: String, action: Action, reply: Caller) -> Result<(), Refusal> {
        if let Some(mut saga) = self.take_active(&id) {
            self.serve(&mut saga, action, reply)?;
            return self.drive(saga);
        }

        let has_room = self.has_room(Limit::Existing);
        match self.slots.get_mut(&*id) {
            Some(Slot::Loading(pending)) => pending.waiting.push((action, reply)),
            Some(Slot::Suspended(reason)) => reply.send(Ok(deny_suspended(&id, reason, &action))),
            // A timer is retried until there is room, so refusing it must not read the store.
            _ if matches!(action, Action::Wake(_)) && !has_room => {
                reply.send(Ok(self.overloaded()));
            }
            _ => self.load(id.into(), PendingLoad::for_request(action, reply)),
        }
        Ok(())
    }

    /// Starts to load the saga `id`. No request would repeat that for one that is running.
    pub(super) fn load(&mut self, id: Arc<str>, pending: PendingLoad) {
        let is_running = pending.is_running;
        let is_likely_new = matches!(
            pending.waiting[..],
            [(Action::Start(_) | Action::Run(_), _)]
        );
        let first = pending.waiting.first();
        let start = first.and_then(|(action, caller)| self.hash_start(&id, action, caller));
        self.slots.insert(Arc::clone(&id), Slot::Loading(pending));

        let shard = self.shard.clone();
        let keys = self.keys;
        self.events.push(Box::pin(async move {
            let is_transient =
                |refusal: &Refusal| is_running && matches!(refusal, Refusal::Unavailable(_));
            let load = || async {
                let stored = async {
                    if is_likely_new && !keys.exists(&shard, &id).await? {
                        Ok(StoredSaga::default())
                    } else {
                        keys.load(&shard, &id).await
                    }
                };
                let traced = start.as_ref().map(|start| start.read_trace(keys, &shard));
                let traced = OptionFuture::from(traced).map(Option::transpose);

                // Together, so that the reads share one round trip.
                let (stored, traced) = try_join(stored, traced).await?;
                Ok(Loaded { stored, traced })
            };

            let retry = Retry::new(RETRY_DELAYS, &shard.engine.node.system);
            let loaded = retry.run(load, is_transient).await;
            Event::Loaded(id, loaded)
        }));
    }

    pub(super) fn on_loaded(
        &mut self,
        id: Arc<str>,
        loaded: Result<Loaded, Refusal>,
    ) -> Result<(), Refusal> {
        let Some(Slot::Loading(pending)) = self.slots.remove(&id) else {
            return Ok(());
        };
        let is_running = pending.is_running;

        let Loaded { stored, traced } = match loaded {
            Ok(loaded) => loaded,
            Err(Refusal::Failed(reason)) => {
                self.on_unusable(id, reason, pending);
                return Ok(());
            }
            Err(refusal) => {
                for (_, reply) in pending.waiting {
                    reply.send(Err(refusal.clone()));
                }
                return Ok(());
            }
        };

        if let Some(outcome) = &stored.outcome {
            for (action, reply) in pending.waiting {
                let answer = self.serve_finished(outcome, &stored.log, action, &reply);
                reply.send(Ok(answer));
            }
            return Ok(());
        }
        if stored.log.is_empty() && !is_running {
            return self.start(&id, pending.waiting, traced.as_ref());
        }

        let restored = Active::restore(&self.sagas, &self.shard, &self.stand_ins, &id, stored);
        let mut saga = match restored {
            Ok(saga) => saga,
            Err(reason) => {
                self.on_unusable(id, reason, pending);
                return Ok(());
            }
        };
        if is_running && let Some(suspension) = &saga.suspension {
            self.report_suspended(&id, &suspension.reason);
        }

        // Sagas that wake up have room beyond the limit, so that new ones cannot keep them waiting.
        let needs_room = !is_running && saga.suspension.is_none();
        if needs_room && !self.has_room(Limit::Existing) {
            for (action, reply) in pending.waiting {
                self.serve_without_waking(&saga, &action, reply);
            }
            return Ok(());
        }

        for (action, reply) in pending.waiting {
            self.serve(&mut saga, action, reply)?;
        }
        self.drive(saga)
    }

    /// Returns this bucket's share of `limit`.
    pub(super) fn share_of(&self, limit: Limit) -> usize {
        let max_running = self.sagas.definitions[0].config.max_running;
        let share = max_running.div_ceil(BUCKETS.into());

        match limit {
            Limit::New => share,
            Limit::Existing => share.saturating_mul(2),
        }
    }

    /// Suspended sagas have a limit of their own, because they never make room.
    fn has_room(&self, limit: Limit) -> bool {
        self.running.saturating_sub(self.suspended) < self.share_of(limit)
    }

    /// Returns whether there is room for a new saga of `caller`, and for its outcome.
    fn can_start(&self, caller: &Caller) -> bool {
        self.has_room(Limit::New) && !self.is_store_full() && self.can_answer(caller)
    }

    fn is_store_full(&self) -> bool {
        self.sagas.engine.node.store.space_alarm().is_some()
    }

    fn can_answer(&self, caller: &Caller) -> bool {
        let Some(start) = caller.awaited_start() else {
            return true;
        };

        let shard = self.shard.number();
        let sender = key_of(self.keys.bucket);
        self.sagas
            .engine
            .read(|engine| engine.has_backlog_room(shard, sender, &start.sender))
    }

    fn overloaded(&self) -> Answer {
        self.sagas.throttled.fetch_add(1, Ordering::Relaxed);
        Denial::Overloaded.into()
    }

    fn decode_input(&self, id: &str, input: &[u8]) -> Result<SagaInput, Answer> {
        let input = self.sagas.definitions[0].decode_input(id, input);
        input.map_err(|error| Denial::Input(error).into())
    }

    /// Checks that `input` repeats the `stored` one of a saga. Only one starter gets its outcome.
    fn check_input(
        &self,
        stored: &[u8],
        starter: Option<&Starter>,
        input: &[u8],
        caller: &Caller,
    ) -> Result<(), Denial> {
        if let Some(new) = caller.awaited_start() {
            let old = starter.map(|starter| &starter.message);
            let is_repeat = old.is_some_and(|old| old.sender == new.sender && old.id == new.id);
            return is_repeat.then_some(()).ok_or(Denial::DuplicateId);
        }

        let definition = &self.sagas.definitions[0];
        match definition.is_same_input(stored, input) {
            Ok(true) => Ok(()),
            Ok(false) => Err(Denial::DuplicateId),
            Err(error) => match definition.decode_input("", input) {
                // It is the stored one that this release cannot read.
                Ok(_) => Err(Denial::DuplicateId),
                Err(_) => Err(Denial::Input(error)),
            },
        }
    }

    /// Serves the requests for a saga that does not exist, unless one of them starts it.
    fn start(
        &mut self,
        id: &Arc<str>,
        waiting: Vec<(Action, Caller)>,
        traced: Option<&TracedStart>,
    ) -> Result<(), Refusal> {
        let mut saga = None::<Box<Active>>;
        let mut waiting = waiting.into_iter();
        while let Some((action, reply)) = waiting.next() {
            let record = match (&mut saga, &action) {
                (Some(saga), _) => {
                    self.serve_active(saga, action, reply);
                    continue;
                }
                (None, Action::Start(record) | Action::Run(record)) => record.clone(),
                (None, Action::Signal(..)) => {
                    reply.send(Ok(Denial::NotFound.into()));
                    continue;
                }
                (None, _) => {
                    reply.send(Ok(Answer::Nothing));
                    continue;
                }
            };

            let needs_trace = is_traced(reply.starter.as_deref());
            let traced = traced.filter(|traced| needs_trace && traced.has_input(&record));
            if needs_trace && traced.is_none() {
                let definition = &self.sagas.definitions[0];
                if let Err(error) = definition.start_hash(&self.sagas.name, id, &record) {
                    reply.send(Ok(Denial::Input(error).into()));
                    continue;
                }

                // The request has joined the load of another one, which has not read its trace.
                let mut pending = PendingLoad::for_request(action, reply);
                pending.waiting.extend(waiting);
                self.load(Arc::clone(id), pending);
                return Ok(());
            }

            match self.decode_input(id, &record) {
                Ok(_) if !self.can_start(&reply) => reply.send(Ok(self.overloaded())),
                Ok(input) => match self.create(id, input, &reply, traced) {
                    Ok(new) => on_started(saga.insert(new), &action, reply),
                    Err(error) => reply.send(Ok(Denial::Input(error).into())),
                },
                Err(answer) => reply.send(Ok(answer)),
            }
        }

        if let Some(saga) = saga {
            self.drive(saga)?;
        }
        Ok(())
    }

    fn create(
        &self,
        id: &Arc<str>,
        input: SagaInput,
        caller: &Caller,
        traced: Option<&TracedStart>,
    ) -> Result<Box<Active>, CodecError> {
        let definition = &self.sagas.definitions[0];
        let mut plan = definition.plan_for(&input)?;
        let number = self.executor.start_run();
        let started_at = self.sagas.engine.wall_time();

        let mut start = Start {
            fingerprint: definition.fingerprint,
            input: input.record.clone(),
            number,
            deadline: definition.config.deadline,
            starter: caller.starter.clone(),
        };
        if let Some(traced) = traced {
            let starter = start.starter.take();
            let starter = starter.unwrap_or_else(|| self.client_starter(id, started_at));
            start.starter = Some(traced.derive_keys(starter));
        }
        if self.sagas.may_have_lost(&start, started_at) {
            set_doubt(&mut plan, &self.shard);
        }

        let machine = Saga::open(Duration::ZERO, plan, []);
        let mut saga = Active::new(
            Arc::clone(id),
            definition,
            number,
            input,
            started_at,
            Duration::ZERO,
            machine,
        );
        saga.cause = caller.cause;
        saga.obsolete_expiry = traced.and_then(TracedStart::obsolete_expiry);
        saga.starter.clone_from(&start.starter);
        saga.start = Some(start);
        Ok(saga)
    }

    /// Serves the requests for a saga whose records are unusable. If that should run, it stays in
    /// memory, so that operators see it.
    fn on_unusable(&mut self, id: Arc<str>, reason: String, pending: PendingLoad) {
        for (action, reply) in pending.waiting {
            reply.send(Ok(deny_suspended(&id, &reason, &action)));
        }

        if pending.is_running {
            self.report_suspended(&id, &reason);
            self.slots.insert(id, Slot::Suspended(reason));
        }
    }

    fn serve(&mut self, saga: &mut Active, action: Action, reply: Caller) -> Result<(), Refusal> {
        if saga.suspension.is_some() {
            self.serve_suspended(saga, action, reply)?;
        } else {
            self.serve_active(saga, action, reply);
        }
        Ok(())
    }

    fn serve_active(&mut self, saga: &mut Active, action: Action, reply: Caller) {
        if let (Action::Wake(timer), Place::Waiting(current)) = (&action, saga.place)
            && *timer == current
        {
            // The wall clock may have been set back since it has made the timer due.
            saga.advance(current.due());
        }
        saga.advance(self.sagas.engine.wall_time());

        let outcome = saga.machine.outcome();
        let answer = match action {
            Action::Start(ref input) | Action::Run(ref input) => {
                match self.check_input(&saga.input.record, saga.starter.as_deref(), input, &reply) {
                    Ok(()) => {
                        on_started(saga, &action, reply);
                        return;
                    }
                    Err(denial) => denial.into(),
                }
            }
            Action::Settled => {
                saga.settled.push(reply);
                return;
            }
            Action::Result => {
                self.watch(&saga.id, reply);
                return;
            }
            Action::Status => state(match outcome {
                Some(outcome) => SagaState::Finished(outcome),
                None => SagaState::Active(saga.status(&self.head.executor)),
            }),
            Action::Signal(name, value) => serve_signal(saga, &name, value, &reply),
            // The timer is delivered again until its effect is durable.
            Action::Wake(_) => Answer::Done,
            _ if outcome.is_some() => {
                saga.settled.push(reply);
                return;
            }
            Action::Cancel if saga.machine.is_irreversible() => Answer::Nothing,
            Action::Cancel => control(saga, Input::Cancel, &reply),
            Action::Resume => {
                self.gauges().stuck.lock().remove(&saga.id);
                control(saga, Input::Resume, &reply)
            }
            Action::ClearDoubt => control(saga, Input::ClearDoubt, &reply),
            Action::ForceFinish(outcome) => match saga.entity_step_against(outcome) {
                Some(step) => Denial::RestoredStep(step).into(),
                None => control(saga, Input::ForceFinish(outcome), &reply),
            },
            _ => Answer::Nothing,
        };

        saga.answers.push((reply, answer));
    }

    /// Serves a request for a waiting saga for which there is no room in memory.
    fn serve_without_waking(&mut self, saga: &Active, action: &Action, reply: Caller) {
        let answer = match action {
            Action::Result => {
                self.watch(&saga.id, reply);
                return;
            }
            Action::Status => state(SagaState::Active(saga.status(&self.head.executor))),
            Action::Settled => Answer::Done,
            Action::Start(input) | Action::Run(input) => {
                let checked =
                    self.check_input(&saga.input.record, saga.starter.as_deref(), input, &reply);
                checked.map_or_else(Answer::Denied, |()| Answer::Done)
            }
            _ => self.overloaded(),
        };
        reply.send(Ok(answer));
    }

    fn watch(&mut self, id: &Arc<str>, reply: Caller) {
        self.watchers.entry(Arc::clone(id)).or_default().push(reply);
    }

    /// Drops the callers that have given up.
    pub(super) fn sweep(&mut self, now: Instant) {
        let mut next = None::<Instant>;
        let mut keep = |caller: &Caller| {
            let is_waiting = caller.is_waiting(now);
            if is_waiting && next.is_none_or(|next| caller.deadline < next) {
                next = Some(caller.deadline);
            }
            is_waiting
        };

        self.watchers.retain(|_, callers| {
            callers.retain(&mut keep);
            !callers.is_empty()
        });
        for slot in self.slots.values_mut() {
            match slot {
                Slot::Loading(pending) => pending.waiting.retain(|(_, caller)| keep(caller)),
                Slot::Active(saga) => {
                    saga.settled.retain(&mut keep);
                    saga.answers.retain(|(caller, _)| keep(caller));
                }
                Slot::Suspended(_) => {}
            }
        }

        self.sweep_at = next.map(|next| next.max(now + SWEEP_INTERVAL));
    }

    fn serve_finished(
        &self,
        outcome: &Outcome,
        log: &[Entry],
        action: Action,
        caller: &Caller,
    ) -> Answer {
        match action {
            Action::Start(input) | Action::Run(input) => {
                // The start is missing only while the records of the saga expire.
                let start = log.first().and_then(|entry| entry.start.as_ref());
                let checked = start.map_or(Ok(()), |start| {
                    self.check_input(&start.input, start.starter.as_deref(), &input, caller)
                });
                match checked {
                    Ok(()) => Answer::Finished(outcome.result.clone()),
                    Err(denial) => denial.into(),
                }
            }
            Action::Status => state(SagaState::Finished(match outcome.result {
                Ok(_) => SagaOutcome::Completed,
                Err(_) => SagaOutcome::Compensated,
            })),
            Action::Signal(name, value) => {
                let mut definitions = self.sagas.definitions.iter();
                let definition = definitions.find(|known| known.signal_step(&name).is_some());
                let definition = definition.unwrap_or(&self.sagas.definitions[0]);

                let state = match outcome.signals.iter().find(|(other, _)| *other == name) {
                    Some((_, Some(step))) => {
                        let stored = log.iter().find_map(|entry| entry.signal(*step));
                        stored.map_or(SignalState::Closed, SignalState::Received)
                    }
                    Some((_, None)) => SignalState::TimedOut,
                    None => SignalState::Closed,
                };

                let checked = check_signal(definition, &name, &value, |_| state);
                checked.map_or_else(Answer::Denied, |_| Answer::Done)
            }
            _ => Answer::Finished(outcome.result.clone()),
        }
    }

    /// Returns a page of the running sagas whose IDs follow `after`.
    fn list_running(&self, after: &str) -> Answer {
        let later = (Bound::Excluded(after), Bound::Unbounded);
        let sagas = self
            .slots
            .range::<str, _>(later)
            .filter_map(|(id, slot)| match slot {
                Slot::Active(saga) => {
                    // It has finished, or only waits, once that is durable.
                    let is_listed = matches!(saga.place, Place::Running(_)) || saga.unwritten > 0;
                    is_listed.then(|| saga.status(&self.head.executor))
                }
                Slot::Loading(pending) => pending.is_running.then(|| bare_status(id, None)),
                Slot::Suspended(reason) => Some(bare_status(id, Some(reason))),
            });

        Answer::Sagas(sagas.take(PAGE_LEN).collect())
    }
}

fn state(state: SagaState) -> Answer {
    Answer::State(Box::new(state))
}

pub(super) fn bare_status(id: &str, suspended: Option<&str>) -> ActiveSaga {
    ActiveSaga {
        id: id.to_owned(),
        suspended: suspended.map(str::to_owned),
        ..ActiveSaga::default()
    }
}

pub(super) fn deny_suspended(id: &str, reason: &str, action: &Action) -> Answer {
    match action {
        Action::Status => state(SagaState::Active(bare_status(id, Some(reason)))),
        _ => Denial::Suspended(reason.to_owned()).into(),
    }
}

fn on_started(saga: &mut Active, action: &Action, reply: Caller) {
    match action {
        Action::Run(_) => saga.settled.push(reply),
        _ => saga.answers.push((reply, Answer::Done)),
    }
}

fn control(saga: &mut Active, input: Input<Bytes>, caller: &Caller) -> Answer {
    saga.handle(input);
    // A repeat changes nothing, so it is not the cause of the next write.
    if !saga.machine.is_durable() {
        saga.cause = saga.cause.or(caller.cause);
    }
    Answer::Done
}

fn serve_signal(saga: &mut Active, name: &str, value: Bytes, caller: &Caller) -> Answer {
    let state_of = |step| saga.machine.signal(step);
    let checked = check_signal(&saga.definition, name, &value, state_of);
    match checked {
        Ok(step) => control(saga, Input::Signal(step, value), caller),
        Err(denial) => denial.into(),
    }
}

/// Returns the step of the signal `name`, if `value` is acceptable or has been accepted before.
pub(super) fn check_signal<'a>(
    definition: &AnyDefinition,
    name: &str,
    value: &[u8],
    state: impl FnOnce(usize) -> SignalState<&'a Bytes>,
) -> Result<usize, Denial> {
    let unknown = || Denial::UnknownSignal(name.to_owned(), definition.graph.name().to_owned());
    let step = definition.signal_step(name).ok_or_else(unknown)?;

    let state = state(step);
    let earlier = match state {
        SignalState::Received(earlier) => Some(&earlier[..]),
        _ => None,
    };

    let is_repeat = definition.check_signal(step, earlier, value);
    match (state, is_repeat.map_err(Denial::Input)?) {
        (SignalState::Open, _) | (SignalState::Received(_), true) => Ok(step),
        (SignalState::Received(_), false) => Err(Denial::SignalConflict),
        (SignalState::TimedOut, _) => Err(Denial::SignalTimedOut),
        (SignalState::Closed, _) => Err(Denial::Finished),
    }
}
