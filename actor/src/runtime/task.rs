//! The task of one actor, which runs its successive instances until the actor terminates.
//!
//! # Design
//!
//! Supervision also applies to an actor that is stopping, so one bad message does not lose those
//! behind it. It is restarted only while it has work left, and within its grace period. If it
//! terminates without a new instance, the reason is `Failed`.

use std::future::{Future, poll_fn};
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{self, Poll, ready};
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use greenroom_resilience::logging;

use super::erased_actor::{ErasedActor, TypedState};
use super::factory::{Construction, Factory, Instance};
use super::interrupt::{HookKind, Interrupt, interruptible};
use super::message_loop::{CurrentMessage, Exit};
use super::stop::StopHooks;
use crate::behavior::{Actor, Context, Passivation, SelfStop, Tasks};
use crate::dead_letters::DeadLetterReason;
use crate::failure::{Failure, catch_panic, suppress_panic};
use crate::lost_work::Loss;
use crate::mailbox::HandlerStatus;
use crate::signal::StopReason;
use crate::supervision::{InstanceHealth, RestartType};
use crate::time::instant_after;
use crate::tree::termination;
use crate::tree::{
    ActorCell, ActorState, AnyCell, ChildEventKind, Command, ControlEvent, Sampler, finalize, flag,
    group_restart_terminates, notify_parent, stop_children, wait_for_command,
};
use crate::watchdog::ActivityRecorder;

/// The action to take after an instance has exited.
enum AfterExit {
    /// Start a new instance.
    Start,
    /// Keep the failed actor instance, with its state, and continue handling messages.
    Resume,
    Terminate(StopReason),
}

/// The result of calling the factory.
struct Created {
    /// Whether this reactivates the actor.
    was_passivated: bool,
    /// The future that yields the instance, if the factory is async.
    construction: Option<Construction>,
}

/// The condition that a restarting actor waits for before it creates a new instance.
enum RestartWait {
    /// The end of the backoff delay.
    Backoff(Duration),
    /// In a group restart, the actor reports that it has stopped its instance, and then waits for
    /// the supervisor's command to start a new one.
    Supervisor,
}

/// A stopping actor's backoff is at most its grace period divided by this, so that a few failures
/// do not use up the time that it has for its work.
const STOPPING_BACKOFF_DIVISOR: u32 = 50;

/// Reports the result of the first start to the spawner.
type ReadySender = oneshot::Sender<Result<(), Failure>>;

/// How an actor gets its first instance.
pub(super) enum FirstStart<A> {
    /// Its task creates and starts one, and reports the result.
    Reported(ReadySender),
    /// Its task creates and starts one, and reports a failure to the supervisor.
    Supervised,
    /// The actor is passivated until its first message.
    OnFirstMessage,
    /// It has this instance, which needs no `started` hook.
    Done(A),
}

/// The state that is private to an actor's task.
pub(super) struct ActorTask<A: Actor> {
    pub(super) core: TaskCore,
    pub(super) typed: TypedState<A>,
}

/// The state of an actor's task that does not depend on the actor's type.
pub(super) struct TaskCore {
    pub(super) cell: Arc<dyn AnyCell>,
    pub(super) current: CurrentMessage,
    pub(super) sampler: Sampler,
    /// The channel that reports the first start to the spawner. `None` once it has been used, or if
    /// the spawner does not wait.
    ready: Option<ReadySender>,
}

/// A type-erased view of an [`ActorTask`], which implements everything but the message loop.
///
/// Its entry points return boxed futures. That keeps their state out of idle actors and their code
/// out of downstream crates.
pub(super) struct Lifecycle<'a> {
    pub(super) core: &'a mut TaskCore,
    pub(super) actor: &'a mut dyn ErasedActor,
}

impl<A: Actor> ActorTask<A> {
    pub(super) fn new(cell: Arc<ActorCell<A::Msg>>, start: FirstStart<A>) -> Self {
        let (state, ready, instance) = match start {
            FirstStart::Reported(ready) => (ActorState::Starting, Some(ready), None),
            FirstStart::Supervised => (ActorState::Starting, None, None),
            FirstStart::OnFirstMessage => (ActorState::Passivated, None, None),
            FirstStart::Done(instance) => (ActorState::Running, None, Some(instance)),
        };
        cell.header.stats.set_state(state);

        Self {
            core: TaskCore::new(cell.to_any_cell(), ready),
            typed: TypedState {
                ctx: Context::new(cell),
                instance,
            },
        }
    }

    // Inlining would copy the vtable and its drop glue into the codegen unit of each caller.
    #[inline(never)]
    pub(super) fn lifecycle(&mut self) -> Lifecycle<'_> {
        Lifecycle {
            core: &mut self.core,
            actor: &mut self.typed,
        }
    }

    /// Runs the actor until it terminates, creating each instance with `factory`.
    // Not an `async fn`, which would store `mut self` twice in the future.
    pub(super) fn run<F>(self, mut factory: F) -> impl Future<Output = ()> + Send
    where
        F: Factory<A>,
    {
        let mut actor_task = self;
        async move {
            loop {
                // No startup state is kept while the instance runs, so idle actors stay small.
                let exit = 'instance: {
                    if let Err(exit) =
                        poll_fn(|cx| actor_task.lifecycle().poll_activation(cx)).await
                    {
                        break 'instance exit;
                    }

                    // There is an instance if it was resumed, or was spawned as a value.
                    if actor_task.typed.instance.is_none()
                        && let Err(exit) = actor_task.start_instance(&mut factory).await
                    {
                        break 'instance exit;
                    }

                    match AssertUnwindSafe(actor_task.run_message_loop())
                        .catch_unwind()
                        .await
                    {
                        Ok(exit) => exit,
                        Err(payload) => Exit::Failed(Failure::from_panic(payload)),
                    }
                };

                if actor_task.lifecycle().try_terminate_at_once(&exit)
                    || actor_task.lifecycle().handle_exit(exit).await.is_break()
                {
                    return;
                }
            }
        }
    }

    /// Creates and starts an instance.
    fn start_instance(&mut self, factory: &mut impl Factory<A>) -> BoxFuture<'_, Result<(), Exit>> {
        let slot = &mut self.typed.instance;
        let created = self.core.create_instance(&mut || match factory.create() {
            Instance::Ready(instance) => {
                *slot = Some(instance);
                None
            }
            Instance::Pending(construction) => Some(construction),
        });

        self.lifecycle().start(created)
    }
}

impl TaskCore {
    fn new(cell: Arc<dyn AnyCell>, ready: Option<ReadySender>) -> Self {
        let recorder = ActivityRecorder::new(Arc::clone(&cell.header().activity));
        Self {
            current: CurrentMessage::new(cell.header().traced, recorder),
            cell,
            sampler: Sampler::default(),
            ready,
        }
    }

    /// Marks the actor as starting and runs its factory.
    fn create_instance(
        &mut self,
        factory: &mut dyn FnMut() -> Option<Construction>,
    ) -> Result<Created, Failure> {
        let header = self.cell.header();
        let was_passivated = header.stats.state() == ActorState::Passivated;
        if was_passivated {
            // A pending passivation request was meant for the previous instance.
            header.clear_flags(flag::PASSIVATION);
        }

        // The new instance fulfills every request to restart so far.
        header.clear_flags(flag::RESTART);
        header.stats.set_state(ActorState::Starting);
        // Cleared after the state is set, so that the actor never looks unused in between.
        header.clear_flags(flag::ACTIVATE);
        self.current.hook = HookKind::Start;

        // The watchdog reports only a start that nobody waits for. The spawner, or the sender of
        // the message that activates the actor, sees for itself that the start hangs.
        if self.ready.is_none() && !was_passivated {
            self.current.recorder.start_handler("started");
        } else {
            self.current.recorder.start_unreported("started");
        }

        let construction = catch_panic(factory)?;
        Ok(Created {
            was_passivated,
            construction,
        })
    }
}

impl<'a> Lifecycle<'a> {
    fn set_state(&self, state: ActorState) {
        self.core.cell.header().stats.set_state(state);
    }

    /// If the actor is passivated, waits until it has work to do.
    fn poll_activation(&mut self, cx: &task::Context<'_>) -> Poll<Result<(), Exit>> {
        let header = self.core.cell.header();
        if header.stats.state() != ActorState::Passivated {
            return Poll::Ready(Ok(()));
        }

        // Register the waker before checking the flags, so that no wakeup is lost.
        self.core.cell.register_waker(cx);
        self.core.sampler.end_slice(&header.stats);

        if header.has_flag(flag::KILL) {
            return Poll::Ready(Err(Exit::Killed));
        }

        if header.has_flag(flag::OVERDUE) {
            return Poll::Ready(Err(Exit::Overdue));
        }

        if header.has_flag(flag::HALT) {
            return Poll::Ready(Err(Exit::Halted { forced: false }));
        }

        if header.has_flag(flag::ACTIVATE) && !header.has_flag(flag::STOP) {
            return Poll::Ready(Ok(()));
        }

        let has_work = self.actor.batch_len() > 0 || ready!(self.actor.poll_has_work(cx));
        Poll::Ready(if has_work { Ok(()) } else { Err(Exit::Stopped) })
    }

    /// Waits for the instance of the factory that has just been called, and runs `started`.
    fn start(mut self, created: Result<Created, Failure>) -> BoxFuture<'a, Result<(), Exit>> {
        Box::pin(async move { self.run_started(created.map_err(Exit::StartFailed)?).await })
    }

    async fn run_started(&mut self, created: Created) -> Result<(), Exit> {
        let Created {
            was_passivated,
            construction,
        } = created;

        // A single future, so that user futures are also created and dropped inside `catch_unwind`.
        let started = async {
            if let Some(construction) = construction {
                let store = construction.map_ok(|instance| self.actor.set_instance(instance));
                if let Err(failure) = interruptible(self.core, store).await? {
                    return Ok(Err(failure));
                }
            }

            self.restore_state();
            let hook = self.actor.started().ok_or(Interrupt::Killed)?;
            interruptible(self.core, hook).await
        };

        match AssertUnwindSafe(started).catch_unwind().await {
            Ok(Ok(Ok(()))) => {}
            Ok(Ok(Err(failure))) => return Err(Exit::StartFailed(failure)),
            Ok(Err(interrupt)) => {
                return Err(match Exit::after(interrupt, &*self.core.cell) {
                    Exit::Escalated(failure) => Exit::StartFailed(failure),
                    exit => exit,
                });
            }
            Err(payload) => return Err(Exit::StartFailed(Failure::from_panic(payload))),
        }

        self.core.current.recorder.end_handler();
        self.core.current.hook = HookKind::Handler;
        self.actor.on_started();
        if let Some(ready) = self.core.ready.take() {
            drop(ready.send(Ok(())));
        }

        // Even the first successful start counts as a restart if a failure or a group restart came
        // before it.
        let is_restart = !was_passivated && !self.actor.is_first_instance();
        let header = self.core.cell.header();
        if is_restart {
            header.clear_flags(flag::RECOVERING);
            header.set_failure(None);
            header.stats.restarts.fetch_add(1, Ordering::Relaxed);
            notify_parent(header, ChildEventKind::Restarted);
        }

        header.record_started();
        Ok(())
    }

    /// Handles the exit of an instance. Breaks once the actor has terminated.
    fn handle_exit(mut self, exit: Exit) -> BoxFuture<'a, ControlFlow<()>> {
        Box::pin(async move {
            self.core.cell.stop_waiting_for_jobs();
            self.record_hooks_skipped_by(&exit);
            self.fail_current_message(&exit);
            self.set_state(ActorState::Restarting);

            match self.resolve_exit(exit).await {
                AfterExit::Start => self.prepare_next_instance(),
                AfterExit::Resume => self.set_state(ActorState::Running),
                AfterExit::Terminate(reason) => {
                    // Children that were kept for a new instance are still there.
                    if self.core.cell.header().has_children() {
                        self.core.cell.close_mailbox();
                        stop_children(&*self.core.cell).await;
                    }

                    self.finalize(&reason);
                    return ControlFlow::Break(());
                }
            }

            ControlFlow::Continue(())
        })
    }

    /// Handles `exit`, consulting the supervisor if necessary, and returns what to do next.
    async fn resolve_exit(&mut self, exit: Exit) -> AfterExit {
        // If a restart interrupts the first start, the spawner waits for the next instance.
        let is_restart = matches!(exit, Exit::Halted { .. } | Exit::Restarted { .. });
        if !is_restart && let Some(ready) = self.core.ready.take() {
            return self.handle_failed_first_start(exit, ready).await;
        }

        let is_permanent = self.core.cell.header().restart == RestartType::Permanent;
        match exit {
            Exit::Stopped => {
                let reason = self.requested_stop_reason();
                self.terminate(reason, StopHooks::Run).await
            }
            Exit::Overdue => {
                let reason = self.overdue_reason();
                self.terminate(reason, StopHooks::Run).await
            }
            Exit::Killed => self.terminate(StopReason::Killed, StopHooks::Skip).await,
            Exit::Finished if is_permanent => {
                let failure = Failure::message(match self.actor.finish_reason() {
                    Some(reason) => format!("permanent child stopped itself: {reason}"),
                    None => "permanent child stopped itself".to_owned(),
                });
                let health = InstanceHealth::Stoppable;
                self.report_failure(failure, self.self_stop_reason(), health, StopHooks::Run)
                    .await
            }
            Exit::Finished => {
                self.terminate(self.self_stop_reason(), StopHooks::Run)
                    .await
            }
            Exit::Failed(failure) => {
                let health = InstanceHealth::after(&failure);
                let hooks = match health {
                    InstanceHealth::Resumable => StopHooks::Run,
                    _ => StopHooks::Skip,
                };
                self.record_and_report_failure(failure, health, hooks).await
            }
            Exit::TimedOut(failure) => {
                self.record_and_report_failure(failure, InstanceHealth::Poisoned, StopHooks::Skip)
                    .await
            }
            Exit::StartFailed(failure) => {
                let health = if self.core.cell.header().has_flag(flag::RECOVERING) {
                    InstanceHealth::RestartFailed
                } else {
                    InstanceHealth::Poisoned
                };
                self.record_and_report_failure(failure, health, StopHooks::Skip)
                    .await
            }
            Exit::Escalated(failure) => {
                self.record_and_report_failure(failure, InstanceHealth::Stoppable, StopHooks::Run)
                    .await
            }
            Exit::Passivated => self.passivate().await,
            // An interrupted constructor also leaves no instance, but its halt is forced.
            Exit::Halted { forced: false } if !self.actor.has_instance() => {
                self.join_group_restart_passivated().await
            }
            Exit::Halted { forced: false } => self.join_group_restart(StopHooks::Run).await,
            Exit::Halted { forced: true } => self.join_group_restart(StopHooks::Skip).await,
            Exit::Restarted { forced: false } => {
                self.request_restart(StopReason::Stopped, StopHooks::Run)
                    .await
            }
            Exit::Restarted { forced: true } => {
                self.request_restart(StopReason::Killed, StopHooks::Skip)
                    .await
            }
        }
    }

    /// Passes a request to restart on to the supervisor, which may restart siblings too.
    async fn request_restart(&mut self, stop_reason: StopReason, hooks: StopHooks) -> AfterExit {
        let cause = Failure::message("the actor was told to restart");
        self.report_failure(cause, stop_reason, InstanceHealth::ToldToRestart, hooks)
            .await
    }

    /// Returns why an actor terminates whose stop grace period has expired between two messages.
    fn overdue_reason(&mut self) -> StopReason {
        let has_tasks = self.actor.tasks().is_some_and(Tasks::has_awaited);
        if !has_tasks && !has_messages(&*self.core.cell) {
            return self.requested_stop_reason();
        }

        let header = self.core.cell.header();
        let grace = header.stop_grace();
        logging::warn!(
            actor = %header.path(), ?grace,
            "actor did not finish its work within its stop grace period, and drops the rest"
        );

        let text =
            format!("the actor did not finish its work within its `stop_grace` of {grace:?}");
        StopReason::Failed(Failure::message(text))
    }

    /// Stops the instance and leaves the actor passivated.
    async fn passivate(&mut self) -> AfterExit {
        let is_move = self.actor.self_stop() == Some(SelfStop::Passivate(Passivation::Move));
        let reason = if is_move && self.core.cell.header().state_mover().is_some() {
            StopReason::Moved
        } else {
            StopReason::Finished
        };

        self.core.cell.header().set_flags(flag::PASSIVATING);
        let is_halted = self.stop_instance(&reason, StopHooks::Run).await;
        self.core.cell.header().clear_flags(flag::PASSIVATING);

        if is_move {
            self.return_stash();
        }

        if is_halted {
            return self.join_group_restart_passivated().await;
        }

        self.set_state(ActorState::Passivated);
        AfterExit::Start
    }

    /// Stops the instance to restart together with its siblings.
    async fn join_group_restart(&mut self, hooks: StopHooks) -> AfterExit {
        // Read first, because stopping the instance clears its request to stop.
        let self_stop_reason = self.is_self_stopping().then(|| self.self_stop_reason());
        self.stop_instance(&StopReason::Stopped, hooks).await;

        if let Some(reason) = self_stop_reason {
            return AfterExit::Terminate(reason);
        }

        self.wait_for_restart(RestartWait::Supervisor, StopReason::Stopped)
            .await
    }

    /// Answers the supervisor's requests when this actor is restarted together with its siblings
    /// while it is passivated. It has no instance, so none is stopped or started.
    async fn join_group_restart_passivated(&mut self) -> AfterExit {
        let halt_flags = flag::HALT | flag::FORCE_HALT;
        self.core.cell.header().clear_flags(halt_flags);

        let next = self
            .wait_for_restart(RestartWait::Supervisor, StopReason::Stopped)
            .await;
        if let AfterExit::Start = next {
            notify_parent(self.core.cell.header(), ChildEventKind::Restarted);
            self.set_state(ActorState::Passivated);
        }

        next
    }

    async fn handle_failed_first_start(&mut self, exit: Exit, ready: ReadySender) -> AfterExit {
        let reason = match exit {
            Exit::Failed(failure) | Exit::StartFailed(failure) => StopReason::Failed(failure),
            _ => StopReason::Killed,
        };
        let next = self.terminate(reason.clone(), StopHooks::Skip).await;

        // Finalize before reporting, so that the name is free when the spawner sees the failure.
        self.finalize(&reason);
        if let StopReason::Failed(failure) = reason {
            drop(ready.send(Err(failure)));
        }

        next
    }

    async fn record_and_report_failure(
        &mut self,
        failure: Failure,
        health: InstanceHealth,
        hooks: StopHooks,
    ) -> AfterExit {
        let stats = &self.core.cell.header().stats;
        stats.failed.fetch_add(1, Ordering::Relaxed);

        let stop_reason = StopReason::Failed(failure.clone());
        self.report_failure(failure, stop_reason, health, hooks)
            .await
    }

    /// Reports a failure to the supervisor and executes its command.
    async fn report_failure(
        &mut self,
        failure: Failure,
        stop_reason: StopReason,
        health: InstanceHealth,
        hooks: StopHooks,
    ) -> AfterExit {
        let is_self_stopping = self.is_self_stopping();
        let cell = &*self.core.cell;
        let header = cell.header();
        let is_ending = is_self_stopping || (header.has_flag(flag::STOP) && must_terminate(cell));
        let event = ChildEventKind::Failed {
            failure: failure.clone(),
            health,
            is_ending,
        };
        notify_parent(header, event);

        // An actor that is ending still waits for the decision, because it may be resumed.
        let is_stop_due =
            || header.has_flag(flag::OVERDUE | flag::NO_RESTART) || (!is_ending && !has_work(cell));
        let wait = match wait_for_command(cell, &is_stop_due, None).await {
            ControlEvent::Command(Command::Resume) if health == InstanceHealth::Resumable => {
                return AfterExit::Resume;
            }
            ControlEvent::Kill => return self.terminate(StopReason::Killed, hooks).await,
            // An escalated failure also leads to a stop. The stop reason remains the failure.
            ControlEvent::Command(Command::Terminate) | ControlEvent::Stop => {
                return self.terminate(stop_reason, hooks).await;
            }
            _ if is_ending => return self.terminate(stop_reason, hooks).await,
            ControlEvent::Command(Command::Restart { delay } | Command::Start { delay }) => {
                RestartWait::Backoff(delay)
            }
            ControlEvent::Command(Command::Resume) | ControlEvent::TimedOut => {
                RestartWait::Backoff(Duration::ZERO)
            }
            ControlEvent::Halt => RestartWait::Supervisor,
        };

        if health != InstanceHealth::ToldToRestart {
            header.set_flags(flag::RECOVERING);
            header.set_failure(Some(failure));
        }

        let is_halted = self.stop_instance(&stop_reason, hooks).await;

        let wait = if is_halted {
            RestartWait::Supervisor
        } else {
            wait
        };
        self.wait_for_restart(wait, stop_reason).await
    }

    /// Waits until the next instance may be created. If the actor is stopped in the meantime and
    /// has no work for that instance, it terminates with `stop_reason`, which is why the last one
    /// exited.
    async fn wait_for_restart(
        &mut self,
        mut wait: RestartWait,
        stop_reason: StopReason,
    ) -> AfterExit {
        loop {
            let cell = &*self.core.cell;
            let event = match wait {
                RestartWait::Backoff(delay) => wait_for_backoff(cell, delay).await,
                RestartWait::Supervisor => {
                    termination::cancel_grace_timer(cell);
                    notify_parent(cell.header(), ChildEventKind::Halted);
                    wait_for_command(cell, &|| must_terminate(cell), None).await
                }
            };

            wait = match event {
                ControlEvent::TimedOut | ControlEvent::Command(Command::Resume) => {
                    return AfterExit::Start;
                }
                ControlEvent::Command(Command::Restart { delay } | Command::Start { delay }) => {
                    // All members have halted, so the actors that they stop have terminated.
                    self.actor.cancel_watches(&|branch, has_stopped| {
                        has_stopped && group_restart_terminates(cell, branch)
                    });
                    RestartWait::Backoff(delay)
                }
                ControlEvent::Halt => RestartWait::Supervisor,
                ControlEvent::Command(Command::Terminate) | ControlEvent::Stop => {
                    return AfterExit::Terminate(stop_reason);
                }
                ControlEvent::Kill => return AfterExit::Terminate(StopReason::Killed),
            };
        }
    }

    /// Stops the instance and terminates the actor.
    async fn terminate(&mut self, stop_reason: StopReason, hooks: StopHooks) -> AfterExit {
        // Fail the pending messages now, instead of after waiting for the children.
        self.dead_letter_remaining();

        self.stop_instance(&stop_reason, hooks).await;
        AfterExit::Terminate(stop_reason)
    }

    /// Returns the stop reason of an instance that has stopped itself.
    pub(super) fn self_stop_reason(&self) -> StopReason {
        match self.actor.finish_reason() {
            Some(reason) => StopReason::FinishedWith(Arc::new(reason.to_owned())),
            None => StopReason::Finished,
        }
    }

    /// Returns whether the actor has stopped itself for good.
    fn is_self_stopping(&self) -> bool {
        self.actor.self_stop() == Some(SelfStop::Immediate)
            && self.core.cell.header().restart != RestartType::Permanent
    }

    /// Advances the instance number and allows children to be spawned again.
    fn prepare_next_instance(&mut self) {
        self.actor.next_instance();

        let mut children = self.core.cell.header().links().children.lock();
        self.core.cell.header().clear_flags(flag::CLOSING);
        if let Some(children) = children.as_mut() {
            children.reopen();
        }
    }

    /// Counts the message whose handler was ended by `exit` as a dead letter, and reports the
    /// failure or kill to its metadata (`Attachment`), such as an ask's reply state.
    fn fail_current_message(&mut self, exit: &Exit) {
        self.core.current.recorder.end_handler();
        let (status, reason) = match exit {
            Exit::Failed(failure)
            | Exit::TimedOut(failure)
            | Exit::StartFailed(failure)
            | Exit::Escalated(failure) => (
                HandlerStatus::Failed(failure.clone()),
                DeadLetterReason::Failed(failure.clone()),
            ),
            Exit::Stopped
            | Exit::Overdue
            | Exit::Finished
            | Exit::Passivated
            | Exit::Killed
            | Exit::Halted { .. }
            | Exit::Restarted { .. } => (HandlerStatus::Killed, DeadLetterReason::Killed),
        };

        if let Some(span) = self.core.current.span.take()
            && let HandlerStatus::Failed(failure) = &status
        {
            span.record(
                "otel.status_description",
                logging::escaped(format_args!("{failure}")),
            );
        }

        let Some(variant) = self.core.current.variant.take() else {
            return;
        };

        let header = self.core.cell.header();
        let message_type = self.actor.message_type();
        header.record_loss_unless_tolerated(message_type, Loss::FailedMessage);

        if let Some(attachment) = self.core.current.report_status(&status) {
            self.actor.on_message_end(attachment);
        }

        let sink = &header.environment.dead_letters;
        sink.record_consumed(&|| header.path(), message_type, variant, reason);
    }

    /// Cancels the actor's watches, discards its remaining messages and marks it as terminated.
    pub(super) fn finalize(&mut self, reason: &StopReason) {
        self.actor.unwatch_all();
        self.core.sampler.end_slice(&self.core.cell.header().stats);
        self.dead_letter_remaining();

        let header = self.core.cell.header();
        header.set_flags(flag::ENDED);
        if header.has_flag(flag::RECOVERING) {
            header.set_failure(None);
        }

        if let Some(timer) = header.handler_timer() {
            timer.cancel(&header.environment.timer_driver);
        }

        let is_first = finalize(&*self.core.cell, reason);
        if !is_first {
            // If the actor was abandoned, it has now terminated after all.
            let mut abandoned = header.environment.abandoned.lock();
            abandoned.retain(|(id, _)| *id != header.id);
        }
    }

    /// Closes the mailbox and records all dequeued, stashed and queued messages as dead letters.
    pub(super) fn dead_letter_remaining(&mut self) {
        let cell = &self.core.cell;
        if cell.is_drained() && !self.actor.has_dequeued() {
            return;
        }

        cell.close_mailbox();
        self.actor.dead_letter_dequeued();
        cell.drain_mailbox();
    }

    /// Terminates the actor without running any hook, unless it has terminated already.
    fn abort(&mut self) {
        if self.core.cell.header().has_flag(flag::ENDED) {
            return;
        }

        suppress_panic(|| self.actor.drop_instance());
        self.fail_current_message(&Exit::Killed);
        // Break a reference cycle: the timer driver holds the cell, which holds the driver.
        self.actor.clear_instance_state();
        self.finalize(&StopReason::Killed);
    }
}

/// Returns whether messages are queued, dequeued or stashed.
fn has_messages(cell: &dyn AnyCell) -> bool {
    let (queued, _capacity) = cell.len_and_capacity();
    queued + cell.header().stats.dequeued.get() > 0
}

/// Returns whether a new instance may have anything to do. Children can still send messages.
fn has_work(cell: &dyn AnyCell) -> bool {
    has_messages(cell) || cell.header().has_children()
}

/// Returns whether an actor that has been asked to stop gets no new instance.
fn must_terminate(cell: &dyn AnyCell) -> bool {
    cell.header().has_flag(flag::OVERDUE | flag::NO_RESTART) || !has_work(cell)
}

/// Waits for `delay` or a control event. A stop shortens the delay.
async fn wait_for_backoff(cell: &dyn AnyCell, delay: Duration) -> ControlEvent {
    let header = cell.header();
    if delay.is_zero() && !header.has_flag(flag::STOP | flag::KILL) {
        return ControlEvent::TimedOut;
    }

    let until = instant_after(delay);
    let event = wait_for_command(cell, &|| true, Some(until)).await;
    if !matches!(event, ControlEvent::Stop) {
        return event;
    }

    let soon = instant_after(header.stop_grace() / STOPPING_BACKOFF_DIVISOR);
    wait_for_command(cell, &|| must_terminate(cell), Some(until.min(soon))).await
}

/// If the task is dropped with its runtime, the actor terminates as if it had been killed.
impl<A: Actor> Drop for ActorTask<A> {
    fn drop(&mut self) {
        self.lifecycle().abort();
    }
}
