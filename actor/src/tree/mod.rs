//! The supervision tree: the cells that outlive actor instances, and the protocol between
//! supervisors and children. This module does not run tasks or hooks; `runtime` does.

mod cell;
mod cell_header;
mod child_events;
mod children;
mod command;
mod group_restart;
pub(crate) mod message_spans;
mod stats;
pub(crate) mod termination;
mod wait_graph;
mod wait_targets;

pub(crate) use cell::{ActorCell, AnyCell};
pub(crate) use cell_header::{CellHeader, ChildSpec, flag};
pub(crate) use child_events::{handle_child_events, stop_children};
pub(crate) use children::Children;
pub(crate) use command::{ChildEventKind, Command, ControlEvent, wait_for_command};
pub(crate) use group_restart::group_restart_terminates;
pub use stats::ActorState;
pub(crate) use stats::Sampler;
pub(crate) use termination::{finalize, notify_parent};
pub(crate) use wait_graph::is_deadlocked;
