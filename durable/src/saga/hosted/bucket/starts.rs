//! How a [`SagaBucket`] starts a saga, and tells a repeated start from one that reuses an ID.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom_protocols_core::saga::Saga;

use super::loads::PendingLoad;
use super::{Limit, SagaBucket};
use crate::saga::hosted::active::{Active, may_be_lost, set_doubt};
use crate::saga::hosted::events::Caller;
use crate::saga::hosted::stored::Start;
use crate::saga::hosted::traces::{TracedStart, client_starter, is_traced};
use crate::saga::hosted::wire::{Action, Answer, Denial, Starter};

impl SagaBucket {
    /// Serves the requests for a saga that does not exist, unless one of them starts it.
    pub(super) fn start(
        &mut self,
        id: &Arc<str>,
        waiting: Vec<(Action, Caller)>,
        traced: Option<&TracedStart>,
    ) {
        let mut waiting = waiting.into_iter();
        while let Some((action, caller)) = waiting.next() {
            let input = match &action {
                Action::Start(input) | Action::Run(input) => input,
                Action::Signal(..) => {
                    self.effects.answer(caller, Denial::NotFound);
                    continue;
                }
                _ => {
                    self.effects.answer(caller, Answer::Nothing);
                    continue;
                }
            };

            let needs_trace = is_traced(caller.starter.as_deref());
            let traced = traced.filter(|traced| needs_trace && traced.has_input(input));
            if needs_trace && traced.is_none() {
                let definition = self.catalog.current();
                if let Err(error) = definition.start_hash(&self.catalog.name, id, input) {
                    self.effects.answer(caller, Denial::Input(error));
                    continue;
                }

                // The request has joined the load of another one, which has not read its trace.
                let mut pending = PendingLoad::for_request(action, caller);
                pending.waiting.extend(waiting);
                return self.load(Arc::clone(id), pending);
            }

            if matches!(action, Action::Run(_)) && self.failing.are_too_many(self.moment.now.wall) {
                let denial = self.throttle();
                self.effects.answer(caller, denial);
                continue;
            }

            match self.create(id, input, &caller, traced) {
                Ok(mut saga) => {
                    await_start(&mut saga, &action, caller);
                    for (action, caller) in waiting {
                        self.serve(&mut saga, action, caller);
                    }
                    return self.drive(saga);
                }
                Err(denial) => self.effects.answer(caller, denial),
            }
        }
    }

    fn create(
        &mut self,
        id: &Arc<str>,
        input: &Bytes,
        caller: &Caller,
        traced: Option<&TracedStart>,
    ) -> Result<Box<Active>, Denial> {
        let definition = Arc::clone(self.catalog.current());
        let input = definition.decode_input(id, input).map_err(Denial::Input)?;
        if caller.lacks_space || !self.has_room(Limit::New) {
            return Err(self.throttle());
        }

        let mut plan = definition.plan_for(&input).map_err(Denial::Input)?;
        let mut start = Start {
            fingerprint: definition.fingerprint,
            input: input.record.clone(),
            number: self.executor.start_run(),
            deadline: definition.config.deadline,
            starter: caller.starter.clone(),
        };
        if let Some(traced) = traced {
            let of_client = || client_starter(&self.catalog.name, id, self.moment);
            let starter = start.starter.take().unwrap_or_else(of_client);
            start.starter = Some(traced.derive_keys(starter));
        }

        let now = self.moment.now.wall;
        if may_be_lost(self.moment, &start, now) {
            set_doubt(&mut plan, self.moment);
        }

        let machine = Saga::open(Duration::ZERO, plan, []);
        let mut saga = Active::new(id, &start, now, definition, input, machine);
        saga.log.cause = caller.cause;
        saga.log.obsolete_expiry = traced.and_then(TracedStart::obsolete_expiry);
        saga.log.start = Some(start);
        Ok(saga)
    }

    /// Checks that the start of `caller` repeats the one with the `stored` input and `starter`.
    ///
    /// A client or the inbox repeats a start by sending the same input. But the start of an entity
    /// is stored, so only its redelivery is a repeat.
    pub(super) fn check_repeat(
        &self,
        stored: &[u8],
        starter: Option<&Starter>,
        input: &[u8],
        caller: &Caller,
    ) -> Result<(), Denial> {
        let of_entity = caller
            .starter
            .as_deref()
            .filter(|new| !is_traced(Some(new)));
        match (of_entity, starter) {
            (Some(new), Some(old)) if new.is_redelivery_of(old) => return Ok(()),
            // Format 1 has stored a starter only if that waits for the outcome.
            (Some(Starter { callback: None, .. }), None) | (None, _) => {}
            (Some(_), _) => return Err(Denial::DuplicateId),
        }

        // After an erasure, any input may be a repeat.
        if stored.is_empty() {
            return Ok(());
        }

        let definition = self.catalog.current();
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
}

/// Makes `caller` wait for what its start or its repeat of that asks for.
pub(super) fn await_start(saga: &mut Active, action: &Action, caller: Caller) {
    match action {
        Action::Run(_) => saga.waiters.settled.push(caller),
        _ => saga.waiters.answers.push((caller, Answer::Done)),
    }
}
