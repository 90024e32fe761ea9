//! Cluster sharding: virtual actors distributed by key, each active on one node at a time.
//!
//! The actor of a key is created on demand, moves when nodes join or leave, and is reachable from
//! any node through [`KeyedActors`](crate::KeyedActors). [`ShardingConfig`] has the settings, and a
//! [`ShardLease`] fences the writes of an actor to a store of your own. Sharding stores no state.
//! For actors that keep theirs, use [durable entities](crate::durable).
//!
//! # Examples
//!
//! ```
//! use greenroom::prelude::*;
//!
//! #[derive(Default)]
//! struct Room {
//!     members: Vec<String>,
//! }
//!
//! #[actor(remote = "chat/room@1")]
//! impl Room {
//!     #[message]
//!     fn enter(&mut self, user: String) {
//!         self.members.push(user);
//!     }
//! }
//!
//! # #[cfg(feature = "cluster")]
//! async fn enter_lobby(cluster: &Cluster) -> ActorResult {
//!     let rooms = cluster.sharded_actors("rooms", |_: &String, _| Room::default()).await?;
//!
//!     let lobby = rooms.get(&"lobby".to_owned())?;
//!     lobby.enter("ann".to_owned()).await?;
//!     Ok(())
//! }
//! ```
//!
//! The guide is `docs/cluster/sharding.md` in the repository.

#[doc(inline)]
pub use greenroom_protocols::sharding::{Hashing, ShardLease, ShardingConfig};
