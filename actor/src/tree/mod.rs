//! The supervision tree: the cells that outlive actor instances, and the protocol between
//! supervisors and children. This module does not run tasks or hooks; `runtime` does.

mod cell;
mod cell_header;
mod child_events;
mod children;
mod children_stop;
mod command;
mod group_restart;
mod handler_timer;
mod insiders;
pub(crate) mod message_spans;
mod mover;
mod settle;
mod stats;
pub(crate) mod stop_timer;
pub(crate) mod termination;
mod usage;
mod wait_graph;
mod wait_targets;

pub(crate) use cell::{ActorCell, AnyCell};
pub(crate) use cell_header::{ActorSettings, CellHeader, ChildSpec, Hooks, flag};
pub(crate) use child_events::{
    halt_children, handle_child_events, restart_halted_children, stop_children,
};
pub(crate) use children::Children;
pub(crate) use children_stop::start_stopping_children;
pub(crate) use command::{ChildEventKind, Command, ControlEvent, wait_for_command};
pub(crate) use group_restart::group_restart_terminates;
pub(crate) use handler_timer::HandlerTimer;
pub(crate) use insiders::{awaits_ancestor, is_insider};
#[cfg(feature = "remote")]
pub(crate) use mover::Mover;
pub(crate) use settle::awaits_descendants;
pub use stats::ActorState;
pub(crate) use stats::Sampler;
pub(crate) use termination::{finalize, notify_parent, stop_if_unreachable};
pub(crate) use usage::BackgroundWork;
pub(crate) use wait_graph::is_deadlocked;
