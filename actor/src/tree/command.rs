//! What supervisors and children tell each other.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep_until};

use super::cell::AnyCell;
use super::header::flag;
use super::supervise::handle_child_events;
use crate::failure::Failure;
use crate::id::ActorId;
use crate::signal::StopReason;

/// What a supervisor tells a child that waits for its decision.
#[derive(Debug)]
pub(crate) enum Command {
    /// Go on with the same instance.
    Resume,
    /// End this instance and make a new one after the delay.
    Restart { delay: Duration },
    /// Make a new instance after the delay; the last one has been halted.
    Start { delay: Duration },
    /// End for good.
    Terminate,
}

/// What a child tells its supervisor.
#[derive(Debug)]
pub(crate) struct ChildEvent {
    pub(crate) child: ActorId,
    pub(crate) name: Box<str>,
    pub(crate) kind: ChildEventKind,
}

#[derive(Debug)]
pub(crate) enum ChildEventKind {
    /// It failed (or, permanent, ended itself) and waits for a command.
    Failed {
        failure: Failure,
        /// Whether its instance could go on as it is.
        resumable: bool,
        /// Whether it had been told to end, or had ended itself, so that it is not started again.
        stopping: bool,
    },
    /// Its instance has ended as it was told, and it waits for a command.
    Halted,
    /// A new instance has started.
    Restarted,
    /// It has ended for good; it is no child any more.
    Terminated(StopReason),
}

/// What came of waiting for a command.
pub(crate) enum ControlEvent {
    Command(Command),
    Halt,
    Stop,
    Kill,
    TimedOut,
}

/// Waits for the supervisor, for `kill`, for `stop` where `heed` has its flag, or until `until`.
pub(crate) async fn wait_for_command(
    cell: &dyn AnyCell,
    stop_mask: u16,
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
        if header.has_flag(flag::STOP & stop_mask) {
            return Poll::Ready(ControlEvent::Stop);
        }
        if header.clear_flags(flag::HALT | flag::FORCE_HALT) != 0 {
            return Poll::Ready(ControlEvent::Halt);
        }
        if header.clear_flags(flag::COMMAND) != 0 {
            let command = header.control.lock().take_command();
            if let Some(command) = command {
                return Poll::Ready(ControlEvent::Command(command));
            }
        }
        match sleep.as_mut().as_pin_mut() {
            Some(mut sleep) => sleep.poll_unpin(cx).map(|()| ControlEvent::TimedOut),
            None => Poll::Pending,
        }
    })
    .await
}
