//! The supervisor at work: events of children in, decisions out.
//!
//! It runs in the supervising actor's task, between messages and also while a handler awaits.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use super::cell::AnyCell;
use super::children::{Children, PendingFailure};
use super::command::{ChildEvent, ChildEventKind, Command};
use super::group_restart::{GroupRestart, GroupRestartStep, RemovedMember, send_command};
use super::header::{CellHeader, flag};
use super::termination::{self, StopStage};
use crate::failure::{Failure, suppress_panic};
use crate::signal::Signal;
use crate::supervision::{Directive, RestartType, Scope, decide_with_resumable};

/// Handles what children reported since the last time.
pub(crate) fn handle_child_events(parent: &dyn AnyCell) {
    let events = {
        let mut control = parent.header().control.lock();
        parent.header().clear_flags(flag::CHILD_EVENTS);
        control.take_events()
    };
    for ChildEvent {
        child,
        name,
        kind: what,
    } in events
    {
        match what {
            ChildEventKind::Failed {
                failure,
                resumable,
                stopping: ending,
            } => {
                let pending = PendingFailure {
                    child,
                    name,
                    failure,
                    resumable,
                    stopping: ending,
                };
                on_child_failed(parent, pending);
            }
            ChildEventKind::Halted => {
                advance_group_restart(parent, |group| group.on_halted(child, false))
            }
            ChildEventKind::Restarted => {
                advance_group_restart(parent, |group| (group.on_started(child), None))
            }
            ChildEventKind::Terminated(reason) => {
                // An ending instance is told nothing more; a path for each level of a deep tree
                // would make its stop quadratic.
                if !parent.header().has_flag(flag::CLOSING) {
                    let path = parent.header().path().child(&name);
                    queue_signal(parent, Signal::ChildStopped { path, reason });
                }
                advance_group_restart(parent, |group| group.on_halted(child, true));
            }
        }
    }
}

/// Moves the group restart on, if there is one; failures that had to wait follow when it is done.
fn advance_group_restart(
    parent: &dyn AnyCell,
    update: impl FnOnce(&mut GroupRestart) -> (GroupRestartStep, RemovedMember),
) {
    let progress = with_children(parent, |children| {
        children.group_restart.as_mut().map(|group| update(group))
    });
    let Some(Some((step, removed))) = progress else {
        return;
    };
    suppress_panic(move || drop(removed));
    if !step.execute() {
        return;
    }
    let done = with_children(parent, |children| {
        (
            children.group_restart.take(),
            std::mem::take(&mut children.deferred_failures),
        )
    });
    let Some((group, deferred)) = done else {
        return;
    };
    suppress_panic(move || drop(group));
    // The first may restart a group of its own, for which the next ones have to wait again.
    for failure in deferred {
        on_child_failed(parent, failure);
    }
}

fn on_child_failed(parent: &dyn AnyCell, failure: PendingFailure) {
    // What is not handed on comes out of the lock, too.
    let mut failure = Some(failure);
    let child = with_children(parent, |children| {
        let pending = failure.as_mut()?;
        let child = children
            .find(&pending.name)
            .filter(|existing| existing.header().id == pending.child)?;
        pending.stopping |= child.header().has_flag(flag::STOP);
        match &children.group_restart {
            // No group waits for one that is to end, nor it for the group.
            _ if pending.stopping => Some(child),
            // It is about to be halted anyway.
            Some(group) if group.contains(pending.child) && !group.is_starting() => None,
            Some(group) if !group.contains(pending.child) => {
                children.deferred_failures.extend(failure.take());
                None
            }
            _ => Some(child),
        }
    });
    if let (Some(Some(child)), Some(failure)) = (child, failure) {
        apply_strategy(parent, &child, &failure);
    }
}

/// Decides about a failure and carries the decision out.
fn apply_strategy(parent: &dyn AnyCell, child: &Arc<dyn AnyCell>, pending: &PendingFailure) {
    let (header, failure) = (child.header(), &pending.failure);
    if header.spec.restart == RestartType::Temporary {
        let directive = Directive::Stop;
        tracing::warn!(child = %header.path(), %failure, ?directive, "a temporary child failed");
        return send_command(&**child, Command::Terminate);
    }
    let Some((strategy, history)) = with_children(parent, |children| {
        let history = children.history_mut(header);
        let history = match pending.stopping {
            // Not changed by it.
            true => history.clone(),
            false => std::mem::take(history),
        };
        (Arc::clone(&children.strategy), history)
    }) else {
        return;
    };
    let environment = &header.environment;
    let (directive, history) = decide_with_resumable(
        pending.resumable,
        &strategy,
        history,
        failure,
        environment.uptime(),
        environment.jitter(),
    );
    // What is to end is not started again, and nobody fails for it; it may still go on to its end.
    let directive = match directive {
        Directive::Restart { .. } | Directive::Escalate if pending.stopping => Directive::Stop,
        directive => directive,
    };
    if !pending.stopping {
        with_children(parent, |children| *children.history_mut(header) = history);
    }
    tracing::warn!(child = %header.path(), %failure, ?directive, "a child failed");
    match directive {
        Directive::Resume => send_command(&**child, Command::Resume),
        Directive::Stop => send_command(&**child, Command::Terminate),
        Directive::Escalate => escalate(parent, header, failure.clone()),
        Directive::Restart { delay: after } => {
            let path = header.path();
            let signal = Signal::ChildRestarted {
                path,
                failure: failure.clone(),
                count: 1,
            };
            queue_signal(parent, signal);
            match strategy.scope() {
                Scope::OneForOne => send_command(&**child, Command::Restart { delay: after }),
                scope => restart_group(parent, child, scope, after),
            }
        }
    }
}

/// Lets the parent fail for a child: at once, or when its handler is done, which has the grace that
/// it would have for a sibling's sake.
fn escalate(parent: &dyn AnyCell, child: &CellHeader, failure: Failure) {
    let superseded = with_children(parent, |children| children.escalate(failure));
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
    let step = with_children(parent, |children| {
        if let Some(group) = &mut children.group_restart {
            group.reset(delay);
            return group.next_step();
        }
        let mut members = children.in_start_order();
        if scope == Scope::RestForOne {
            members.retain(|member| member.header().id >= child.header().id);
        }
        children
            .group_restart
            .insert(Box::new(GroupRestart::new(members, delay)))
            .next_step()
    });
    if let Some(step) = step {
        step.execute();
    }
}

fn queue_signal(parent: &dyn AnyCell, signal: Signal) {
    let superseded = with_children(parent, |children| children.push_signal(signal));
    parent.header().set_flags(flag::SIGNALS);
    drop(superseded);
}

/// Under the lock: nothing of the user's is run or dropped by `act`, it returns what is to go.
fn with_children<T>(parent: &dyn AnyCell, f: impl FnOnce(&mut Children) -> T) -> Option<T> {
    parent
        .header()
        .children
        .lock()
        .as_mut()
        .map(|children| f(children))
}

/// Stops the children in reverse order, each with its own grace; independent ones, and those of an
/// actor that is killed, all at once.
pub(crate) async fn stop_children(parent: &dyn AnyCell) {
    let (cells, concurrently, deferred_drop) = {
        let mut children = parent.header().children.lock();
        parent.header().set_flags(flag::CLOSING);
        let Some(children) = children.as_mut() else {
            return;
        };
        let deferred_drop = children.close();
        (
            children.in_start_order(),
            children.strategy.independent,
            deferred_drop,
        )
    };
    suppress_panic(move || drop(deferred_drop));
    if concurrently {
        cells.iter().for_each(|child| Arc::clone(child).stop());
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
                let remaining = cells[..=index].iter().rev();
                remaining.for_each(|child| Arc::clone(child).kill());
            }
            let is_running = is_child(parent, &**child);
            if parent.header().has_flag(flag::CHILD_EVENTS) {
                handle_child_events(parent);
            }
            // It yields, so a kill that comes now must not end in giving it up.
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
    let (children, header) = (parent.header().children.lock(), child.header());
    let children = children.as_ref();
    children.is_some_and(|children| children.contains(&header.name, header.id))
}
