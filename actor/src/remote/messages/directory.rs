//! The protocol of the directory, through which peers look up and spawn actors.

use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::remote_message::{RemoteMessage, TypeName};
use super::versions::Versions;
use crate::refs::{ActorRef, Reply};
use crate::remote::association::Association;
use crate::remote::association::references::WireRef;
use crate::remote::association::scope::{self, Message};
use crate::remote::connection::Channel;

/// What is asked of a directory. `R` is a reference, as who asks or who answers knows it: both
/// write the same.
#[derive(Serialize, Deserialize)]
#[serde(bound = "R: Message")]
pub(in crate::remote) enum DirectoryMsg<R> {
    Lookup {
        name: String,
        type_name: TypeName,
        /// Over which connection it is asked.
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
    /// Answered with `false` if the node is shutting down.
    IsRunning(Reply<bool>),
}

/// Why an actor was not found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::remote) enum LookupFailure {
    NotPublished,
    /// It takes other messages: those that it is made for, and then those that it takes too.
    TypeMismatch(Vec<TypeName>),
    /// It is published for the other connection.
    ControlChannelOnly,
}

/// An actor under a name, whatever its messages are.
#[derive(Clone)]
pub(in crate::remote) struct PublishedActor {
    pub(in crate::remote) type_name: TypeName,
    pub(in crate::remote) channel: Channel,
    export: Arc<ExportFn>,
    /// The same actor for messages of other versions.
    pub(in crate::remote) other_versions: Arc<[Self]>,
}

/// Makes the actor known to the node at the other end of a line.
type ExportFn = dyn Fn(&Arc<Association>) -> Result<WireRef, &'static str> + Send + Sync;

impl PublishedActor {
    pub(in crate::remote) fn new<M: RemoteMessage>(actor: &ActorRef<M>, channel: Channel) -> Self {
        let other_versions = Versions::<M>::declared().accepted.into_iter();
        let actor = actor.clone();
        Self {
            other_versions: other_versions.map(|other| other(&actor, channel)).collect(),
            type_name: TypeName::of::<M>(),
            channel,
            export: Arc::new(move |association| association.encode_ref(&actor)),
        }
    }
}

impl Serialize for PublishedActor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        scope::serialize_ref(serializer, |association| (self.export)(association))
    }
}

impl<'de> Deserialize<'de> for PublishedActor {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(D::Error::custom("a directory is asked, and asks nobody"))
    }
}

/// Why no actor was started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::remote) enum SpawnFailure {
    Untrusted,
    Unregistered,
    Failed(String),
}

/// Whether who asks may have actors started here. It is not written: who reads a question knows it.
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
        let is_trusted = scope::with_current(|scope| scope.association.config.is_trusted);
        Ok(Self(is_trusted.unwrap_or_default()))
    }
}
