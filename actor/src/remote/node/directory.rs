//! [`Directory`]: the actor that tells other nodes what is published here.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::spawn::{SpawnFailure, Spawner, Trusted};
use crate::behavior::{Actor, Context};
use crate::failure::{ActorResult, catch_panic};
use crate::refs::{ActorRef, Reply};
use crate::remote::association::Association;
use crate::remote::link::connection::Channel;
use crate::remote::messages::message::Message;
use crate::remote::messages::references::WireRef;
use crate::remote::messages::remote_message::{RemoteMessage, TypeName};
use crate::remote::messages::scope;
use crate::remote::messages::versions::Versions;
use crate::sync::Mutex;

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
    type_name: TypeName,
    channel: Channel,
    export: Arc<ExportFn>,
    /// The same actor for messages of other versions.
    other_versions: Arc<[Self]>,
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

/// Finds an actor by the rest of its name.
pub(super) type PrefixResolver = Arc<dyn Fn(&str) -> Option<PublishedActor> + Send + Sync>;

/// What other nodes can find and start here, by name.
#[derive(Default)]
pub(super) struct DirectoryRegistry {
    pub(super) published: BTreeMap<String, PublishedActor>,
    /// By what stands before the first slash of a name.
    pub(super) resolvers: BTreeMap<String, PrefixResolver>,
    pub(super) spawners: BTreeMap<&'static str, Spawner>,
}

/// Answers the questions of other nodes.
pub(super) struct Directory(pub(super) Arc<Mutex<DirectoryRegistry>>);

impl Actor for Directory {
    type Msg = DirectoryMsg<PublishedActor>;

    async fn handle(&mut self, msg: Self::Msg, ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            DirectoryMsg::IsRunning(reply) => reply.send(ctx.system().is_running()),
            DirectoryMsg::Lookup {
                name,
                type_name: kind,
                channel: track,
                reply,
            } => reply.send(self.lookup(&name, &kind, track)),
            DirectoryMsg::Spawn {
                name,
                type_name: kind,
                spec,
                trusted,
                reply,
            } => {
                let spawner = self.0.lock().spawners.get(&*kind.name).cloned();
                match spawner.filter(|spawner| spawner.type_name == kind) {
                    _ if !trusted.0 => reply.send(Err(SpawnFailure::Untrusted)),
                    None => reply.send(Err(SpawnFailure::Unregistered)),
                    Some(spawner) => {
                        // Beside the questions of others: an actor can take long to start. With too
                        // many of them under way there is no answer.
                        let started = (spawner.spawn)(ctx.system(), name, spec);
                        let _ = ctx.spawn_task(async move { reply.send(started.await) });
                    }
                }
            }
        }
        Ok(())
    }
}

impl Directory {
    fn resolve_prefix(&self, name: &str) -> Option<PublishedActor> {
        let (prefix, suffix) = name.split_once('/')?;
        let resolver = self.0.lock().resolvers.get(prefix).cloned()?;
        // The user's code, without the lock.
        catch_panic(|| resolver(suffix)).ok()?
    }

    fn lookup(
        &self,
        name: &str,
        type_name: &TypeName,
        channel: Channel,
    ) -> Result<PublishedActor, LookupFailure> {
        let found = self.0.lock().published.get(name).cloned();
        let found = found.or_else(|| self.resolve_prefix(name));
        let found = found.ok_or(LookupFailure::NotPublished)?;
        let other = found
            .other_versions
            .iter()
            .find(|other| other.type_name == *type_name);
        let found = match other {
            Some(other) => other.clone(),
            None if found.type_name == *type_name => found,
            None => {
                let versions = [&found].into_iter().chain(found.other_versions.iter());
                return Err(LookupFailure::TypeMismatch(
                    versions.map(|version| version.type_name.clone()).collect(),
                ));
            }
        };
        match (found.channel, channel) {
            (Channel::Control, Channel::Main) => Err(LookupFailure::ControlChannelOnly),
            _ => Ok(found),
        }
    }
}
