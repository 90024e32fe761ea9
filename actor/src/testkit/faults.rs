//! Fault injection on an actor reference: fails, delays or drops the n-th message.

use std::any::type_name;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::dead_letters::DeadLetterReason;
use crate::id::ActorId;
use crate::mailbox::{Attachment, Envelope, RefusalReason, Refused, Reservation, StartDecision};
use crate::refs::{ActorRef, AnyActor, Deliver, Forwarder, Undelivered};
use crate::sync::Mutex;

#[derive(Clone, Copy)]
enum Fault {
    Fail,
    Drop,
    Delay(Duration),
}

#[derive(Default)]
struct FaultSchedule {
    /// The number of messages sent through the reference so far.
    message_count: u64,
    faults: BTreeMap<u64, Fault>,
}

/// A schedule of faults for the messages sent through one reference. Messages are numbered from 1.
///
/// ```
/// use greenroom::testkit::{self, Faults};
/// # use greenroom::prelude::*;
/// # struct Sink;
/// # impl Actor for Sink { type Msg = u8;
/// #   async fn handle(&mut self, _: u8, _: &mut Context<Self>) -> ActorResult { Ok(()) } }
/// testkit::run(1, async |system| {
///     let sink = system.spawn("sink", || Sink).await.unwrap();
///     let (faulty, faults) = Faults::wrap(&sink);
///     faults.fail(2);
///     for n in 0..3 {
///         faulty.tell(n).await.unwrap();
///     }
///     sink.stop();
///     sink.terminated().await;
///     assert_eq!(system.dead_letter_counts().failed, 1);
/// });
/// ```
#[derive(Clone)]
pub struct Faults(Arc<Mutex<FaultSchedule>>);

impl Faults {
    /// Returns a new reference to `actor`, and the schedule of faults to inject into it.
    ///
    /// Only messages sent through the new reference are counted and affected. The new reference
    /// does not compare equal to `actor`.
    #[must_use]
    pub fn wrap<M: Send + 'static>(actor: &ActorRef<M>) -> (ActorRef<M>, Self) {
        let faults = Self(Arc::new(Mutex::new(FaultSchedule::default())));
        let faulty = FaultyRef {
            id: actor.inner().environment().next_id(),
            target: Arc::clone(actor.inner()),
            faults: faults.clone(),
        };
        (ActorRef::new(Arc::new(faulty)), faults)
    }

    /// Makes the actor fail when it handles the `n`-th message.
    pub fn fail(&self, n: u64) {
        self.schedule(n, Fault::Fail);
    }

    /// Drops the `n`-th message. The send succeeds, and the message becomes a dead letter.
    pub fn drop(&self, n: u64) {
        self.schedule(n, Fault::Drop);
    }

    /// Delays the `n`-th message by `delay`, so later messages can overtake it. If the mailbox then
    /// refuses the message, it becomes a dead letter.
    pub fn delay(&self, n: u64, delay: Duration) {
        self.schedule(n, Fault::Delay(delay));
    }

    fn schedule(&self, n: u64, fault: Fault) {
        self.0.lock().faults.insert(n, fault);
    }

    /// Undoes `next_fault` after the mailbox has refused the message, so that a retry gets the same
    /// message number and injected fault.
    fn roll_back(&self, fault: Option<Fault>) {
        let mut schedule = self.0.lock();
        let number = schedule.message_count;
        schedule.message_count -= 1;

        if let Some(fault) = fault {
            schedule.faults.insert(number, fault);
        }
    }

    fn next_fault(&self) -> Option<Fault> {
        let mut schedule = self.0.lock();
        schedule.message_count += 1;
        let count = schedule.message_count;
        schedule.faults.remove(&count)
    }
}

impl fmt::Debug for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let schedule = self.0.lock();
        write!(
            f,
            "Faults({} messages, {} faults planned)",
            schedule.message_count,
            schedule.faults.len()
        )
    }
}

struct FaultyRef<M> {
    id: ActorId,
    target: Arc<dyn Deliver<M>>,
    faults: Faults,
}

/// Message metadata that makes the actor fail instead of handling the message. Wraps the message's
/// original metadata, if any.
struct FailingAttachment(Option<Arc<dyn Attachment>>);

impl Attachment for FailingAttachment {
    fn inner(&self) -> Option<&dyn Attachment> {
        self.0.as_deref()
    }

    fn on_start(&self, instance: u32) -> StartDecision {
        match self.inner().map(|inner| inner.on_start(instance)) {
            None | Some(StartDecision::Proceed) => StartDecision::InjectFault,
            Some(other) => other,
        }
    }
}

fn dead_letter<M: Send + 'static>(target: &dyn Deliver<M>, reason: DeadLetterReason, message: M) {
    let variant = type_name::<M>();
    let sink = &target.environment().dead_letters;
    sink.record(|| target.path(), variant, reason, Some(message));
}

impl<M: Send + 'static> FaultyRef<M> {
    /// Applies the fault scheduled for the next message, if any. `deliver` performs the normal
    /// delivery.
    fn deliver_with_fault(
        &self,
        mut envelope: Envelope<M>,
        deliver: impl FnOnce(Envelope<M>) -> Result<(), Undelivered<M>>,
        release_reservation: impl FnOnce(),
    ) -> Result<(), Undelivered<M>> {
        let fault = self.faults.next_fault();
        match fault {
            None | Some(Fault::Fail) => {
                if matches!(fault, Some(Fault::Fail)) {
                    envelope.attachment = Some(Arc::new(FailingAttachment(envelope.attachment)));
                }

                let result = deliver(envelope);
                if result.is_err() {
                    self.faults.roll_back(fault);
                }
                result
            }
            Some(Fault::Drop) => {
                release_reservation();
                dead_letter(&*self.target, DeadLetterReason::Lost, envelope.message);
                Ok(())
            }
            Some(Fault::Delay(delay)) => {
                release_reservation();
                let target = Arc::clone(&self.target);
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    // The send has already returned, so record the dead letter and fail the ask
                    // here.
                    if let Err(Undelivered::Refused(refused)) = target.push(envelope) {
                        let Refused { envelope, reason } = refused;
                        if let Some(attachment) = &envelope.attachment {
                            attachment.on_refused(reason);
                        }
                        dead_letter(&*target, reason.dead_letter_reason(), envelope.message);
                    }
                });

                Ok(())
            }
        }
    }
}

impl<M: Send + 'static> Forwarder for FaultyRef<M> {
    fn own_id(&self) -> ActorId {
        self.id
    }

    fn target(&self) -> &dyn AnyActor {
        &*self.target
    }

    fn target_arc(&self) -> Arc<dyn AnyActor> {
        Arc::clone(&self.target) as _
    }
}

impl<M: Send + 'static> Deliver<M> for FaultyRef<M> {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.deliver_with_fault(envelope, |envelope| self.target.push(envelope), || {})
    }

    fn push_cooperative(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.deliver_with_fault(
            envelope,
            |envelope| self.target.push_cooperative(envelope),
            || {},
        )
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        self.target.poll_reserve(reservation, cx)
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        let shared_reservation = std::cell::RefCell::new(reservation);
        self.deliver_with_fault(
            envelope,
            |envelope| {
                self.target
                    .push_reserved(&mut shared_reservation.borrow_mut(), envelope)
            },
            || self.target.release(&mut shared_reservation.borrow_mut()),
        )
    }

    fn release(&self, reservation: &mut Reservation) {
        self.target.release(reservation);
    }
}
