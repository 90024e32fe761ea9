//! References to actors on other nodes (feature `remote`).
//!
#![doc = include_str!("../../docs/remote.md")]

#[cfg(any(fuzzing, all(test, not(greenroom_loom))))]
#[doc(hidden)]
#[allow(missing_docs, reason = "for the fuzz targets alone")]
pub mod fuzzing;
mod landing;
mod line;
mod link;
mod messages;
mod node;
mod proxy;
mod session;
mod transport;
mod wire;

pub use messages::typed::RemoteMessage;
pub use messages::versions::Versions;
pub use node::{
    ActorSpec, ConnectError, FindError, Node, NodeBuilder, NodeError, NodeEvent, Peer, PeerRef,
    PeerState, RemoteSpawnError, ResolveError, ShareError,
};
pub use transport::{Identity, IdentityError};

// The test kit has them.
#[doc(hidden)]
pub use serde;
#[cfg(feature = "testkit")]
pub(crate) use transport::memory::Wires;
#[cfg(feature = "testkit-tls")]
#[doc(hidden)]
pub use transport::{Authority, Issued};
#[cfg(feature = "testkit")]
#[doc(hidden)]
pub use {messages::golden::Golden, transport::memory::Network};

#[cfg(all(test, not(greenroom_loom)))]
mod tests;
