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

use super::cell::AnyCell;
use super::cell_header::{CellHeader, flag};
use super::command::{ChildEvent, ChildEventKind, Command};
use super::group_restart::{GroupRestart, GroupRestartStep, RemovedMember, send_command};
use super::termination::{self, StopStage};
use crate::failure::{Failure, suppress_panic};
use crate::id::ActorId;
use crate::signal::Signal;
use crate::supervision::{Directive, InstanceHealth, RestartType, Scope, decide_for};

/// A child failure that the supervisor has not decided on yet.
struct PendingFailure {
    failure: Failure,
    health: InstanceHealth,
    /// Whether the child is already stopping.
    stopping: bool,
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
                stopping,
            } => {
                let pending = PendingFailure {
                    failure,
                    health,
                    stopping,
                };
                on_child_failed(parent, child, &name, pending);
            }
            ChildEventKind::Halted => {
                advance_group_restart(parent, |group| (group.on_halted(child), None))
            }
            ChildEventKind::Restarted => {
                advance_group_restart(parent, |group| group.on_started(child))
            }
            ChildEventKind::Terminated(reason) => {
                // A stopping instance receives no signals. Building a path at every level would
                // make stopping a deep tree take quadratic time.
                if !parent.header().has_flag(flag::CLOSING) {
                    let path = parent.header().path().child(&name);
                    queue_signal(parent, Signal::ChildStopped { path, reason });
                }
                advance_group_restart(parent, |group| group.on_terminated(child));
            }
        }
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

fn on_child_failed(parent: &dyn AnyCell, id: ActorId, name: &str, mut pending: PendingFailure) {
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

    pending.stopping |= child.header().has_flag(flag::STOP);

    // A child that is already stopping is handled independently of any group restart.
    if pending.stopping || !will_halt {
        apply_strategy(parent, &child, &pending);
        return;
    }

    tracing::warn!(
        child = %child.header().path(), failure = format_args!("{:#}", pending.failure),
        "a child failed while a group restart was about to stop it"
    );
    advance_group_restart(parent, |group| (group.on_failed(), None));
}

/// Applies the parent's strategy to a child's failure, and executes the resulting directive.
fn apply_strategy(parent: &dyn AnyCell, child: &Arc<dyn AnyCell>, pending: &PendingFailure) {
    let header = child.header();
    let failure = &pending.failure;
    if header.restart == RestartType::Temporary {
        let directive = Directive::Stop;
        tracing::warn!(
            child = %header.path(), failure = format_args!("{failure:#}"), ?directive,
            "a temporary child failed"
        );
        send_command(&**child, Command::Terminate);
        return;
    }

    let found = parent.header().with_children(|children| {
        let history = children.history_mut(header);
        let history = if pending.stopping {
            // The failure of a stopping child does not change the history.
            history.clone()
        } else {
            std::mem::take(history)
        };
        (Arc::clone(&children.strategy), history)
    });
    let Some((strategy, history)) = found else {
        return;
    };

    // The decision may run the user's `on_failure` function, so it is made outside the lock.
    let environment = &header.environment;
    let (directive, history) = decide_for(
        pending.health,
        &strategy,
        history,
        failure,
        environment.uptime(),
        environment.jitter(),
    );

    // A stopping child is not restarted and does not escalate, but it may be resumed to drain its
    // mailbox.
    let directive = match directive {
        Directive::Restart { .. } | Directive::Escalate if pending.stopping => Directive::Stop,
        directive => directive,
    };

    if !pending.stopping {
        parent
            .header()
            .with_children(|children| *children.history_mut(header) = history);
    }

    tracing::warn!(
        child = %header.path(), failure = format_args!("{failure:#}"), ?directive,
        "a child failed"
    );

    match directive {
        Directive::Resume => send_command(&**child, Command::Resume),
        Directive::Stop => send_command(&**child, Command::Terminate),
        Directive::Escalate => escalate(parent, header, failure.clone()),
        Directive::Restart { delay } => {
            let signal = Signal::ChildRestarted {
                path: header.path(),
                failure: failure.clone(),
                count: 1,
            };
            queue_signal(parent, signal);

            match strategy.scope() {
                Scope::OneForOne => send_command(&**child, Command::Restart { delay }),
                scope => restart_group(parent, child, scope, delay),
            }
        }
    }
}

/// Fails `parent` with a child's failure. A running handler may finish first, within the same grace
/// period as in a group restart.
fn escalate(parent: &dyn AnyCell, child: &CellHeader, failure: Failure) {
    let superseded = parent
        .header()
        .with_children(|children| children.escalate(failure));
    parent.header().set_flags(flag::SIGNALS);
    drop(superseded);

    let stop_flags = flag::STOP | flag::KILL | flag::HALT | flag::FINALIZING;
    if let Some(parent) = &child.parent
        && !parent.header().has_flag(stop_flags)
    {
        termination::start_grace_period(parent, StopStage::Halting, 0);
    }
}

fn restart_group(
    parent: &dyn AnyCell,
    child: &Arc<dyn AnyCell>,
    scope: Scope,
    delay: std::time::Duration,
) {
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

fn queue_signal(parent: &dyn AnyCell, signal: Signal) {
    let superseded = parent
        .header()
        .with_children(|children| children.push_signal(signal));
    parent.header().set_flags(flag::SIGNALS);
    drop(superseded);
}

/// Stops the children in reverse start order, or concurrently if the strategy says so, each within
/// its own grace period. If `parent` is killed, all remaining children are killed.
pub(crate) async fn stop_children(parent: &dyn AnyCell) {
    let (cells, concurrently, deferred_drop) = {
        let mut children = parent.header().links().children.lock();
        parent.header().set_flags(flag::CLOSING);

        let Some(children) = children.as_mut() else {
            return;
        };

        let deferred_drop = children.close();
        let concurrently = children.strategy.stops_concurrently;
        (children.in_start_order(), concurrently, deferred_drop)
    };
    suppress_panic(move || drop(deferred_drop));

    if concurrently {
        for child in &cells {
            Arc::clone(child).stop();
        }
    }

    let mut killed = false;
    for (index, child) in cells.iter().enumerate().rev() {
        if !killed {
            Arc::clone(child).stop();
        }

        poll_fn(|cx| {
            parent.register_waker(cx);
            if !killed && parent.header().has_flag(flag::KILL) {
                killed = true;
                for remaining in cells[..=index].iter().rev() {
                    Arc::clone(remaining).kill();
                }
            }

            // Checked before the events are handled, so that they include the `Terminated` event of
            // a child that is gone.
            let is_running = is_child(parent, &**child);
            if parent.header().has_flag(flag::CHILD_EVENTS) {
                handle_child_events(parent);
            }

            // The parent is evidently not stuck, so a kill that arrives now must not abandon it.
            termination::cancel_grace_timer(parent);
            if is_running {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
    }
}

fn is_child(parent: &dyn AnyCell, child: &dyn AnyCell) -> bool {
    let header = child.header();
    parent
        .header()
        .with_children(|children| children.contains(&header.name, header.id))
        .unwrap_or(false)
}
