//! [`PermitServer`]: runs the [`Limiter`] of a type for all nodes, while this one has its lease.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::handle::SharedEngine;
use crate::task::limiter::Limiter;
use crate::wire::{Grant, Refusal, Report, Response, not_owned};

/// The limiter runs where the entity with this key would.
pub(crate) const LIMITER_KEY: &str = "greenroom.tasks";

pub(crate) struct PermitServer {
    engine: Arc<SharedEngine>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    limiter: Option<Limiter>,
    /// The nodes that wait until they should report again, by session.
    waiters: BTreeMap<u64, Response<()>>,
}

impl PermitServer {
    pub(crate) fn new(engine: &Arc<SharedEngine>) -> Self {
        Self {
            engine: Arc::clone(engine),
            state: Mutex::default(),
        }
    }

    pub(crate) fn on_report(&self, report: Report) -> Result<Grant, Refusal> {
        let epoch = self.leased_epoch()?;
        let shard_count = self.engine.node.sharding.shard_count();
        let uptime = self.engine.uptime();

        let mut state = self.state.lock();
        let State { limiter, waiters } = &mut *state;
        limiter.take_if(|limiter| limiter.epoch != epoch);
        let limiter = limiter.get_or_insert_with(|| Limiter::new(epoch, shard_count));

        let mut answered = Vec::from_iter(waiters.remove(&report.session));
        let grant = limiter.report(report, uptime);
        let called =
            waiters.extract_if(.., |session, _| limiter.is_called(*session) != Some(false));
        answered.extend(called.map(|(_, reply)| reply));
        drop(state);

        for reply in answered {
            reply.send(Ok(()));
        }
        Ok(grant)
    }

    /// Answers `reply` once the node with `session` should report again.
    pub(crate) fn on_await_permits(&self, session: u64, reply: Response<()>) {
        let epoch = self.leased_epoch();

        let mut state = self.state.lock();
        let limiter = state.limiter.as_ref();
        let limiter = limiter.filter(|limiter| epoch == Ok(limiter.epoch));
        let result = match limiter.and_then(|limiter| limiter.is_called(session)) {
            Some(true) => Ok(()),
            None => Err(not_owned()),
            Some(false) => {
                let replaced = state.waiters.insert(session, reply);
                drop(state);
                return drop(replaced);
            }
        };
        drop(state);

        reply.send(result);
    }

    /// Drops the requests of the nodes that wait, which then ask the next owner.
    pub(crate) fn release_waiters(&self) {
        let waiters = std::mem::take(&mut self.state.lock().waiters);
        drop(waiters);
    }

    fn leased_epoch(&self) -> Result<u64, Refusal> {
        let shard = self.engine.node.sharding.shard_of(LIMITER_KEY);
        self.engine.leased_epoch(shard)
    }
}
