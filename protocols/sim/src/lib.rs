//! A deterministic simulator for protocol machines.
//!
//! A [`World`] holds any number of [machines](greenroom_machine::Machine), which are its nodes, and
//! the [`Link`]s between them. It runs in one thread on a clock of its own: an hour of a cluster's
//! life takes as long as its events take to compute. All that chance decides comes from one seed,
//! so a run that went wrong can be had again, as often as it takes to understand it.
//!
//! [`for_seeds`] runs a scenario with one seed after the other, and names the one that failed;
//! [`for_schedules`] also lets things go wrong, and finds out which of them mattered. The [`guide`]
//! goes from a machine of yours to a fault that was found in it, and [`check`] has what runs are
//! checked against.
//!
//! # Examples
//!
//! Two nodes that send a number back and forth until one of them has had enough:
//!
//! ```
//! use std::time::Duration;
//!
//! use greenroom_machine::Machine;
//! use greenroom_sim::{Effect, Link, Node, NodeId, Received, World};
//!
//! #[derive(Default)]
//! struct Player { to_send: Option<(NodeId, u32)> }
//!
//! impl Machine for Player {
//!     type Input = Received<u32>;
//!     type Output = (NodeId, u32);
//!
//!     fn handle(&mut self, _now: Duration, input: Received<u32>) {
//!         if let Received::Message { from, message } = input && message < 10 {
//!             self.to_send = Some((from, message + 1));
//!         }
//!     }
//!     fn handle_timeout(&mut self, _now: Duration) {}
//!     fn poll_output(&mut self) -> Option<(NodeId, u32)> { self.to_send.take() }
//!     fn poll_timeout(&self) -> Option<Duration> { None }
//! }
//!
//! impl Node for Player {
//!     type Message = u32;
//!     type Event = ();
//!     type Record = ();
//!
//!     fn received(received: Received<u32>) -> Received<u32> { received }
//!     fn effect((to, message): (NodeId, u32)) -> Effect<u32, ()> { Effect::Send { to, message } }
//! }
//!
//! let rally = |seed| {
//!     let delay = Duration::from_millis(1)..Duration::from_millis(9);
//!     let mut world = World::new(seed, Link::datagram(delay));
//!     let ping = world.add(|_| Player::default());
//!     let pong = world.add(|_| Player::default());
//!     world.input(pong, Received::Message { from: ping, message: 0 });
//!     world.run(Duration::from_secs(1));
//!     (world.coverage()["delivered"], world.trace_hash())
//! };
//! assert_eq!(rally(7).0, 10);
//! assert_eq!(rally(7), rally(7));
//! assert_ne!(rally(7), rally(8));
//! ```

#![forbid(unsafe_code)]

pub mod check;
mod clock;
mod coverage;
mod disk;
mod faults;
mod link;
mod link_delay;
mod network;
mod node;
mod process;
mod queue;
mod seeds;
mod stream;
mod trace;
mod world;

#[doc = include_str!("../docs/guide.md")]
pub mod guide {}

pub use coverage::Coverage;
pub use faults::{Fault, FaultMix, FaultSampler, Schedule, ScheduledFault};
pub use link::Link;
pub use link_delay::LinkDelayModel;
pub use node::{Boot, DiskRecord, Effect, Node, NodeId, Received};
pub use seeds::{for_schedules, for_seeds};
pub use world::World;
