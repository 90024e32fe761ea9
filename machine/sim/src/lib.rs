//! A deterministic simulator for sans-I/O protocol state machines.
//!
//! A [`World`] holds any number of nodes, each a [state machine](greenroom_machine::Machine), and
//! the [`Link`]s between them. It runs on a single thread in virtual time, so simulating an hour
//! takes only as long as processing that hour's events. All randomness derives from one seed, so a
//! failing run can be reproduced exactly.
//!
//! [`for_seeds`] runs a scenario with a range of seeds and reports the seed that fails.
//! [`for_schedules`] also injects faults, and shrinks a failing schedule to the faults that matter.
//! [`check`] has checkers for linearizability and other properties. The guide
//! `docs/simulator.md` in the repository walks through finding a bug in a state machine.
//!
//! # Examples
//!
//! Two nodes pass a counter back and forth until it reaches 10:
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
//! let simulate = |seed| {
//!     let delay = Duration::from_millis(1)..Duration::from_millis(9);
//!     let mut world = World::new(seed, Link::datagram(delay));
//!     let ping = world.add(|_| Player::default());
//!     let pong = world.add(|_| Player::default());
//!     world.input(pong, Received::Message { from: ping, message: 0 });
//!     world.run(Duration::from_secs(1));
//!     (world.coverage()["delivered"], world.trace_hash())
//! };
//! assert_eq!(simulate(7).0, 10);
//! assert_eq!(simulate(7), simulate(7));
//! assert_ne!(simulate(7), simulate(8));
//! ```

#![forbid(unsafe_code)]

pub mod check;
mod clock;
mod coverage;
mod disk;
mod event_queue;
mod faults;
mod link;
mod link_delay;
mod network;
mod node;
mod node_lifecycle;
mod panic_hook;
mod seed_runner;
mod stream;
mod trace_hash;
mod world;

pub use coverage::Coverage;
pub use faults::{Fault, FaultMix, FaultSampler, Schedule, ScheduledFault, shrink};
pub use link::Link;
pub use link_delay::LinkDelayModel;
pub use node::{Boot, DiskRecord, Effect, Node, NodeId, Received};
pub use panic_hook::{observe_panics, without_panic_output};
pub use seed_runner::{for_schedules, for_seeds};
pub use world::World;
