//! Entities that are spread over a cluster: an actor for each key, at one node at a time.
//!
#![doc = include_str!("../../docs/entities.md")]

mod desk;
mod envoy;
mod life;
mod muster;
mod seat;
mod shards;
mod spread;
mod tenancy;
mod view;

#[doc(inline)]
pub use greenroom_protocols_core::placement::{Hashing, Settings, Table};
pub use life::Life;
pub use seat::Seat;
pub use shards::{Shards, ShardsBuilder};
pub(crate) use spread::parse_key;
