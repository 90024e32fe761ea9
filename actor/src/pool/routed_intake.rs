//! Sends messages through the reference of a pool whose routing selects a worker for each.
//!
//! # Design
//!
//! A reference must be able to reserve capacity before it has the message, and so before the worker
//! is known. Holding a slot of every worker would starve the other senders. The sender instead
//! waits until it has seen room in each mailbox, and its message is then accepted even if its
//! worker has filled up again. A mailbox thus exceeds its capacity by at most one message per
//! concurrent sender.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use super::routing::Worker;
use super::shared::Shared;
use crate::mailbox::{Envelope, RefusalReason, Refused, Reservation};
use crate::refs::{AnyActor, Deliver, Undelivered};
use crate::sync::Mutex;
use crate::tree::ActorCell;

pub(super) struct RoutedIntake<M> {
    shared: Arc<Shared<M>>,
    waiting: Mutex<Waiting<M>>,
}

/// The senders that wait, by the ID in their reservation.
struct Waiting<M> {
    last_id: u64,
    surveys: BTreeMap<u64, Survey<M>>,
}

/// One sender's search for room in each mailbox.
struct Survey<M> {
    /// Whether the sender waits whatever the overflow policy is.
    always_waits: bool,
    /// The workers to visit. `None` while the sender waits for the pool to have some.
    workers: Option<Arc<[Worker<M>]>>,
    visited: usize,
    /// The sender's place at the worker that it is visiting, or else at the pool's fallback.
    reservation: Reservation,
}

impl<M: Send + 'static> RoutedIntake<M> {
    pub(super) fn new(shared: Arc<Shared<M>>) -> Self {
        let waiting = Waiting {
            last_id: 0,
            surveys: BTreeMap::new(),
        };

        Self {
            shared,
            waiting: Mutex::new(waiting),
        }
    }

    /// Selects a worker for `job`, and queues it there with `push`.
    pub(super) fn send(
        &self,
        mut job: Envelope<M>,
        push: impl Fn(&ActorCell<M>, Envelope<M>) -> Result<(), Undelivered<M>>,
    ) -> Result<(), Undelivered<M>> {
        loop {
            let workers = self.shared.workers();
            let Some(worker) = self.shared.select_from(&workers, &job.message) else {
                return self.shared.fallback.push(job);
            };

            job = match push(&worker.cell, job) {
                // The worker has stopped since it was selected.
                Err(Undelivered::Refused(Refused {
                    envelope,
                    reason: RefusalReason::Stopped,
                })) => envelope,
                result => return result,
            };
        }
    }

    pub(super) fn push_reserved(
        &self,
        reservation: &mut Reservation,
        job: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        if *reservation != Reservation::Granted {
            return self.send(job, |worker, job| worker.push(job));
        }

        *reservation = Reservation::Idle;
        self.send(job, |worker, job| {
            worker.push_reserved(&mut worker.mailbox.overbook(), job)
        })
    }

    pub(super) fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        if *reservation == Reservation::Granted {
            return Poll::Ready(Ok(()));
        }

        let mut survey = self.take_survey(reservation).unwrap_or_else(|| Survey {
            always_waits: *reservation == Reservation::AlwaysWait,
            workers: None,
            visited: 0,
            reservation: Reservation::Idle,
        });

        if let Poll::Ready(result) = self.poll_survey(&mut survey, cx) {
            *reservation = result?;
            return Poll::Ready(Ok(()));
        }

        let mut waiting = self.waiting.lock();
        waiting.last_id += 1;
        let id = waiting.last_id;
        waiting.surveys.insert(id, survey);
        *reservation = Reservation::Waiting(id);
        Poll::Pending
    }

    /// Continues `survey`, and returns the sender's reservation.
    fn poll_survey(
        &self,
        survey: &mut Survey<M>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Reservation, RefusalReason>> {
        loop {
            if survey.workers.is_none() {
                ready!(self.poll_workers(&mut survey.reservation, cx))?;
            }

            let workers = survey.workers.get_or_insert_with(|| self.shared.workers());
            while let Some(Worker { cell, .. }) = workers.get(survey.visited) {
                if survey.always_waits && survey.reservation == Reservation::Idle {
                    survey.reservation = Reservation::AlwaysWait;
                }

                let result = ready!(cell.poll_reserve(&mut survey.reservation, cx));
                let was_granted = survey.reservation == Reservation::Granted;
                cell.release(&mut survey.reservation);
                survey.reservation = Reservation::Idle;

                match result {
                    // The mailboxes make room by themselves, or drop the message if they have none.
                    Ok(()) if !was_granted => return Poll::Ready(Ok(Reservation::Idle)),
                    Ok(()) | Err(RefusalReason::Stopped) => survey.visited += 1,
                    Err(reason) => return Poll::Ready(Err(reason)),
                }
            }

            // Workers may have stopped during the wait.
            if self.admits_sender() {
                return Poll::Ready(Ok(Reservation::Granted));
            }

            survey.workers = None;
            survey.visited = 0;
        }
    }

    /// Waits until any message of this sender would find a worker.
    fn poll_workers(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        let fallback = &self.shared.fallback;
        while !self.admits_sender() {
            if self.shared.availability.is_closed() {
                fallback.release(reservation);
                return Poll::Ready(Err(RefusalReason::Stopped));
            }

            // The fallback grants nothing, and its error means only that the wait is over.
            let _ = ready!(fallback.poll_reserve(reservation, cx));
        }

        fallback.release(reservation);
        Poll::Ready(Ok(()))
    }

    fn admits_sender(&self) -> bool {
        self.shared
            .has_workers_that(|worker| worker.admits_sender())
    }

    pub(super) fn release(&self, reservation: &mut Reservation) {
        if *reservation == Reservation::Granted {
            *reservation = Reservation::Idle;
        }

        let Some(mut survey) = self.take_survey(reservation) else {
            return;
        };

        match &survey.workers {
            Some(workers) => workers[survey.visited]
                .cell
                .release(&mut survey.reservation),
            None => self.shared.fallback.release(&mut survey.reservation),
        }
    }

    /// Removes the survey of a sender that is waiting.
    fn take_survey(&self, reservation: &mut Reservation) -> Option<Survey<M>> {
        let Reservation::Waiting(id) = *reservation else {
            return None;
        };

        *reservation = Reservation::Idle;
        self.waiting.lock().surveys.remove(&id)
    }
}
