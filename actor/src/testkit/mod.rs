//! Test utilities (feature `testkit`): virtual time, unit tests of handlers, probes, dead letter
//! assertions, fault injection, and a simulated cluster on one thread.
//!
//! ```
//! use std::time::Duration;
//! use greenroom::prelude::*;
//! use greenroom::testkit::{self, Probe};
//!
//! # enum EchoMsg { Say(String, ActorRef<String>) }
//! # struct Echo;
//! # impl Actor for Echo { type Msg = EchoMsg;
//! #   async fn handle(&mut self, msg: EchoMsg, _: &mut Context<Self>) -> ActorResult {
//! #     let EchoMsg::Say(text, to) = msg;
//! #     to.tell(text).await.map_err(SendError::without_message)?;
//! #     Ok(()) } }
//! testkit::run(7, async |system| {
//!     let echo = system.spawn("echo", || Echo).await.unwrap();
//!     let probe = Probe::<String>::start(&system, "probe").await;
//!     echo.tell(EchoMsg::Say("hello".to_owned(), probe.actor_ref())).await.unwrap();
//!     assert_eq!(probe.expect().await, "hello");
//!     probe.expect_nothing(Duration::from_secs(60)).await; // a minute of virtual time
//! });
//! ```

#[cfg(feature = "remote")]
mod cluster;
mod dead_letter_probe;
mod faults;
mod panics;
mod probe;
mod run;
mod test_actor;

#[cfg(feature = "remote")]
pub use crate::remote::MemoryNetwork;
#[cfg(feature = "remote")]
pub use cluster::{TestCluster, run_cluster};
pub use dead_letter_probe::DeadLetterProbe;
pub use faults::Faults;
#[cfg(feature = "remote")]
#[doc(inline)]
pub use greenroom_sim::Link;
#[doc(inline)]
pub use greenroom_sim::for_seeds;
pub use panics::{allow_panics, expect_panic};
pub use probe::Probe;
pub use run::run;
pub use test_actor::{TestActor, reply};
