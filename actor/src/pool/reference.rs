//! [`PoolRef`]: what makes a pool an ordinary actor reference.
//!
//! It has the identity and the lifetime of the pool's supervisor, but its messages go to workers.

use std::sync::Arc;
use std::task::{Context, Poll};

use super::queue_intake::QueueIntake;
use super::routed_intake::RoutedIntake;
use super::shared::Shared;
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{DequeuedCount, Envelope, RefusalReason, Reservation};
use crate::refs::{AnyActor, Deliver, Undelivered, Watcher, WatcherId};
use crate::tree::AnyCell;

/// The delivery target behind [`Pool::actor_ref`](super::Pool::actor_ref).
pub(super) struct PoolRef<M> {
    shared: Arc<Shared<M>>,
    supervisor: Arc<dyn AnyCell>,
    intake: Intake<M>,
}

/// The way in which messages reach the workers.
enum Intake<M> {
    Queue(QueueIntake<M>),
    Routed(RoutedIntake<M>),
}

impl<M: Send + 'static> PoolRef<M> {
    /// Creates the reference. `describe` is the workers' `Actor::describe`.
    pub(super) fn new(
        shared: Arc<Shared<M>>,
        supervisor: Arc<dyn AnyCell>,
        describe: fn(&M) -> &'static str,
    ) -> Self {
        let intake = match &shared.queue {
            Some(queue) => Intake::Queue(QueueIntake {
                queue: Arc::clone(queue),
                supervisor: Arc::clone(&supervisor),
                is_traced: supervisor.header().traced,
                describe,
            }),
            None => Intake::Routed(RoutedIntake::new(Arc::clone(&shared))),
        };

        Self {
            shared,
            supervisor,
            intake,
        }
    }
}

impl<M: Send + 'static> AnyActor for PoolRef<M> {
    fn id(&self) -> ActorId {
        self.supervisor.id()
    }

    fn owner_id(&self) -> ActorId {
        self.supervisor.id()
    }

    fn into_owner(self: Arc<Self>) -> Arc<dyn AnyActor> {
        Arc::clone(&self.supervisor) as _
    }

    fn path(&self) -> ActorPath {
        self.supervisor.path()
    }

    fn environment(&self) -> &Arc<Environment> {
        self.supervisor.environment()
    }

    fn stop(self: Arc<Self>) {
        Arc::clone(&self.supervisor).stop();
    }

    fn kill(self: Arc<Self>) {
        Arc::clone(&self.supervisor).kill();
    }

    fn restart(self: Arc<Self>) {
        // A restart of the supervisor would keep all workers down until a stuck one has stopped.
        for worker in self.shared.workers().iter() {
            Arc::clone(&worker.cell).restart();
        }
    }

    fn is_stopped(&self) -> bool {
        self.supervisor.is_stopped() || self.shared.availability.is_closed()
    }

    fn progress(&self) -> (Option<u64>, usize) {
        match &self.shared.queue {
            // A job that has started counts as handled, so that a slow one does not hold back the
            // flow control credit for those after it.
            Some(queue) => queue.jobs().progress(&DequeuedCount::default()),
            None => {
                let workers = self.shared.workers();
                (None, workers.iter().map(|worker| worker.cell.load()).sum())
            }
        }
    }

    fn utilization(&self) -> f64 {
        self.shared.utilization()
    }

    fn watch(&self, watcher: Watcher) {
        self.supervisor.watch(watcher);
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.supervisor.unwatch(watcher);
    }

    fn worker_of(&self, address: usize) -> Option<Arc<dyn AnyActor>> {
        let workers = self.shared.workers();
        let worker = match &*workers {
            [only] => only,
            // An ask that is still queued can be taken by any worker, so it depends on none.
            workers => workers.iter().find(|worker| {
                let jobs = worker.cell.mailbox.job_source();
                jobs.is_some_and(|jobs| jobs.has_taken(address))
            })?,
        };

        Some(worker.cell.to_any_cell() as _)
    }
}

impl<M: Send + 'static> Deliver<M> for PoolRef<M> {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        match &self.intake {
            Intake::Queue(intake) => intake.send(envelope, |jobs, job| jobs.push(job)),
            Intake::Routed(intake) => intake.send(envelope, |worker, job| worker.push(job)),
        }
    }

    fn push_cooperative(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        match &self.intake {
            Intake::Queue(intake) => intake.send(envelope, |jobs, job| jobs.push_cooperative(job)),
            Intake::Routed(intake) => {
                intake.send(envelope, |worker, job| worker.push_cooperative(job))
            }
        }
    }

    fn tell(&self, message: M) -> Result<(), Undelivered<M>> {
        match &self.intake {
            Intake::Queue(intake) if !intake.is_traced => intake.tell(message),
            _ => self.push_cooperative(Envelope::new(message)),
        }
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        match &self.intake {
            Intake::Queue(intake) => intake.poll_reserve(reservation, cx),
            Intake::Routed(intake) => intake.poll_reserve(reservation, cx),
        }
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        match &self.intake {
            Intake::Queue(intake) => {
                intake.send(envelope, |jobs, job| jobs.push_reserved(reservation, job))
            }
            Intake::Routed(intake) => intake.push_reserved(reservation, envelope),
        }
    }

    fn release(&self, reservation: &mut Reservation) {
        match &self.intake {
            Intake::Queue(intake) => intake.queue.jobs().release(reservation),
            Intake::Routed(intake) => intake.release(reservation),
        }
    }
}
