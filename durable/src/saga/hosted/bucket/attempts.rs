//! How a [`SagaBucket`] begins and ends the attempts of steps.

use std::sync::Arc;

use super::SagaBucket;
use crate::saga::hosted::active::{Active, Surroundings};
use crate::saga::hosted::events::{Attempted, Effect, Handler};
use crate::saga::hosted::stored::Place;
use crate::sagas::key_of;
use crate::wire::StepId;

impl SagaBucket {
    pub(super) fn begin_attempt(&mut self, saga: &mut Active, step: usize, handler: Handler) {
        let Place::Running(run) = saga.log.place else {
            return;
        };

        if handler == Handler::Compensate {
            // The step must not take effect after its compensation.
            saga.attempts
                .interrupt(|other| other == step, &mut self.effects);
        }

        let id = StepId {
            sender_type: Arc::clone(&self.home.settings.name),
            sender: key_of(self.home.keys.bucket).into(),
            saga: saga.number,
            started_at: saga.started_at,
            index: step as u32,
            earliest: saga.earliest_time(),
            start: saga.start_message().cloned().map(Box::new),
        };
        let attempt = saga.begin_attempt(&self.executor, run, id, handler);
        self.effects.push(Effect::Attempt(attempt));
    }

    pub(super) fn on_attempted(&mut self, attempted: Attempted) {
        let Some(mut saga) = self.take_active(&attempted.id.saga) else {
            return;
        };

        // An operator may have finished the saga, whose ID a new one has taken.
        if saga.number == attempted.id.number {
            let mut surroundings = Surroundings {
                max_size: self.max_value_size(),
                losses: self.moment.losses,
                jitter: &mut self.jitter,
                effects: &mut self.effects,
            };
            saga.advance(self.moment.now.wall);
            saga.on_attempted(attempted, &mut surroundings);
            self.failing.update(&saga);
        }
        self.drive(saga);
    }
}
