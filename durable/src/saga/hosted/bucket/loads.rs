//! How a [`SagaBucket`] brings a saga into memory, and serves the requests that have waited for it.

use std::sync::Arc;

use super::requests::deny_suspended;
use super::{Limit, SagaBucket, Slot};
use crate::saga::hosted::active::Active;
use crate::saga::hosted::events::{Caller, Effect, Expected, Load, Loaded};
use crate::saga::hosted::stored::Entry;
use crate::saga::hosted::traces::HashedStart;
use crate::saga::hosted::wire::Action;
use crate::wire::Refusal;

/// A saga that is being read from the store.
pub(super) struct PendingLoad {
    /// The requests that wait for the load.
    pub(super) waiting: Vec<(Action, Caller)>,
    /// Whether the saga is listed as running.
    pub(super) is_running: bool,
}

impl PendingLoad {
    /// Returns the load of a saga that is listed as running, and that no request has asked for.
    pub(super) const fn of_running() -> Self {
        Self {
            waiting: Vec::new(),
            is_running: true,
        }
    }

    /// Returns the load of a saga that is needed only for a request.
    pub(super) fn for_request(action: Action, caller: Caller) -> Self {
        Self {
            waiting: vec![(action, caller)],
            is_running: false,
        }
    }
}

impl SagaBucket {
    pub(super) fn load(&mut self, id: Arc<str>, pending: PendingLoad) {
        let expected = match pending.waiting[..] {
            _ if pending.is_running => Expected::Running,
            [(Action::Start(_) | Action::Run(_), _)] => Expected::Nothing,
            _ => Expected::Anything,
        };
        let start = pending.waiting.first().and_then(|(action, caller)| {
            HashedStart::of(&self.catalog, &id, action, caller.starter.as_deref())
        });

        self.slots.insert(Arc::clone(&id), Slot::Loading(pending));
        self.effects.push(Effect::Load(Load {
            id,
            expected,
            start,
        }));
    }

    pub(super) fn on_loaded(&mut self, id: Arc<str>, loaded: Result<Loaded, Refusal>) {
        let Some(Slot::Loading(pending)) = self.slots.remove(&id) else {
            unreachable!("a slot waits until its load has ended");
        };

        let Loaded { mut stored, traced } = match loaded {
            Ok(loaded) => loaded,
            Err(Refusal::Failed(reason)) => return self.on_unusable(id, reason, pending),
            Err(refusal) => {
                for (_, caller) in pending.waiting {
                    self.effects.reply(caller, Err(refusal.clone()));
                }
                return;
            }
        };

        if let Some(outcome) = &stored.outcome {
            let is_asked = |(action, _): &(Action, _)| matches!(action, Action::Erase);
            let has_data = |first: &Entry| first.start.is_some() && !first.is_erased();
            if pending.waiting.iter().any(is_asked) && stored.log.first().is_some_and(has_data) {
                return self.erase(id, outcome, stored.log.swap_remove(0), pending);
            }

            for (action, caller) in pending.waiting {
                let answer = self.serve_finished(outcome, &stored.log, action, &caller);
                self.effects.answer(caller, answer);
            }
        } else if stored.log.is_empty() && !pending.is_running {
            self.start(&id, pending.waiting, traced.as_ref());
        } else {
            match Active::restore(&self.catalog, self.moment, &id, stored) {
                Ok(saga) => self.on_restored(saga, pending),
                Err(reason) => self.on_unusable(id, reason, pending),
            }
        }
    }

    fn on_restored(&mut self, mut saga: Box<Active>, pending: PendingLoad) {
        match &saga.suspension {
            Some(suspension) if pending.is_running => {
                self.report_suspended(&saga.id, &suspension.reason);
            }
            // Sagas that wake up have room beyond the limit, so that new ones cannot delay them.
            None if !pending.is_running && !self.has_room(Limit::Existing) => {
                for (action, caller) in pending.waiting {
                    self.serve_without_waking(&saga, &action, caller);
                }
                return;
            }
            _ => {}
        }

        for (action, caller) in pending.waiting {
            self.serve(&mut saga, action, caller);
        }
        self.drive(saga);
    }

    /// Serves the requests for a saga whose records are unusable. If that should run, it stays in
    /// memory, so that operators see it.
    fn on_unusable(&mut self, id: Arc<str>, reason: String, pending: PendingLoad) {
        for (action, caller) in pending.waiting {
            self.effects
                .answer(caller, deny_suspended(&id, &reason, &action));
        }

        if pending.is_running {
            self.report_suspended(&id, &reason);
            self.slots.insert(id, Slot::Unusable(reason));
        }
    }
}
