//! [`ActorSpec`]: serializable descriptions from which peers can spawn actors on this node.
//!
//! # Design
//!
//! A spec cannot contain actor references, because the peer's directory decodes it outside the
//! context of a message.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::behavior::Actor;
use crate::codec;
use crate::remote::connection::Channel;
use crate::remote::messages::directory_protocol::{PublishedActor, SpawnFailure};
use crate::remote::messages::remote_message::{RemoteMessage, TypeName};
use crate::system::System;

/// A serializable description of an actor, which [`Peer::spawn`](super::Peer::spawn) sends to
/// another node to start the actor there.
///
/// A spec must be plain data. Send any actor references in a message after the actor has started.
///
/// ```
/// use greenroom::prelude::*;
/// use greenroom::remote::ActorSpec;
/// use serde::{Deserialize, Serialize};
///
/// struct Worker {
///     step: u64,
/// }
///
/// #[actor(remote = "shop/worker@1")]
/// impl Worker {
///     #[message]
///     fn next(&mut self, after: u64) -> u64 {
///         after + self.step
///     }
/// }
///
/// #[derive(Serialize, Deserialize)]
/// struct WorkerSpec {
///     step: u64,
/// }
///
/// impl ActorSpec for WorkerSpec {
///     const NAME: &'static str = "shop/worker-spec@1";
///     type Actor = Worker;
///
///     fn create(&self) -> Worker {
///         Worker { step: self.step }
///     }
/// }
/// ```
#[doc(alias("Props", "remote deployment"))]
pub trait ActorSpec: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name that identifies this spec type on all nodes, like [`RemoteMessage::NAME`].
    const NAME: &'static str;

    /// The type of the actor to spawn.
    type Actor: Actor<Msg: RemoteMessage>;

    /// Creates the actor. Called for the first start and for each restart after a failure.
    fn create(&self) -> Self::Actor;
}

/// A type-erased function that spawns actors from encoded specs of one type.
#[derive(Clone)]
pub(super) struct Spawner {
    pub(super) type_name: TypeName,
    pub(super) spawn: Arc<SpawnFn>,
}

type SpawnFn = dyn Fn(System, String, Vec<u8>) -> SpawnFuture + Send + Sync;
type SpawnFuture = BoxFuture<'static, Result<PublishedActor, SpawnFailure>>;

impl Spawner {
    pub(super) fn new<S: ActorSpec>() -> Self {
        Self {
            type_name: TypeName::of_spec::<S>(),
            spawn: Arc::new(|system, name, spec| {
                Box::pin(spawn_from_spec::<S>(system, name, spec))
            }),
        }
    }
}

async fn spawn_from_spec<S: ActorSpec>(
    system: System,
    name: String,
    spec: Vec<u8>,
) -> Result<PublishedActor, SpawnFailure> {
    let spec: S = codec::decode(&spec, 1, |stored| stored.unsupported())
        .map_err(|error| SpawnFailure::Failed(error.to_string()))?;

    let actor = system
        .spawn(name, move || spec.create())
        .await
        .map_err(|error| SpawnFailure::Failed(error.to_string()))?;

    Ok(PublishedActor::new(&actor, Channel::Main))
}

impl TypeName {
    /// Returns the name of the spec type `S`.
    pub(super) fn of_spec<S: ActorSpec>() -> Self {
        Self {
            name: S::NAME.to_owned(),
        }
    }
}
