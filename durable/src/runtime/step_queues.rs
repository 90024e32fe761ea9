//! [`StepQueues`]: bounds the saga steps that this node has in flight to each entity.
//!
//! # Design
//!
//! A backlog of sagas for one entity waits here, in order, where it has no timeout and holds up no
//! other caller of that entity. A slow handler needs only a few steps in flight to stay busy, but a
//! fast one needs many, so that they share its writes. The latency of the steps tells which it is.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use smol_str::SmolStr;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// With two, the next step is in the mailbox when a handler ends.
const LIMITS: RangeInclusive<usize> = 2..=256;

/// The handler may be slow. If not, the limit doubles with each round trip.
const INITIAL_LIMIT: usize = *LIMITS.start();

/// What the steps in flight may add to twice the lowest latency, for each other and other callers.
const QUEUEING_TARGET: Duration = Duration::from_millis(100);

/// The most that they may add in all. The lowest latency can include the steps of other nodes.
const MAX_QUEUEING: Duration = Duration::from_millis(500);

/// The entries for which the table keeps its memory after a burst.
const MIN_CAPACITY: usize = 1_024;

/// The type and the key of an entity.
type Entity = (&'static str, SmolStr);

#[derive(Default)]
pub(crate) struct StepQueues {
    /// Has an entry while an entity has steps that wait or are in flight.
    queues: Mutex<HashMap<Entity, Queue>>,
}

struct Queue {
    permits: Arc<Semaphore>,
    /// The number of permits, whether or not they are free.
    limit: usize,
    steps: usize,
    lowest_latency: Duration,
}

/// A step in the queue of its entity. Dropping it lets the next one go.
pub(crate) struct Turn<'a> {
    queues: &'a StepQueues,
    entity: Entity,
    /// `None` while it waits.
    permit: Option<(OwnedSemaphorePermit, Instant)>,
    is_answered: bool,
}

impl StepQueues {
    /// Waits until another step may be sent to the entity `key`.
    pub(crate) async fn enter(&self, entity_type: &'static str, key: &SmolStr) -> Turn<'_> {
        let entity = (entity_type, key.clone());
        let permits = {
            let mut queues = self.queues.lock();
            let queue = queues.entry(entity.clone()).or_insert_with(|| Queue {
                permits: Arc::new(Semaphore::new(INITIAL_LIMIT)),
                limit: INITIAL_LIMIT,
                steps: 0,
                lowest_latency: Duration::MAX,
            });
            queue.steps += 1;
            Arc::clone(&queue.permits)
        };

        let mut turn = Turn {
            queues: self,
            entity,
            permit: None,
            is_answered: false,
        };
        let permit = permits.acquire_owned().await;
        turn.permit = Some((permit.expect("it is never closed"), Instant::now()));
        turn
    }
}

impl Queue {
    /// Adapts the limit to the `latency` of the step that has had `permit`.
    fn on_answered(&mut self, permit: OwnedSemaphorePermit, latency: Duration) {
        self.lowest_latency = self.lowest_latency.min(latency);
        let allowance = (self.lowest_latency + QUEUEING_TARGET).min(MAX_QUEUEING);
        let is_late = latency > self.lowest_latency + allowance;
        let has_waiting = self.steps >= self.limit;

        if is_late && self.limit > *LIMITS.start() {
            self.limit -= 1;
            permit.forget();
        } else if !is_late && has_waiting && self.limit < *LIMITS.end() {
            self.limit += 1;
            self.permits.add_permits(1);
        }
    }
}

impl Turn<'_> {
    /// Ends the turn of a step that its entity has handled.
    pub(crate) fn finish(mut self) {
        self.is_answered = true;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.queues.queues.lock();
        let queue = queues.get_mut(&self.entity).expect("a step has its queue");
        queue.steps -= 1;

        if queue.steps == 0 {
            queues.remove(&self.entity);
            if queues.len() < queues.capacity() / 16 {
                queues.shrink_to(MIN_CAPACITY);
            }
        } else if let Some((permit, sent_at)) = self.permit.take_if(|_| self.is_answered) {
            queue.on_answered(permit, sent_at.elapsed());
        }
    }
}
