//! Type-erased access to an actor and its context.
//!
//! Starting, supervising and stopping an actor go through [`ErasedActor`], so that code is compiled
//! once instead of once per actor type. Only the message loop uses the concrete type.
//!
//! # Design
//!
//! Type erasure, including boxing each task before it is passed to tokio, costs two extra
//! allocations per spawn.

use std::any::Any;
use std::sync::Arc;
use std::task::{self, Poll};

use futures::future::BoxFuture;

use crate::behavior::{Actor, Context, Passivation, SelfStop, Tasks};
use crate::failure::{ActorResult, Failure};
use crate::mailbox::Attachment;
use crate::refs::Branch;
use crate::signal::{Signal, StopReason};

/// The state of an actor's task that depends on the actor's type.
pub(super) struct TypedState<A: Actor> {
    pub(super) ctx: Context<A>,
    pub(super) instance: Option<A>,
}

/// One of the two hooks that run when an instance stops.
#[derive(Clone, Copy)]
pub(super) enum StopHook {
    Stopping,
    Stopped,
}

impl StopHook {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
        }
    }
}

/// The operations that the lifecycle code needs from [`TypedState`].
///
/// Every method is compiled for every actor type, so logic belongs in the callers. The hooks
/// return `None` if there is no instance.
pub(super) trait ErasedActor: Send {
    fn started(&mut self) -> Option<BoxFuture<'_, ActorResult>>;

    fn signal(&mut self, signal: Signal) -> Option<BoxFuture<'_, ActorResult>>;

    fn stop_hook(
        &mut self,
        hook: StopHook,
        reason: StopReason,
    ) -> Option<BoxFuture<'_, ActorResult>>;

    fn has_instance(&self) -> bool;

    fn instance(&mut self) -> Option<&mut dyn Any>;

    /// Stores the output of an async constructor.
    fn set_instance(&mut self, instance: Box<dyn Any + Send>);

    /// Returns whether there is an instance, and dropping it runs any code.
    fn has_destructor(&self) -> bool;

    /// Runs the instance's destructor, which may panic.
    fn drop_instance(&mut self);

    /// Increments the number that identifies the actor's current instance, so that results of
    /// background tasks started by earlier instances are skipped.
    fn next_instance(&mut self);

    fn is_first_instance(&self) -> bool;

    fn message_type(&self) -> &'static str;

    /// Returns the number of dequeued messages that are ready to be handled.
    fn batch_len(&self) -> usize;

    /// Waits for a message. Returns `false` if the mailbox is empty and closed.
    fn poll_has_work(&self, cx: &task::Context<'_>) -> Poll<bool>;

    /// Returns whether the batch or the stash holds a message.
    fn has_dequeued(&self) -> bool;

    /// Returns whether the actor has ever used a timer, a task, a stream, a watch or the stash.
    fn has_extras(&self) -> bool;

    fn has_one_shot_timer(&self) -> bool;

    /// Records the messages in the batch and the stash as dead letters.
    fn dead_letter_dequeued(&mut self);

    /// Removes the `VecDeque` of the envelopes in the batch, all of which must count as dequeued.
    fn take_batch(&mut self) -> Box<dyn Any + Send>;

    /// Returns the instance's background tasks, if it has ever had any.
    fn tasks(&mut self) -> Option<&mut Tasks>;

    // The remaining methods forward to the `Context` members of the same name.

    fn on_started(&mut self);

    fn self_stop(&self) -> Option<SelfStop>;

    fn finish_reason(&self) -> Option<&str>;

    fn take_pending_failure(&mut self) -> Option<Failure>;

    fn request_passivation(&mut self, passivation: Passivation);

    fn poll_passivation(
        &mut self,
        passivation: Passivation,
        cx: &mut task::Context<'_>,
    ) -> Poll<()>;

    fn queue_ticks(&mut self);

    fn dead_letter_timers(&mut self);

    fn unstash_all(&mut self);

    fn on_message_end(&mut self, attachment: Arc<dyn Attachment>);

    fn clear_instance_state(&mut self);

    fn cancel_watches(&mut self, predicate: &dyn Fn(Branch, bool) -> bool);

    fn unwatch_all(&mut self);
}

impl<A: Actor> ErasedActor for TypedState<A> {
    fn started(&mut self) -> Option<BoxFuture<'_, ActorResult>> {
        let instance = self.instance.as_mut()?;
        Some(Box::pin(instance.started(&mut self.ctx)))
    }

    fn signal(&mut self, signal: Signal) -> Option<BoxFuture<'_, ActorResult>> {
        let instance = self.instance.as_mut()?;
        Some(Box::pin(instance.signal(signal, &mut self.ctx)))
    }

    fn stop_hook(
        &mut self,
        hook: StopHook,
        reason: StopReason,
    ) -> Option<BoxFuture<'_, ActorResult>> {
        let instance = self.instance.as_mut()?;
        Some(match hook {
            StopHook::Stopping => Box::pin(instance.stopping(reason, &mut self.ctx)),
            StopHook::Stopped => Box::pin(instance.stopped(reason, &mut self.ctx)),
        })
    }

    fn has_instance(&self) -> bool {
        self.instance.is_some()
    }

    fn instance(&mut self) -> Option<&mut dyn Any> {
        Some(self.instance.as_mut()?)
    }

    fn set_instance(&mut self, instance: Box<dyn Any + Send>) {
        self.instance = instance.downcast().ok().map(|instance| *instance);
    }

    fn has_destructor(&self) -> bool {
        std::mem::needs_drop::<A>() && self.instance.is_some()
    }

    fn drop_instance(&mut self) {
        self.instance = None;
    }

    fn next_instance(&mut self) {
        self.ctx.instance += 1;
    }

    fn is_first_instance(&self) -> bool {
        self.ctx.instance == 0
    }

    fn message_type(&self) -> &'static str {
        std::any::type_name::<A::Msg>()
    }

    fn batch_len(&self) -> usize {
        self.ctx.batch.len()
    }

    fn poll_has_work(&self, cx: &task::Context<'_>) -> Poll<bool> {
        self.ctx.cell.mailbox.poll_has_work(cx)
    }

    fn has_dequeued(&self) -> bool {
        self.ctx.batch.holds_messages() || self.ctx.stash_len() > 0
    }

    fn has_extras(&self) -> bool {
        self.ctx.extras.is_some()
    }

    fn has_one_shot_timer(&self) -> bool {
        let extras = self.ctx.extras.as_ref();
        extras.is_some_and(|extras| extras.timers.has_one_shot())
    }

    fn dead_letter_dequeued(&mut self) {
        let ctx = &mut self.ctx;

        // Part of the batch still counts as queued.
        let released = ctx.cell.mailbox.release_batch();
        ctx.cell.header.stats.dequeued.add(released);
        ctx.cell.dead_letter_dequeued(ctx.batch.take_all());

        let stash = ctx.take_stash();
        ctx.cell.dead_letter_dequeued(stash);
    }

    fn take_batch(&mut self) -> Box<dyn Any + Send> {
        Box::new(self.ctx.batch.take_all())
    }

    fn tasks(&mut self) -> Option<&mut Tasks> {
        Some(&mut self.ctx.extras.as_mut()?.tasks)
    }

    fn on_started(&mut self) {
        self.ctx.on_started();
    }

    fn self_stop(&self) -> Option<SelfStop> {
        self.ctx.self_stop
    }

    fn finish_reason(&self) -> Option<&str> {
        self.ctx.finish_reason()
    }

    fn take_pending_failure(&mut self) -> Option<Failure> {
        self.ctx.take_pending_failure()
    }

    fn request_passivation(&mut self, passivation: Passivation) {
        self.ctx.request_passivation(passivation);
    }

    fn poll_passivation(
        &mut self,
        passivation: Passivation,
        cx: &mut task::Context<'_>,
    ) -> Poll<()> {
        self.ctx.poll_passivation(passivation, cx)
    }

    fn queue_ticks(&mut self) {
        self.ctx.queue_ticks();
    }

    fn dead_letter_timers(&mut self) {
        self.ctx.dead_letter_timers();
    }

    fn unstash_all(&mut self) {
        self.ctx.unstash_all();
    }

    fn on_message_end(&mut self, attachment: Arc<dyn Attachment>) {
        self.ctx.on_message_end(attachment);
    }

    fn clear_instance_state(&mut self) {
        self.ctx.clear_instance_state();
    }

    fn cancel_watches(&mut self, predicate: &dyn Fn(Branch, bool) -> bool) {
        self.ctx.cancel_watches(predicate);
    }

    fn unwatch_all(&mut self) {
        self.ctx.unwatch_all();
    }
}
