//! The admission of calls, on the caller's node: which are sent, which wait, and which are refused.
//!
//! This folder owns the rules, as state machines. `runtime/gate.rs` has the waiting and the I/O.
//!
//! # Design
//!
//! A call that waits on its own node costs no CPU, holds up no lease or heartbeat, and can be
//! refused with the certainty that it had no effect. So only a *window* of calls is on its way to
//! each owner, and the others queue here. Their keys take turns.
//!
//! A limit on unanswered calls would not do. It cannot tell a call that waits for the store or the
//! CPU from one whose handler waits for something else, of which thousands can run at once. So
//! while calls queue, a *probe* follows those that were sent. The owner answers it once its store
//! has done the reads and writes that were waiting. That frees their places in the window, like a
//! cumulative acknowledgment in TCP, and the probe's latency sets the size of the window.
//!
//! A call is refused if, by Little's law, the queue of its owner or of its key would outlast its
//! timeout. That applies only to a standing queue, as CoDel defines it, because the rate of a short
//! burst or of a stall predicts nothing.

mod forecast;
mod mailbox;
mod table;
mod window;

pub(crate) use forecast::Forecast;
pub(crate) use table::{
    AdmissionTable, Arrival, Decision, End, LaneId, Overload, Slot, Ticket, Wakeups,
};
pub(crate) use window::{PROBE_DELAY, Round, Window};

#[cfg(test)]
mod tests;
