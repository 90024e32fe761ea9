//! References to actors on other nodes.
//!
//! An actor in another process is used through the same [`ActorRef`](crate::ActorRef) as a local
//! one, as in Erlang and Akka. Each process starts a [`Node`], which publishes actors by name and
//! connects to other nodes. A [`Peer`] looks up the actors of one such node. A [`TlsIdentity`]
//! secures the connections, and a [`RemoteStream`] sends a stream of values with backpressure.
//!
//! # Examples
//!
//! ```
//! use greenroom::prelude::*;
//! use greenroom::remote::Node;
//!
//! struct Counter {
//!     count: u64,
//! }
//!
//! #[actor(remote = "shop/counter@1")]
//! impl Counter {
//!     #[message]
//!     fn add(&mut self, n: u64) -> u64 {
//!         self.count += n;
//!         self.count
//!     }
//! }
//!
//! /// Calls an actor that another node has published with `node.publish("counter", &counter)`.
//! async fn increment(node: &Node) -> Result<u64, Box<dyn std::error::Error>> {
//!     let shop = node.connect("127.0.0.1:7000").await?;
//!     let counter: ActorRef<CounterMsg> = shop.lookup("counter").await?;
//!     Ok(counter.add(1).await?)
//! }
//! ```
//!
//! The guide is `docs/actors/remote.md` in the repository.

#[doc(inline)]
pub use greenroom_actor::remote::{
    ActorSpec, ConnectError, IdentityError, Node, NodeBuilder, NodeError, Peer, PeerEvent,
    PeerState, ReconnectingRef, RemoteLookupError, RemoteMessage, RemoteSpawnError, RemoteStream,
    ResolveError, ShareError, StateTransfer, StreamError, TlsIdentity, Versions,
};
#[doc(hidden)] // For generated code.
pub use greenroom_actor::remote::{Checked, Narrowing, RemoteValue, narrow_any, serde};
#[cfg(feature = "test-ca")]
#[doc(inline)]
pub use greenroom_actor::remote::{IssuedCertificate, TestCa};
#[doc(inline)]
pub use greenroom_machine::{InvalidNodeName, NodeGeneration, NodeName};
