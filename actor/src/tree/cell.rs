//! The actor cell: the state behind a local reference, which outlives the actor's instances.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use greenroom_resilience::logging;

use super::cell_header::{CellHeader, Watchers, flag};
use super::insiders::is_insider;
use super::stop_timer;
use super::termination::{self, StopStage};
use super::wait_graph;
use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::failure::suppress_panic;
use crate::id::{ActorId, ActorPath};
use crate::lost_work::Loss;
use crate::mailbox::{
    Attachment, Envelope, Evicted, EvictionReason, Mailbox, MailboxPolicy, QueuedSignal,
    RefusalReason, Refused, Reservation, SignalPayload, SupersededFlag, attach_current_span,
};
use crate::refs::{
    ActorRef, AnyActor, Branch, Deliver, StartClaims, Undelivered, WaitTarget, Watcher, WatcherId,
};
use crate::signal::{Signal, StopReason, Terminated};
use crate::supervision::RestartType;
use crate::time::TimerCallback;
use crate::watchdog::{Monitored, Watchdog};

/// The shared state of one actor.
///
/// The mailbox comes first because senders write to its lock and queue. The flags that the message
/// loop reads for each message are at the end of the header, on other cache lines.
#[repr(C)]
pub(crate) struct ActorCell<M> {
    pub(crate) mailbox: Mailbox<M>,
    pub(crate) header: CellHeader,
    describe: fn(&M) -> &'static str,
}

/// An [`ActorCell`] with its message type erased, as stored in the supervision tree.
pub(crate) trait AnyCell: AnyActor + Monitored {
    fn header(&self) -> &CellHeader;

    /// Returns the header mutably. Used when dropping a cell that has no other references.
    fn header_mut(&mut self) -> &mut CellHeader;

    /// Registers the waker of the actor's task for `wake`. Must be called from that task.
    fn register_waker(&self, cx: &Context<'_>);

    /// Wakes the actor's task, so that it checks its control flags.
    fn wake(&self);

    /// Tells the pool, if the actor is a worker, that it is not free for a job.
    fn stop_waiting_for_jobs(&self);

    /// Makes the mailbox reject all further messages.
    fn close_mailbox(&self);

    /// Makes the mailbox reject further messages, except those of insiders.
    fn start_draining(&self);

    /// Returns whether the mailbox rejects all messages, also those of insiders.
    fn is_closed(&self) -> bool;

    /// Returns whether the mailbox is closed and empty.
    fn is_drained(&self) -> bool;

    /// Returns whether neither a message nor a signal is queued.
    fn is_mailbox_empty(&self) -> bool;

    /// Closes the mailbox if nothing is queued, and returns whether it did.
    fn close_mailbox_if_empty(&self) -> bool;

    /// Queues `signal` behind the messages that are currently queued.
    fn push_lifecycle_signal(&self, signal: Signal, superseded: SupersededFlag);

    /// Queues the place of the `ChildRestarted` signal of `child`.
    fn push_child_restarted(&self, child: ActorId);

    /// Records the messages in the closed mailbox as dead letters.
    fn drain_mailbox(&self);

    /// Counts the messages that a stuck task has dequeued or stashed as dead letters. The messages
    /// themselves are inaccessible until the task resumes.
    fn record_abandoned_messages(&self);

    /// Returns the number of queued messages and the mailbox's capacity.
    fn len_and_capacity(&self) -> (usize, usize);

    /// Returns the number of messages that the mailbox has shed.
    fn shed_count(&self) -> u64;

    /// Returns the name of the type of the actor's messages.
    #[cfg(feature = "axum")]
    fn message_type(&self) -> &'static str;

    /// Returns a boxed `ActorRef<M>` to this actor, which a typed lookup can downcast.
    fn into_any_ref(self: Arc<Self>) -> Box<dyn std::any::Any + Send>;
}

impl<M: Send + 'static> ActorCell<M> {
    /// Creates a cell. `describe` is the actor's `Actor::describe`.
    #[inline(never)]
    pub(crate) fn new(
        policy: MailboxPolicy<M>,
        header: CellHeader,
        describe: fn(&M) -> &'static str,
    ) -> Arc<Self> {
        Arc::new(Self {
            mailbox: Mailbox::new(policy),
            header,
            describe,
        })
    }

    /// Returns the cell as a trait object.
    ///
    /// Use this and the next two methods instead of a cast: every codegen unit that contains a cast
    /// gets its own copy of the vtable and of the cell's drop glue.
    #[inline(never)]
    pub(crate) fn to_any_cell(self: &Arc<Self>) -> Arc<dyn AnyCell> {
        Arc::clone(self) as _
    }

    #[inline(never)]
    pub(crate) fn to_timer_callback(self: &Arc<Self>) -> Arc<dyn TimerCallback> {
        Arc::clone(self) as _
    }

    #[inline(never)]
    pub(crate) fn into_ref(self: Arc<Self>) -> ActorRef<M> {
        ActorRef::new(self)
    }

    /// Returns the name of `message`, or its type name if the user's `describe` panics.
    pub(crate) fn describe(&self, message: &M) -> &'static str {
        describe_or(std::any::type_name::<M>(), &|| (self.describe)(message))
    }

    /// Records an unhandled message as a dead letter, and reports `refusal` to its metadata
    /// (`Attachment`), which fails its ask, if any.
    #[cold]
    pub(crate) fn dead_letter(
        &self,
        envelope: Envelope<M>,
        refusal: RefusalReason,
        reason: DeadLetterReason,
    ) {
        let Envelope {
            message,
            attachment,
        } = envelope;
        let variant = self.describe(&message);

        self.header
            .refuse(attachment.as_deref(), refusal, std::any::type_name::<M>());

        let sink = &self.header.environment.dead_letters;
        sink.record(|| self.header.path(), variant, reason, Some(message));
    }

    /// Records the messages of a batch or a stash as dead letters, in order.
    #[inline(never)]
    pub(crate) fn dead_letter_dequeued(&self, mut dequeued: VecDeque<Envelope<M>>) {
        while let Some(envelope) = dequeued.pop_front() {
            self.dead_letter_one_dequeued(envelope);
        }
    }

    /// Drops a message that the task had dequeued or stashed. Records it as a dead letter, unless
    /// it was already counted when the actor was abandoned.
    fn dead_letter_one_dequeued(&self, envelope: Envelope<M>) {
        if self.header.stats.dequeued.claim() {
            self.dead_letter(envelope, RefusalReason::Stopped, DeadLetterReason::Stopped);
            return;
        }

        debug_assert!(
            self.header.has_flag(flag::FINALIZING),
            "only abandoning the actor may have claimed this message"
        );

        let Envelope {
            message,
            attachment,
        } = envelope;

        if let Some(attachment) = &attachment {
            attachment.on_refused(RefusalReason::Stopped);
        }

        suppress_panic(move || drop(message));
    }

    /// Queues a signal behind the messages that are currently queued.
    pub(crate) fn push_signal(&self, signal: QueuedSignal<M>) {
        self.mailbox.push_signal(signal);
        // `finalize` sets the stop reason before it last drains the signals, so either that drain
        // sees this signal or this check sees the stop reason.
        if self.header.stop_reason().is_some() {
            self.drain_mailbox();
        }
    }

    /// Records the sender's span if the actor traces its messages.
    #[inline]
    fn with_span(&self, mut envelope: Envelope<M>) -> Envelope<M> {
        if self.header.traced {
            attach_current_span(&mut envelope.attachment);
        }
        envelope
    }

    #[inline]
    fn handle_push_result(
        &self,
        result: Result<Option<Evicted<M>>, Refused<M>>,
    ) -> Result<(), Undelivered<M>> {
        match result {
            Ok(None) => Ok(()),
            Ok(Some(evicted)) => {
                self.dead_letter_evicted(evicted);
                Ok(())
            }
            Err(refused) => self.handle_refused(refused),
        }
    }

    /// Queues the message after all if the mailbox is draining and the sender is an insider. This
    /// comes second, so that the fast path need not know the sender.
    #[cold]
    fn handle_refused(&self, refused: Refused<M>) -> Result<(), Undelivered<M>> {
        if refused.reason != RefusalReason::Stopped || !is_insider(&self.header) {
            return Err(refused.into());
        }

        if let Some(evicted) = self.mailbox.push_from_insider(refused.envelope)? {
            self.dead_letter_evicted(evicted);
        }
        Ok(())
    }

    #[cold]
    fn dead_letter_evicted(&self, mut evicted: Evicted<M>) {
        let (refusal, reason) = match evicted.reason {
            EvictionReason::Overflow => (RefusalReason::Overflow, DeadLetterReason::Overflow),
            EvictionReason::Displaced | EvictionReason::Coalesced => {
                (RefusalReason::Displaced, DeadLetterReason::Displaced)
            }
        };

        self.dead_letter(evicted.envelope, refusal, reason.clone());
        while let Some(envelope) = evicted.additional.pop_front() {
            self.dead_letter(envelope, refusal, reason.clone());
        }
    }
}

impl<M: Send + 'static> AnyActor for ActorCell<M> {
    fn id(&self) -> ActorId {
        self.header.id
    }

    fn owner_id(&self) -> ActorId {
        self.header.id
    }

    fn into_owner(self: Arc<Self>) -> Arc<dyn AnyActor> {
        self
    }

    fn path(&self) -> ActorPath {
        self.header.path()
    }

    fn environment(&self) -> &Arc<Environment> {
        &self.header.environment
    }

    fn stop(self: Arc<Self>) {
        stop(&(self as _));
    }

    fn kill(self: Arc<Self>) {
        kill(&(self as _));
    }

    fn restart(self: Arc<Self>) {
        restart(&*self);
    }

    fn is_stopped(&self) -> bool {
        !self.mailbox.admits(&|| false)
    }

    fn admits_sender(&self) -> bool {
        self.mailbox.admits(&|| is_insider(&self.header))
    }

    fn record_sent_to_ancestor(&self) {
        self.header.set_flags(flag::SENT_TO_ANCESTOR);
    }

    fn progress(&self) -> (Option<u64>, usize) {
        let stats = &self.header.stats;
        let (total_enqueued, pending) = self.mailbox.progress(&stats.dequeued);

        // An actor that stashes messages may handle them out of order.
        let total_enqueued = if stats.has_stashed() {
            None
        } else {
            total_enqueued
        };
        let in_progress = usize::from(stats.is_active());
        (total_enqueued, pending + in_progress)
    }

    fn utilization(&self) -> f64 {
        self.mailbox.utilization()
    }

    fn watch(&self, watcher: Watcher) {
        self.header.watch(watcher);
    }

    fn poll_terminated(&self, cx: &Context<'_>) -> Option<Poll<StopReason>> {
        self.header.poll_terminated(cx)
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.header.unwatch(watcher);
    }

    fn branch_of(&self, supervisor: ActorId) -> Option<Branch> {
        self.header.branch_of(supervisor)
    }

    fn claims_while_starting(&self) -> Option<&StartClaims> {
        self.header.claims_while_starting()
    }

    fn add_wait_target(&self, target: Arc<WaitTarget>) {
        add_wait_target(self, target);
    }

    fn wait_targets(&self) -> Vec<Arc<WaitTarget>> {
        self.header.wait_targets()
    }

    fn remove_wait_target(&self, address: usize) {
        self.header.remove_wait_target(address);
    }
}

impl<M: Send + 'static> Deliver<M> for ActorCell<M> {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.handle_push_result(self.mailbox.push(self.with_span(envelope)))
    }

    fn push_cooperative(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.handle_push_result(self.mailbox.push_cooperative(self.with_span(envelope)))
    }

    fn tell(&self, message: M) -> Result<(), Undelivered<M>> {
        if self.header.traced {
            return self.push_cooperative(Envelope::new(message));
        }

        self.handle_push_result(self.mailbox.tell(message))
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        self.mailbox
            .poll_reserve(reservation, cx, &|| is_insider(&self.header))
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        let envelope = self.with_span(envelope);
        self.handle_push_result(self.mailbox.push_reserved(reservation, envelope))
    }

    fn release(&self, reservation: &mut Reservation) {
        self.mailbox.release(reservation);
    }

    #[cfg(feature = "remote")]
    fn recall(&self) -> VecDeque<Envelope<M>> {
        // A mailbox with lanes also returns the messages that only this instance may handle.
        let (kept, recalled): (VecDeque<_>, _) = self
            .mailbox
            .recall()
            .into_iter()
            .partition(Envelope::is_for_instance);
        for envelope in kept {
            if let Err(Undelivered::Refused(Refused { envelope, reason })) = self.push(envelope) {
                self.dead_letter(envelope, reason, reason.dead_letter_reason());
            }
        }

        recalled
    }
}

/// Notifies the actor that one of its timers is due.
impl<M: Send + 'static> TimerCallback for ActorCell<M> {
    fn fire(self: Arc<Self>) {
        self.header.set_flags(flag::TIMER);
        self.mailbox.wake_consumer();
    }
}

impl<M: Send + 'static> Monitored for ActorCell<M> {
    fn reported_path(&self) -> ActorPath {
        self.header.path()
    }

    fn watchdog(&self) -> &Arc<Watchdog> {
        &self.header.environment.watchdog
    }

    fn slow_handler_threshold(&self) -> Option<Duration> {
        self.header.settings()?.slow_handler_threshold
    }
}

impl<M: Send + 'static> AnyCell for ActorCell<M> {
    fn header(&self) -> &CellHeader {
        &self.header
    }

    fn header_mut(&mut self) -> &mut CellHeader {
        &mut self.header
    }

    fn register_waker(&self, cx: &Context<'_>) {
        self.mailbox.register_waker(cx);
    }

    fn wake(&self) {
        self.mailbox.wake_consumer();
    }

    fn stop_waiting_for_jobs(&self) {
        self.mailbox.stop_waiting_for_jobs();
    }

    fn close_mailbox(&self) {
        self.mailbox.close();
    }

    fn start_draining(&self) {
        self.mailbox.start_draining();
    }

    fn is_closed(&self) -> bool {
        !self.mailbox.admits(&|| true)
    }

    fn is_drained(&self) -> bool {
        self.mailbox.is_drained()
    }

    fn is_mailbox_empty(&self) -> bool {
        self.mailbox.is_empty()
    }

    fn close_mailbox_if_empty(&self) -> bool {
        self.mailbox.close_if_empty()
    }

    fn push_lifecycle_signal(&self, signal: Signal, superseded: SupersededFlag) {
        self.push_signal(QueuedSignal {
            payload: SignalPayload::Lifecycle(Box::new(signal)),
            superseded: Some(superseded),
        });
    }

    fn push_child_restarted(&self, child: ActorId) {
        self.push_signal(QueuedSignal {
            payload: SignalPayload::ChildRestarted(child),
            superseded: None,
        });
    }

    fn drain_mailbox(&self) {
        while let Some(envelope) = self.mailbox.drain_one() {
            self.dead_letter(envelope, RefusalReason::Stopped, DeadLetterReason::Stopped);
        }

        for signal in self.mailbox.take_signals() {
            if signal.is_superseded() {
                signal.discard();
            } else if let SignalPayload::Message(message) = signal.payload {
                let envelope = Envelope::new(message);
                self.dead_letter(envelope, RefusalReason::Stopped, DeadLetterReason::Stopped);
            }
        }
    }

    fn record_abandoned_messages(&self) {
        let dequeued = self.header.stats.dequeued.claim_all() + self.mailbox.release_batch();
        self.header
            .record_abandoned_messages(dequeued, std::any::type_name::<M>());
    }

    fn len_and_capacity(&self) -> (usize, usize) {
        self.mailbox.len_and_capacity()
    }

    fn shed_count(&self) -> u64 {
        self.mailbox.shed_count()
    }

    #[cfg(feature = "axum")]
    fn message_type(&self) -> &'static str {
        std::any::type_name::<M>()
    }

    fn into_any_ref(self: Arc<Self>) -> Box<dyn std::any::Any + Send> {
        Box::new(ActorRef::new(self as Arc<dyn Deliver<M>>))
    }
}

// The bodies of `ActorCell` methods that do not need the message type, so that they are compiled
// only once.
impl CellHeader {
    /// Tells the metadata of an accepted message that it will not be handled, and records the loss.
    fn refuse(
        &self,
        attachment: Option<&dyn Attachment>,
        refusal: RefusalReason,
        message_type: &'static str,
    ) {
        // An ask whose caller has left would not have been handled anyway.
        let is_wanted = attachment.is_none_or(|attachment| !attachment.is_finished());
        if refusal == RefusalReason::Stopped && is_wanted {
            self.record_loss_unless_tolerated(message_type, Loss::DroppedMessage);
        }

        if let Some(attachment) = attachment {
            attachment.on_refused(refusal);
        }
    }

    fn watch(&self, watcher: Watcher) {
        let reason = {
            let mut watchers = self.links().watchers.lock();
            match &mut *watchers {
                Watchers::Alive { callbacks, .. } => {
                    let callbacks = callbacks.get_or_insert_default();
                    let replaced = callbacks.insert(watcher.id, watcher.callback);
                    drop(watchers);
                    // The callback may own a `watch_with` message, whose destructor may panic.
                    suppress_panic(move || drop(replaced));
                    return;
                }
                Watchers::Terminated(reason) => reason.clone(),
            }
        };

        (watcher.callback)(Terminated {
            id: self.id,
            path: self.path(),
            reason,
        });
    }

    fn poll_terminated(&self, cx: &Context<'_>) -> Option<Poll<StopReason>> {
        // Wakers may run user code, so this one is cloned and dropped outside the lock.
        let mut waker = Some(cx.waker().clone());
        let mut watchers = self.links().watchers.lock();

        match &mut *watchers {
            Watchers::Terminated(reason) => Some(Poll::Ready(reason.clone())),
            Watchers::Alive {
                waiter: Some(waiter),
                ..
            } => waiter.will_wake(cx.waker()).then_some(Poll::Pending),
            Watchers::Alive { waiter, .. } => {
                *waiter = waker.take();
                Some(Poll::Pending)
            }
        }
    }

    fn unwatch(&self, watcher: WatcherId) {
        let removed = match &mut *self.links().watchers.lock() {
            Watchers::Alive {
                callbacks: slot, ..
            } => {
                let removed = slot
                    .as_mut()
                    .and_then(|callbacks| callbacks.remove(&watcher));

                if slot.as_ref().is_some_and(|callbacks| callbacks.is_empty()) {
                    *slot = None;
                }
                removed
            }
            Watchers::Terminated(_) => None,
        };

        // The callback may own a `watch_with` message, whose destructor may panic.
        suppress_panic(move || drop(removed));
    }

    fn branch_of(&self, supervisor: ActorId) -> Option<Branch> {
        let mut child = self;
        loop {
            let parent = child.parent.as_ref()?.header();
            if parent.id == supervisor {
                return Some(Branch {
                    child: child.id,
                    is_descendant: child.id != self.id,
                });
            }

            child = parent;
        }
    }

    fn wait_targets(&self) -> Vec<Arc<WaitTarget>> {
        match self.used_links() {
            Some(links) => links.wait_targets.lock().as_slice().to_vec(),
            None => Vec::new(),
        }
    }

    fn remove_wait_target(&self, address: usize) {
        let target = self.links().wait_targets.lock().remove(address);
        drop(target);
    }

    fn record_abandoned_messages(&self, count: usize, message_type: &'static str) {
        let sink = &self.environment.dead_letters;
        for _ in 0..count {
            let reason = DeadLetterReason::Stopped;
            sink.record_consumed(&|| self.path(), message_type, message_type, reason);
            self.record_loss_unless_tolerated(message_type, Loss::DroppedMessage);
        }
    }
}

fn stop(cell: &Arc<dyn AnyCell>) {
    stop_timer::start(cell);
    cell.start_draining();
}

fn kill(cell: &Arc<dyn AnyCell>) {
    let header = cell.header();
    if !header.has_flag(flag::KILL) {
        // The children that a kill reaches inherit this.
        let has_parent_forfeited = header
            .ancestors()
            .take(1)
            .any(|parent| parent.header().has_flag(flag::FORFEITED));
        if has_parent_forfeited || !header.environment.losses.is_recording() {
            header.set_flags(flag::FORFEITED);
        }

        termination::start_grace_period(cell, StopStage::Killing, flag::KILL);
    }
    cell.close_mailbox();
}

fn restart(cell: &dyn AnyCell) {
    let header = cell.header();
    if header.restart == RestartType::Temporary {
        logging::warn!(
            actor = %header.path(),
            "a temporary actor was told to restart, but gets no new instance; use `kill` to end it"
        );
        return;
    }

    header.set_flags(flag::RESTART);
    cell.wake();
}

fn add_wait_target(cell: &dyn AnyCell, target: Arc<WaitTarget>) {
    cell.header().links().wait_targets.lock().add(target);
    wait_graph::wake_halting_ancestors(cell);
}

fn describe_or(fallback: &'static str, describe: &dyn Fn() -> &'static str) -> &'static str {
    crate::failure::catch_panic(describe).unwrap_or(fallback)
}
