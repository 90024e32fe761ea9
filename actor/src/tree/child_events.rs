//! Handles the events of an actor's children and executes supervision decisions.
//!
//! This code runs in the supervisor's task, both between messages and while a handler is suspended.
//!
//! # Design
//!
//! An escalation gives the parent's running handler only a limited grace period. Waiting for the
//! handler indefinitely would leave the failed child without a decision.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use greenroom_resilience::logging;

use super::cell::AnyCell;
use super::cell_header::{CellHeader, flag};
use super::children::Children;
use super::children_stop::{start_stopping_children, stop_next_children};
use super::command::{ChildEvent, ChildEventKind, Command};
use super::group_restart::{
    GroupRestart, GroupRestartStep, RemovedMember, deny_restart, send_command,
};
use super::termination::{self, StopStage};
use crate::failure::{Failure, suppress_panic};
use crate::id::ActorId;
use crate::signal::{Signal, StopReason};
use crate::supervision::{Directive, InstanceHealth, RestartType, Scope, Strategy, decide_for};

/// A child failure that the supervisor has not decided on yet.
struct PendingFailure {
    failure: Failure,
    health: InstanceHealth,
    /// Whether the child is stopping and has no work for a new instance.
    is_ending: bool,
}

/// Handles all pending events from the children of `parent`.
pub(crate) fn handle_child_events(parent: &dyn AnyCell) {
    let events = {
        let mut control = parent.header().links().control.lock();
        parent.header().clear_flags(flag::CHILD_EVENTS);
        control.take_events()
    };

    for ChildEvent { child, name, kind } in events {
        match kind {
            ChildEventKind::Failed {
                failure,
                health,
                is_ending,
            } => {
                let pending = PendingFailure {
                    failure,
                    health,
                    is_ending,
                };
                on_child_failed(parent, child, &name, &pending);
            }
            ChildEventKind::Halted => {
                advance_group_restart(parent, |group| (group.on_halted(child), None))
            }
            ChildEventKind::Restarted => {
                advance_group_restart(parent, |group| group.on_started(child))
            }
            ChildEventKind::Terminated(reason) => {
                queue_child_stopped(parent, &name, reason);
                advance_group_restart(parent, |group| group.on_terminated(child));
                if parent.header().has_flag(flag::CLOSING) {
                    stop_next_children(parent);
                }
            }
        }
    }
}

/// Queues `ChildStopped` behind the messages that the child has sent.
fn queue_child_stopped(parent: &dyn AnyCell, name: &str, reason: StopReason) {
    let header = parent.header();

    // An instance is not told of the terminations that it has asked for, because it would take them
    // for failures or start replacements.
    let is_news = if header.has_flag(flag::STOPPING_CHILDREN) {
        !matches!(reason, StopReason::Stopped)
    } else {
        !header.has_flag(flag::CLOSING)
    };

    if header.hooks.has_signal
        && is_news
        && let Some(superseded) = header.with_children(|children| Arc::clone(&children.superseded))
    {
        let path = header.path().child(name);
        parent.push_lifecycle_signal(Signal::ChildStopped { path, reason }, superseded);
    }
}

/// Advances the current group restart, if any.
fn advance_group_restart(
    parent: &dyn AnyCell,
    update: impl FnOnce(&mut GroupRestart) -> (GroupRestartStep, RemovedMember),
) {
    let progress = parent
        .header()
        .with_children(|children| children.group_restart.as_mut().map(|group| update(group)));
    let Some(Some((step, removed))) = progress else {
        return;
    };

    suppress_panic(move || drop(removed));

    let is_complete = step.execute();
    if is_complete {
        let group = parent
            .header()
            .with_children(|children| children.group_restart.take());
        suppress_panic(move || drop(group));
    }
}

fn on_child_failed(parent: &dyn AnyCell, id: ActorId, name: &str, pending: &PendingFailure) {
    let found = parent.header().with_children(|children| {
        let group = children.group_restart.as_ref();
        let will_halt = group.is_some_and(|group| group.will_halt(id));
        (children.find(name), will_halt)
    });
    let Some((Some(child), will_halt)) = found else {
        return;
    };

    // A later child may have taken the name of the one that failed.
    if child.header().id != id {
        return;
    }

    // A child that is about to terminate is handled independently of any group restart.
    if pending.is_ending || !will_halt {
        apply_strategy(parent, &child, pending);
        return;
    }

    logging::warn!(
        child = %child.header().path(), failure = format_args!("{:#}", pending.failure),
        "a child failed while a group restart was about to stop it"
    );
    advance_group_restart(parent, |group| (group.on_failed(), None));
}

/// Applies the parent's strategy to a child's failure, and executes the resulting directive.
fn apply_strategy(parent: &dyn AnyCell, child: &Arc<dyn AnyCell>, pending: &PendingFailure) {
    let header = child.header();
    let failure = &pending.failure;
    let Some(strategy) = strategy_for(parent, header) else {
        return;
    };

    if pending.health == InstanceHealth::ToldToRestart {
        grant_restart(parent, child, pending, strategy.scope());
        return;
    }

    let (directive, event) = if header.restart == RestartType::Temporary {
        (Directive::Stop, "a temporary child failed")
    } else {
        (decide(parent, header, &strategy, pending), "a child failed")
    };
    logging::warn!(
        child = %header.path(), failure = format_args!("{failure:#}"), ?directive, "{event}"
    );

    let is_essential = header.settings().is_some_and(|own| own.is_essential);
    if is_essential && matches!(directive, Directive::Stop | Directive::Escalate) {
        let message = format!("{}: {failure:#}", header.path());
        header
            .environment
            .fail(&failure.clone().wrap(message).into());
    }

    match directive {
        Directive::Resume => send_command(&**child, Command::Resume),
        Directive::Stop => send_command(&**child, Command::Terminate),
        // The root has no supervisor. The other actors keep running until the shutdown stops them.
        Directive::Escalate if parent.header().parent.is_none() => {
            header.environment.fail(failure);
            send_command(&**child, Command::Terminate);
        }
        Directive::Escalate => {
            deny_restart(&**child);
            escalate(parent, header, failure.clone());
        }
        Directive::Restart { delay } => restart(parent, child, failure, strategy.scope(), delay),
    }
}

/// Restarts a child that was told to. The strategy does not decide on that, because it could end
/// the child with its queued messages. Siblings that depend on the child still restart with it.
fn grant_restart(
    parent: &dyn AnyCell,
    child: &Arc<dyn AnyCell>,
    pending: &PendingFailure,
    scope: Scope,
) {
    logging::info!(child = %child.header().path(), "a child was told to restart");

    if pending.is_ending {
        send_command(&**child, Command::Terminate);
    } else {
        restart(parent, child, &pending.failure, scope, Duration::ZERO);
    }
}

/// Restarts `child` after `delay`, together with the siblings in `scope`.
fn restart(
    parent: &dyn AnyCell,
    child: &Arc<dyn AnyCell>,
    failure: &Failure,
    scope: Scope,
    delay: Duration,
) {
    let header = child.header();
    queue_child_restarted(parent, header, failure);

    // Siblings are not restarted for a child that only finishes its work, or while they are being
    // stopped.
    let is_stopping = header.has_flag(flag::STOP) || parent.header().has_flag(flag::CLOSING);
    if scope == Scope::OneForOne || is_stopping {
        send_command(&**child, Command::Restart { delay });
    } else {
        restart_group(parent, child, scope, delay);
    }
}

/// Returns the parent's strategy, with the restart settings of `child`.
fn strategy_for(parent: &dyn AnyCell, child: &CellHeader) -> Option<Strategy> {
    let mut strategy = parent
        .header()
        .with_children(|children| Strategy::clone(&children.strategy))?;
    let Some(settings) = child.settings() else {
        return Some(strategy);
    };

    // Otherwise an essential actor at the top level could never fail the system.
    if settings.is_essential {
        strategy = strategy.limited();
    }
    Some(strategy.with_settings(&settings.restarts))
}

/// Decides on a failure of `child`, and updates its restart history.
fn decide(
    parent: &dyn AnyCell,
    child: &CellHeader,
    strategy: &Strategy,
    pending: &PendingFailure,
) -> Directive {
    let history = parent
        .header()
        .with_children(|children| children.history_mut(child).clone());

    // The decision may run the user's `on_failure` function, so it is made outside the lock.
    let environment = &child.environment;
    let (directive, history) = decide_for(
        pending.health,
        strategy,
        history.unwrap_or_default(),
        &pending.failure,
        environment.uptime(),
        environment.jitter(),
    );

    // A stopping child does not escalate, because its parent expects it to terminate.
    let is_stopping = pending.is_ending || child.has_flag(flag::STOP);
    match directive {
        Directive::Restart { .. } if pending.is_ending => Directive::Stop,
        Directive::Escalate if is_stopping => Directive::Stop,
        directive => {
            parent
                .header()
                .with_children(|children| *children.history_mut(child) = history);
            directive
        }
    }
}

/// Fails `parent` with a child's failure. A running handler may finish first, within the same grace
/// period as in a group restart.
fn escalate(parent: &dyn AnyCell, child: &CellHeader, failure: Failure) {
    let superseded = parent
        .header()
        .with_children(|children| children.escalate(failure));
    parent.header().set_flags(flag::ESCALATED);
    drop(superseded);

    let stop_flags = flag::STOP | flag::KILL | flag::HALT | flag::FINALIZING;
    if let Some(parent) = &child.parent
        && !parent.header().has_flag(stop_flags)
    {
        termination::start_grace_period(parent, StopStage::Halting, 0);
    }
}

fn restart_group(parent: &dyn AnyCell, child: &Arc<dyn AnyCell>, scope: Scope, delay: Duration) {
    let members = parent.header().with_children(|children| {
        let group = GroupRestart::new(children.strategy.stops_concurrently);
        children
            .group_restart
            .get_or_insert_with(|| Box::new(group));
        children.unordered()
    });
    let Some(mut members) = members else {
        return;
    };

    if scope == Scope::RestForOne {
        members.retain(|member| member.header().id >= child.header().id);
    }

    advance_group_restart(parent, |group| (group.add(&members, delay), None));
}

fn queue_child_restarted(parent: &dyn AnyCell, child: &CellHeader, failure: &Failure) {
    if !parent.header().hooks.has_signal {
        return;
    }

    let signal = Signal::ChildRestarted {
        path: child.path(),
        failure: failure.clone(),
        count: 1,
    };

    let superseded = parent
        .header()
        .with_children(|children| children.push_signal(child.id, signal));
    if matches!(superseded, Some(None)) {
        parent.push_child_restarted(child.id);
    }
}

/// Stops the children, each within its own grace period, and waits until they have terminated. If
/// `parent` is killed, all remaining children are killed.
pub(crate) async fn stop_children(parent: &dyn AnyCell) {
    start_stopping_children(parent);
    wait_for_children(parent, &|children| children.is_empty()).await;
}

/// Stops the instances of the children, which keep their mailboxes and wait for
/// [`restart_halted_children`].
pub(crate) async fn halt_children(parent: &dyn AnyCell) {
    let closed = parent.header().with_children(|children| {
        let group = GroupRestart::new(children.strategy.stops_concurrently);
        let group = children
            .group_restart
            .get_or_insert_with(|| Box::new(group));
        group.hold();
        (children.unordered(), children.close())
    });
    let Some((members, deferred_drop)) = closed else {
        return;
    };

    suppress_panic(move || drop(deferred_drop));
    advance_group_restart(parent, |group| (group.add(&members, Duration::ZERO), None));

    let have_halted = |children: &Children| {
        let group = children.group_restart.as_ref();
        group.is_none_or(|group| !group.is_halting())
    };
    wait_for_children(parent, &have_halted).await;
}

/// Starts new instances of the children that [`halt_children`] has stopped, if any.
pub(crate) fn restart_halted_children(parent: &dyn AnyCell) {
    advance_group_restart(parent, |group| (group.release(), None));
}

/// Supervises the children until `is_done`. If `parent` is killed, this kills them.
async fn wait_for_children(parent: &dyn AnyCell, is_done: &(dyn Fn(&Children) -> bool + Sync)) {
    let header = parent.header();
    let mut has_killed = false;

    poll_fn(|cx| {
        parent.register_waker(cx);
        if !has_killed && header.has_flag(flag::KILL) {
            has_killed = true;
            let remaining = header.with_children(|children| children.in_start_order());
            for child in remaining.into_iter().flatten().rev() {
                child.kill();
            }
        }

        loop {
            // Checked before the events, so that they include the `Terminated` event of a child
            // that is gone.
            let is_done = header.with_children(|children| is_done(children));
            if header.has_flag(flag::CHILD_EVENTS) {
                handle_child_events(parent);
                continue;
            }

            // The parent is evidently not stuck, so a kill that arrives now must not abandon it.
            termination::cancel_grace_timer(parent);
            return match is_done {
                Some(false) => Poll::Pending,
                Some(true) | None => Poll::Ready(()),
            };
        }
    })
    .await;
}
