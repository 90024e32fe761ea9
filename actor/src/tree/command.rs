//! The commands and events that supervisors and their children exchange.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep_until};

use smol_str::SmolStr;

use super::cell::AnyCell;
use super::cell_header::flag;
use super::child_events::handle_child_events;
use super::termination::cancel_grace_timer;
use crate::failure::Failure;
use crate::id::ActorId;
use crate::signal::StopReason;
use crate::supervision::InstanceHealth;

/// A supervisor's command to a child that is waiting for its decision.
#[derive(Debug)]
pub(crate) enum Command {
    /// Keep the instance that failed, with its state, and continue handling messages.
    Resume,
    /// Stop this instance, and create a new one after `delay`.
    Restart { delay: Duration },
    /// Create a new instance after `delay`. The previous one was stopped for a group restart.
    Start { delay: Duration },
    /// Terminate the actor.
    Terminate,
}

/// An event that a child reports to its supervisor.
#[derive(Debug)]
pub(crate) struct ChildEvent {
    pub(crate) child: ActorId,
    pub(crate) name: SmolStr,
    pub(crate) kind: ChildEventKind,
}

#[derive(Debug)]
pub(crate) enum ChildEventKind {
    /// The child failed, was told to restart, or is permanent and stopped itself. It is waiting for
    /// a command.
    Failed {
        failure: Failure,
        health: InstanceHealth,
        /// Whether the child is stopping and has no work for a new instance.
        is_ending: bool,
    },
    /// The child has stopped its instance as requested, and is waiting for a command.
    Halted,
    /// A new instance has started.
    Restarted,
    /// The child has terminated and has been removed from its parent.
    Terminated(StopReason),
}

/// The result of [`wait_for_command`].
pub(crate) enum ControlEvent {
    Command(Command),
    Halt,
    Stop,
    Kill,
    TimedOut,
}

/// Waits for a command or halt request from the supervisor, a kill, or `deadline`. Also returns
/// once the actor has been asked to stop and `is_stop_due` agrees.
pub(crate) async fn wait_for_command(
    cell: &dyn AnyCell,
    is_stop_due: &(dyn Fn() -> bool + Sync),
    deadline: Option<Instant>,
) -> ControlEvent {
    let header = cell.header();
    let mut sleep = std::pin::pin!(deadline.map(sleep_until));
    poll_fn(|cx| {
        cell.register_waker(cx);
        if header.has_flag(flag::CHILD_EVENTS) {
            handle_child_events(cell);
        }

        if header.has_flag(flag::KILL) {
            return Poll::Ready(ControlEvent::Kill);
        }

        if header.has_flag(flag::STOP) && is_stop_due() {
            return Poll::Ready(ControlEvent::Stop);
        }

        let flags = header.clear_flags(flag::HALT | flag::FORCE_HALT | flag::COMMAND);
        if flags & flag::FORCE_HALT != 0 {
            // No hook is running, so the actor is not stuck and must not be abandoned.
            cancel_grace_timer(cell);
        }

        let command = match flags & flag::COMMAND {
            0 => None,
            _ => header.links().control.lock().take_command(),
        };

        // A halt request supersedes an earlier command, unless that terminates the actor.
        if flags & flag::HALT != 0 && !matches!(command, Some(Command::Terminate)) {
            return Poll::Ready(ControlEvent::Halt);
        }

        if let Some(command) = command {
            return Poll::Ready(ControlEvent::Command(command));
        }

        match sleep.as_mut().as_pin_mut() {
            Some(mut sleep) => sleep.poll_unpin(cx).map(|()| ControlEvent::TimedOut),
            None => Poll::Pending,
        }
    })
    .await
}
