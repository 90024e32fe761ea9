//! Distributed protocols, hosted by actors. The page [`cluster`] goes from one process to three.
//!
//! - [`Membership`] tells who is there: the nodes of a cluster find each other, and notice who is
//!   gone.
//! - A [`Log`](log::Log) is kept alike by several nodes, and tells who leads them: what an
//!   application has acknowledged survives the loss of some of them.
//! - A [`KvActor`](replicated_log::KvActor) of keys and values stands on a log, for clients on any node.
//! - A [`saga`] does several steps, or undoes them, whatever crashes.
//! - [`two_phase`] commits a transaction at several places, or at none.
//! - [`entities`] are actors by key, each at one node at a time.
//! - What has happened to them is kept as [`events`].
//! - A [`lock`] is held by one of them at a time.
//! - A [`journal`] keeps what has to survive a node's end.
//! - What a node knows of all that can be [inspected](inspect), and shown on a page.
//!
//! Each protocol is a [machine](greenroom_machine::Machine) of `greenroom-protocols-core`, which
//! knows neither clock nor network. A [`Driver`] runs it as an actor.

#![forbid(unsafe_code)]

#[doc = include_str!("../docs/cluster.md")]
pub mod cluster {}
mod driver;
mod event_publisher;
pub mod event_sourcing;
mod factory;
pub mod inspect;
pub mod journal;
pub mod lock;
pub mod membership;
mod opaque;
#[cfg(feature = "postgres")]
pub mod postgres;
pub mod replicated_log;
pub mod saga;
pub mod sharding;
pub mod two_phase;

pub use driver::{Driver, DriverMsg, Host, QueryFn};
pub use greenroom_protocols_core::{Epoch, FenceError, FenceGuard, Fenced};
#[doc(inline)]
pub use membership::Membership;
