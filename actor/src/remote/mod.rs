//! References to actors on other nodes (feature `remote`).
//!
//! The guide is `docs/actors/remote.md` in the repository.

mod association;
mod connection;
mod flow_control;
#[cfg(any(fuzzing, all(test, not(greenroom_loom))))]
#[doc(hidden)]
#[allow(missing_docs, reason = "used only by the fuzz targets")]
pub mod fuzzing;
mod inbound_queue;
mod link;
mod messages;
mod node;
mod remote_ref;
#[doc(hidden)]
pub mod routing;
mod session;
mod stream;
mod transport;
mod wire;

pub use crate::behavior::StateTransfer;
pub use link::peer_state::PeerState;
pub use messages::lookup::RemoteLookupError;
pub use messages::remote_message::RemoteMessage;
pub use messages::versions::Versions;
pub use node::{
    ActorSpec, ConnectError, Node, NodeBuilder, NodeBuilderExt, NodeError, Peer, PeerEvent,
    ReconnectingRef, RemoteSpawnError, ResolveError, ShareError,
};
pub use stream::{RemoteStream, StreamError};
pub use transport::{IdentityError, KeyDirectory, NodeKey, TlsIdentity};
#[cfg(feature = "test-ca")]
pub use transport::{IssuedCertificate, TestCa};

// Hidden: for use by the macros or the other Greenroom crates, or documented under `testkit`.
#[doc(hidden)]
pub use association::any_ref::{AnyRef, Narrowing};
#[doc(hidden)]
pub use messages::exportable::narrow_any;
#[cfg(feature = "testkit")]
#[doc(hidden)]
pub use messages::reflection::DetachedPeer;
#[doc(hidden)]
pub use messages::remote_value::{Checked, RemoteValue};
#[doc(hidden)]
pub use node::IndirectRef;
#[doc(hidden)]
pub use serde;
#[cfg(feature = "testkit")]
pub(crate) use transport::memory::LinkModel;
#[cfg(feature = "testkit")]
#[doc(hidden)]
pub use transport::memory::MemoryNetwork;
#[doc(hidden)]
pub use transport::pem;

#[cfg(all(test, not(greenroom_loom)))]
mod tests;
