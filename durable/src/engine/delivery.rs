//! The transitions of the sender: which messages to send, and what follows from their receipts.

use std::sync::Arc;
use std::time::Duration;

use super::Engine;
use crate::attempt::TaskError;
use crate::delivery::dispatcher::{Continuation, DeliveryBatch, Settlement};
use crate::shard::commit::Commit;
use crate::shard::queue::{Pending, Route, is_projection};
use crate::shard::state::Ownership;
use crate::store::Owner;
use crate::store::records::{ParkCause, Position, ShardKey, StoredParked, StoredRetry};
use crate::wall_time::Now;
use crate::wire::{Receipt, Refusal};

/// What the sender does next.
pub(crate) struct Deliveries {
    /// Each batch, with the claim under which its timers were dispatched, if it has any.
    pub(crate) batches: Vec<(DeliveryBatch, Option<Owner>)>,
    /// The uptime at which more can be sent without a wake-up.
    pub(crate) wake_at: Option<Duration>,
}

/// What has come of a batch.
pub(crate) struct DeliveryReport {
    pub(crate) settlements: Vec<Settlement>,
    /// For how many attempts in a row its recipient has been unavailable.
    pub(crate) outages: u32,
}

impl Engine {
    /// Returns the batches to send. Each must be passed to [`on_delivered`](Self::on_delivered).
    pub(crate) fn poll_deliveries(&mut self, uptime: Duration) -> Deliveries {
        let mut batches = Vec::new();
        while let Some(batch) = self.dispatcher.poll(uptime) {
            let ownership = batch
                .timer_shard()
                .and_then(|shard| self.ownership_of(shard));
            batches.push((batch, ownership.map(|ownership| ownership.owner)));
        }

        let wake_at = self.dispatcher.poll_timeout();
        Deliveries { batches, wake_at }
    }

    /// Stores what follows from the `receipts` for `batch`, which are `None` if its recipient was
    /// unavailable. The sender must poll again afterward.
    pub(crate) fn on_delivered(
        &mut self,
        now: Now,
        batch: DeliveryBatch,
        receipts: Option<Vec<Receipt>>,
    ) -> DeliveryReport {
        let unavailable_link = receipts.is_none().then(|| batch.link.clone());
        let routes = batch.channels.iter().map(|(turn, _)| &turn.route);
        let projected = routes.filter(|route| is_projection(&route.sender));
        let projected: Vec<_> = projected.cloned().collect();

        let settlements = self.dispatcher.complete(now.uptime, batch, receipts);
        for settlement in &settlements {
            self.store_settlement(now, settlement);
        }
        for route in projected {
            self.on_projection_delivered(&route);
        }

        DeliveryReport {
            settlements,
            outages: unavailable_link.map_or(0, |link| self.dispatcher.outages(&link)),
        }
    }

    /// Stores `commit`, and lets the channel of the `parked` message at `position` continue.
    /// Returns the sequence number of the write.
    pub(crate) fn unpark(
        &mut self,
        now: Now,
        ownership: Ownership,
        commit: Commit,
        position: Position,
        parked: StoredParked,
        continuation: Continuation,
    ) -> Result<u64, Refusal> {
        let sequence = self.add_to_write(now, ownership, commit)?;

        let route = Route {
            shard: ownership.shard,
            sender: parked.sender,
            to: parked.to,
            timer: position.is_timer().then_some(position),
        };
        self.queues.unpark(ownership.shard, position);
        self.dispatcher.unpark(route.clone(), continuation);
        self.on_projection_unparked(now, &route);
        Ok(sequence)
    }

    /// Passes an entry from the store to the dispatcher, with the failures that it has had.
    pub(super) fn dispatch_stored(&mut self, now: Now, route: Route, message: Pending) {
        let is_parked = self.queues.is_parked(route.shard, message.position);
        let Some(retry) = self.queues.retry(route.shard, message.position) else {
            self.dispatcher.insert(route, message, is_parked);
            return;
        };

        // The clock that has set the time may have been wrong.
        let backoff = &self.settings.config.backoff;
        let longest = backoff.delay(u32::MAX, Some(Duration::MAX), 1.0);
        let delay = retry.due.since(now.wall).min(longest);

        self.dispatcher.insert(route.clone(), message, is_parked);
        let until = now.uptime.saturating_add(delay);
        self.dispatcher
            .restore_failures(route, retry.attempts, until);
    }

    fn store_settlement(&mut self, now: Now, settlement: &Settlement) {
        let (route, position) = match settlement {
            Settlement::Delivered(route, position) => (route, *position),
            Settlement::Duplicate(route, message) | Settlement::Failed { route, message, .. } => {
                (route, message.position)
            }
        };
        let ownership = self.ownership_of(route.shard);
        let ownership = ownership.expect("a lost shard has no channels");

        let mut commit = Commit::default();
        let mut retry = None;
        match settlement {
            // The entity's commit has deleted the timer.
            Settlement::Delivered(..) if position.is_timer() => {}
            // If this write is lost, the recipient ignores the repeat.
            Settlement::Delivered(..) => {
                self.counters.delivered += 1;
                commit.delete_message(&route.to, position);
            }
            Settlement::Duplicate(_, message) => {
                let body = message.body.as_ref();
                let body = body.expect("a message is read before it is sent");
                let error = TaskError::Refused(format!("{} exists already", route.to));
                let context = self.context(now, ownership);
                context.enqueue_error(&mut commit, &route.sender, body, error);
                commit.delete_message(&route.to, position);
            }
            &Settlement::Failed {
                attempts,
                delay,
                is_parked: false,
                ..
            } => {
                self.counters.failures += 1;
                let due = now.wall + delay;
                retry = Some(StoredRetry { attempts, due });
            }
            Settlement::Failed {
                message,
                attempts,
                error,
                cause,
                ..
            } => {
                self.counters.failures += 1;
                let timer = message.body.as_ref().and_then(|body| body.timer.as_ref());
                let parked = StoredParked {
                    sender: Arc::clone(&route.sender),
                    to: route.to.clone(),
                    timer: timer.map(|timer| timer.name.clone()),
                    parked_at: now.wall,
                    attempts: *attempts,
                    error: error.clone(),
                    cause: *cause,
                };
                commit.put(ShardKey::Parked(position).encode(), parked.encode());

                // Otherwise, a signal would deliver it once the ID is free again.
                if *cause == ParkCause::TakenId
                    && let Some(mark) = route.to.start_mark(position)
                {
                    commit.delete(mark);
                }

                self.queues.park(route.shard, position);
                self.on_projection_parked(now, route, error);
            }
        }

        self.set_retry(&mut commit, route.shard, position, retry);
        if commit.size > 0 {
            self.store(now, ownership, commit);
        }
    }
}
