//! The cell: what is behind a local reference, and what outlives the instances of an actor.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::head::{Head, Watchers, flag};
use super::ladder::{self, Rung};
use super::standstill;
use super::traced;
use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::failure::quietly;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{
    Envelope, Mailbox, News, Notice, Policy, Refusal, Refused, Removed, RemovedBy, Ticket,
};
use crate::refs::{ActorRef, Deliver, Subject, Undelivered, Watcher, WatcherId};
use crate::signal::Terminated;
use crate::time::Alarm;

/// Mailbox first: its lock and queue are what senders write, so the flags that the message loop
/// reads for each message lie on other cache lines, at the far end of the head.
#[repr(C)]
pub(crate) struct Cell<M> {
    pub(crate) mailbox: Mailbox<M>,
    pub(crate) head: Head,
    describe: fn(&M) -> &'static str,
}

/// A cell of whatever messages, for the tree.
pub(crate) trait Resident: Subject {
    fn head(&self) -> &Head;

    /// For the end of the cell, which nobody else has a reference to then.
    fn head_mut(&mut self) -> &mut Head;

    /// Lets `wake` reach the actor's task, which is being polled.
    fn register(&self, cx: &Context<'_>);

    /// Wakes the actor to look at its control lane.
    fn wake(&self);

    /// Takes no more messages from now on.
    fn close_mailbox(&self);

    /// Buries what is queued in a closed mailbox.
    fn drain_mailbox(&self);

    /// Counts what the actor's task has taken or stashed, for a task that is stuck: the messages
    /// themselves are out of reach until it goes on.
    fn write_off(&self);

    /// Queued messages and capacity.
    fn fill(&self) -> (usize, usize);

    /// How many messages its mailbox has shed.
    fn shed(&self) -> u64;

    /// A reference to it, as `ActorRef<M>`, for a typed look-up.
    fn any_ref(self: Arc<Self>) -> Box<dyn std::any::Any + Send>;
}

impl<M: Send + 'static> Cell<M> {
    /// `describe` is the actor's own.
    #[inline(never)]
    pub(crate) fn new(
        policy: Policy<M>,
        head: Head,
        describe: fn(&M) -> &'static str,
    ) -> Arc<Self> {
        Arc::new(Self {
            mailbox: Mailbox::new(policy),
            head,
            describe,
        })
    }

    /// Returns the cell as a trait object.
    ///
    /// Use this and the next two methods instead of a cast: every codegen unit that contains a cast
    /// gets its own copy of the vtable and of the cell's drop glue.
    #[inline(never)]
    pub(crate) fn to_resident(self: &Arc<Self>) -> Arc<dyn Resident> {
        Arc::clone(self) as _
    }

    #[inline(never)]
    pub(crate) fn to_alarm(self: &Arc<Self>) -> Arc<dyn Alarm> {
        Arc::clone(self) as _
    }

    #[inline(never)]
    pub(crate) fn into_ref(self: Arc<Self>) -> ActorRef<M> {
        ActorRef::new(self)
    }

    /// A description of a message; the user's code may panic.
    pub(crate) fn describe(&self, message: &M) -> &'static str {
        describe_or(std::any::type_name::<M>(), &|| (self.describe)(message))
    }

    /// Counts a message that was not handled, and tells its asker.
    #[cold]
    pub(crate) fn bury(&self, envelope: Envelope<M>, why: Refusal, reason: DeadLetterReason) {
        let Envelope {
            message,
            attachment,
        } = envelope;
        let variant = self.describe(&message);
        if let Some(attachment) = &attachment {
            attachment.refuse(why);
        }
        let hub = &self.head.environment.dead_letters;
        hub.bury(|| self.head.path(), variant, reason, Some(message));
    }

    /// Buries the messages of a batch or a stash, in order.
    #[inline(never)]
    pub(crate) fn bury_taken(&self, mut taken: VecDeque<Envelope<M>>) {
        while let Some(envelope) = taken.pop_front() {
            self.bury_one_taken(envelope);
        }
    }

    /// Buries a message that the task had taken or stashed: counts it, unless that was done when
    /// the actor was given up.
    fn bury_one_taken(&self, envelope: Envelope<M>) {
        if self.head.vitals.custody.claim() {
            return self.bury(envelope, Refusal::Stopped, DeadLetterReason::Stopped);
        }
        debug_assert!(self.head.has(flag::FINISHING), "else nobody has counted it");
        let Envelope {
            message,
            attachment,
        } = envelope;
        if let Some(attachment) = &attachment {
            attachment.refuse(Refusal::Stopped);
        }
        quietly(move || drop(message));
    }

    /// Delivers a notice behind what is queued.
    pub(crate) fn notify(&self, notice: Notice<M>) {
        self.mailbox.notify(notice);
        // The end was noted before the last notices were taken out: either that found this one, or
        // this finds the end.
        if self.head.ended().is_some() {
            self.drain_mailbox();
        }
    }

    /// Records the sender's span if the actor traces its messages.
    #[inline]
    fn with_span(&self, mut envelope: Envelope<M>) -> Envelope<M> {
        if self.head.spec.traced {
            traced::note(&mut envelope.attachment);
        }
        envelope
    }

    #[inline]
    fn pushed(&self, pushed: Result<Option<Removed<M>>, Refused<M>>) -> Result<(), Undelivered<M>> {
        match pushed {
            Ok(None) => Ok(()),
            Ok(Some(removed)) => {
                self.bury_removed(removed);
                Ok(())
            }
            Err(refused) => Err(refused.into()),
        }
    }

    #[cold]
    fn bury_removed(&self, mut removed: Removed<M>) {
        let (why, reason) = match removed.why {
            RemovedBy::Overflow => (Refusal::Overflow, DeadLetterReason::Overflow),
            RemovedBy::Displaced | RemovedBy::Coalesced => {
                (Refusal::Displaced, DeadLetterReason::Displaced)
            }
        };
        self.bury(removed.envelope, why, reason.clone());
        while let Some(envelope) = removed.more.pop_front() {
            self.bury(envelope, why, reason.clone());
        }
    }
}

impl<M: Send + 'static> Subject for Cell<M> {
    fn id(&self) -> ActorId {
        self.head.id
    }

    fn owner(&self) -> ActorId {
        self.head.id
    }

    fn actor(self: Arc<Self>) -> Arc<dyn Subject> {
        self
    }

    fn path(&self) -> ActorPath {
        self.head.path()
    }

    fn environment(&self) -> &Arc<Environment> {
        &self.head.environment
    }

    fn stop(self: Arc<Self>) {
        stop(&(self as _));
    }

    fn kill(self: Arc<Self>) {
        kill(&(self as _));
    }

    fn is_stopped(&self) -> bool {
        self.mailbox.is_closed()
    }

    fn progress(&self) -> (Option<u64>, usize) {
        let vitals = &self.head.vitals;
        let (queued, waiting) = self.mailbox.progress(&vitals.custody);
        let queued = queued.filter(|_| !vitals.stashes());
        (queued, waiting + usize::from(vitals.is_at_work()))
    }

    fn fullness(&self) -> f64 {
        self.mailbox.fullness()
    }

    fn watch(&self, watcher: Watcher) {
        self.head.watch(watcher);
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.head.unwatch(watcher);
    }

    fn waits_for(&self, other: Arc<dyn Subject>) {
        waits_for(self, other);
    }

    fn waiting(&self) -> Vec<Arc<dyn Subject>> {
        self.head.waiting()
    }

    fn waited_for(&self, address: usize) {
        self.head.waited_for(address);
    }
}

impl<M: Send + 'static> Deliver<M> for Cell<M> {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.pushed(self.mailbox.push(self.with_span(envelope)))
    }

    fn push_in_turn(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.pushed(self.mailbox.push_in_turn(self.with_span(envelope)))
    }

    fn tell(&self, message: M) -> Result<(), Undelivered<M>> {
        if self.head.spec.traced {
            return self.push_in_turn(Envelope::plain(message));
        }
        self.pushed(self.mailbox.tell(message))
    }

    fn poll_reserve(&self, ticket: &mut Ticket, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.mailbox.poll_reserve(ticket, cx)
    }

    fn push_reserved(
        &self,
        ticket: &mut Ticket,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        self.pushed(self.mailbox.push_reserved(ticket, self.with_span(envelope)))
    }

    fn release(&self, ticket: &mut Ticket) {
        self.mailbox.release(ticket);
    }
}

/// The alarm of an actor's timers.
impl<M: Send + 'static> Alarm for Cell<M> {
    fn ring(self: Arc<Self>) {
        self.head.raise(flag::TIMER);
        self.mailbox.wake_consumer();
    }
}

impl<M: Send + 'static> Resident for Cell<M> {
    fn head(&self) -> &Head {
        &self.head
    }

    fn head_mut(&mut self) -> &mut Head {
        &mut self.head
    }

    fn register(&self, cx: &Context<'_>) {
        self.mailbox.register(cx);
    }

    fn wake(&self) {
        self.mailbox.wake_consumer();
    }

    fn close_mailbox(&self) {
        self.mailbox.close();
    }

    fn drain_mailbox(&self) {
        while let Some(envelope) = self.mailbox.drain_one() {
            self.bury(envelope, Refusal::Stopped, DeadLetterReason::Stopped);
        }
        for notice in self.mailbox.take_notices() {
            if notice.is_replaced() {
                notice.discard();
            } else if let News::Message(message) = notice.news {
                let envelope = Envelope::plain(message);
                self.bury(envelope, Refusal::Stopped, DeadLetterReason::Stopped);
            }
        }
    }

    fn write_off(&self) {
        let taken = self.head.vitals.custody.claim_all() + self.mailbox.let_go();
        self.head.write_off(taken, std::any::type_name::<M>());
    }

    fn fill(&self) -> (usize, usize) {
        self.mailbox.fill()
    }

    fn shed(&self) -> u64 {
        self.mailbox.shed()
    }

    fn any_ref(self: Arc<Self>) -> Box<dyn std::any::Any + Send> {
        Box::new(ActorRef::new(self as Arc<dyn Deliver<M>>))
    }
}

// The bodies of `Cell` methods that do not need the message type, so that they are compiled once.
impl Head {
    fn watch(&self, watcher: Watcher) {
        let reason = {
            let mut watchers = self.watchers.lock();
            match &mut *watchers {
                Watchers::Alive(watching) => {
                    let watching = watching.get_or_insert_default();
                    let replaced = watching.insert(watcher.id, watcher.tell);
                    drop(watchers);
                    // With the message of a `watch_with`.
                    quietly(move || drop(replaced));
                    return;
                }
                Watchers::Ended(reason) => reason.clone(),
            }
        };
        (watcher.tell)(Terminated {
            id: self.id,
            path: self.path(),
            reason,
        });
    }

    fn unwatch(&self, watcher: WatcherId) {
        let removed = match &mut *self.watchers.lock() {
            Watchers::Alive(slot) => {
                let removed = slot.as_mut().and_then(|watching| watching.remove(&watcher));
                if slot.as_ref().is_some_and(|watching| watching.is_empty()) {
                    *slot = None;
                }
                removed
            }
            Watchers::Ended(_) => None,
        };
        // With the message of a `watch_with`.
        quietly(move || drop(removed));
    }

    fn waiting(&self) -> Vec<Arc<dyn Subject>> {
        self.waits.lock().all().to_vec()
    }

    fn waited_for(&self, address: usize) {
        let other = self.waits.lock().end(address);
        drop(other);
    }

    fn write_off(&self, messages: usize, message_type: &'static str) {
        let hub = &self.environment.dead_letters;
        for _ in 0..messages {
            let reason = DeadLetterReason::Stopped;
            hub.bury_consumed(&|| self.path(), message_type, message_type, reason);
        }
    }
}

fn stop(cell: &Arc<dyn Resident>) {
    if !cell.head().has(flag::STOP | flag::KILL) {
        ladder::climb(cell, Rung::Stopping, flag::STOP);
    }
    cell.close_mailbox();
}

fn kill(cell: &Arc<dyn Resident>) {
    if !cell.head().has(flag::KILL) {
        ladder::climb(cell, Rung::Killing, flag::KILL);
    }
    cell.close_mailbox();
}

fn waits_for(cell: &dyn Resident, other: Arc<dyn Subject>) {
    cell.head().waits.lock().begin(other);
    standstill::look_again(cell);
}

fn describe_or(fallback: &'static str, describe: &dyn Fn() -> &'static str) -> &'static str {
    crate::failure::caught(describe).unwrap_or(fallback)
}
