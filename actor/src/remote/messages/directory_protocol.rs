//! The messages of the directory, the actor through which peers look up and spawn a node's actors.

use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::remote_message::{RemoteMessage, TypeName};
use super::versions::Versions;
use crate::refs::{ActorRef, Reply};
use crate::remote::association::Association;
use crate::remote::association::codec_scope::{self, Message};
use crate::remote::association::ref_counting::WireRef;
use crate::remote::connection::Channel;

/// A request to a node's directory. `R` is the reference type: `ActorRef` for the caller and
/// [`PublishedActor`] for the directory. Both have the same wire form.
#[derive(Serialize, Deserialize)]
#[serde(bound = "R: Message")]
pub(in crate::remote) enum DirectoryMsg<R> {
    Lookup {
        name: String,
        type_name: TypeName,
        /// The channel on which the request is sent.
        channel: Channel,
        reply: Reply<Result<R, LookupFailure>>,
    },
    Spawn {
        name: String,
        type_name: TypeName,
        spec: Vec<u8>,
        trusted: Trusted,
        reply: Reply<Result<R, SpawnFailure>>,
    },
    /// A liveness probe, answered with `true` unless the node is shutting down.
    IsRunning(Reply<bool>),
}

/// The reason why a lookup failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::remote) enum LookupFailure {
    NotPublished,
    /// The actor does not accept the requested type. Lists its own type, then its other versions.
    TypeMismatch(Vec<TypeName>),
    /// The actor is published on the control channel, but the request came on the main channel.
    ControlChannelOnly,
}

/// A published actor, with its message type erased.
#[derive(Clone)]
pub(in crate::remote) struct PublishedActor {
    pub(in crate::remote) type_name: TypeName,
    pub(in crate::remote) channel: Channel,
    export: Arc<ExportFn>,
    /// Adapters to the same actor for the other versions and the protocols that it accepts.
    pub(in crate::remote) other_versions: Arc<[Self]>,
}

/// A function that exports the actor to an association's peer.
type ExportFn = dyn Fn(&Arc<Association>) -> Result<WireRef, &'static str> + Send + Sync;

impl PublishedActor {
    pub(in crate::remote) fn new<M: RemoteMessage>(actor: &ActorRef<M>, channel: Channel) -> Self {
        let versions = Versions::<M>::declared();
        let mut other_versions = Vec::new();
        for accept in versions.accepted {
            other_versions.push(accept(actor, channel));
        }
        for accept in versions.protocols {
            accept(actor, channel).push_with_versions(&mut other_versions);
        }

        let actor = actor.clone();
        Self {
            other_versions: other_versions.into(),
            type_name: TypeName::of::<M>(),
            channel,
            export: Arc::new(move |association| association.encode_ref(&actor)),
        }
    }

    /// Adds this actor and its other versions to `list`.
    fn push_with_versions(self, list: &mut Vec<Self>) {
        let other_versions = Arc::clone(&self.other_versions);
        list.push(self);
        list.extend(other_versions.iter().cloned());
    }
}

impl Serialize for PublishedActor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        codec_scope::serialize_ref(serializer, |association| (self.export)(association))
    }
}

impl<'de> Deserialize<'de> for PublishedActor {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(D::Error::custom("a published actor cannot be deserialized"))
    }
}

/// The reason why a remote spawn failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::remote) enum SpawnFailure {
    Untrusted,
    Unregistered,
    Failed(String),
}

/// Whether the requesting peer may spawn actors. The value is not transmitted: the receiver fills
/// it in from its own trust policy.
#[derive(Default)]
pub(in crate::remote) struct Trusted(pub(in crate::remote) bool);

impl Serialize for Trusted {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_unit()
    }
}

impl<'de> Deserialize<'de> for Trusted {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <()>::deserialize(deserializer)?;
        let is_trusted = codec_scope::with_current(|scope| scope.association.config.is_trusted);
        Ok(Self(is_trusted.unwrap_or_default()))
    }
}
