//! References to actors on other nodes.
//!
//! Start with the [guide].

#[doc(hidden)] // For generated code.
pub use greenroom_actor::remote::serde;
#[doc(inline)]
pub use greenroom_actor::remote::{
    ActorSpec, ConnectError, IdentityError, Node, NodeBuilder, NodeError, Peer, PeerEvent,
    PeerState, ReconnectingRef, RemoteLookupError, RemoteMessage, RemoteSpawnError, RemoteStream,
    ResolveError, ShareError, StreamError, TlsIdentity, Versions, guide,
};
#[cfg(feature = "test-ca")]
#[doc(inline)]
pub use greenroom_actor::remote::{IssuedCertificate, TestCa};
#[doc(inline)]
pub use greenroom_machine::{InvalidNodeName, NodeGeneration, NodeName};
