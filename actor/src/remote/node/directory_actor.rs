//! [`Directory`]: the actor that serves lookup and spawn requests from peers.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::actor_spec::Spawner;
use crate::behavior::{Actor, Context};
use crate::failure::{ActorResult, catch_panic};
use crate::remote::connection::Channel;
use crate::remote::messages::directory_protocol::{
    DirectoryMsg, LookupFailure, PublishedActor, SpawnFailure,
};
use crate::remote::messages::remote_message::TypeName;
use crate::sync::Mutex;

/// A function that resolves the part of a name after its prefix to an actor.
pub(super) type PrefixResolver = Arc<dyn Fn(&str) -> Option<PublishedActor> + Send + Sync>;

/// The actors that peers can look up and the types that they can spawn, by name.
#[derive(Default)]
pub(super) struct DirectoryRegistry {
    pub(super) published: BTreeMap<String, PublishedActor>,
    /// The functions that resolve names of the form `prefix/suffix` to actors, by prefix.
    pub(super) resolvers: BTreeMap<String, PrefixResolver>,
    pub(super) spawners: BTreeMap<&'static str, Spawner>,
    #[cfg(feature = "testkit")]
    pub(super) message_types: BTreeMap<String, crate::codec::reflection::MessageType>,
}

/// The actor that serves lookup, spawn and liveness requests from peers.
pub(super) struct Directory(pub(super) Arc<Mutex<DirectoryRegistry>>);

impl Actor for Directory {
    type Msg = DirectoryMsg<PublishedActor>;

    async fn handle(&mut self, msg: Self::Msg, ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            DirectoryMsg::IsRunning(reply) => reply.send(ctx.system().is_running()),
            DirectoryMsg::Lookup {
                name,
                type_name,
                channel,
                reply,
            } => reply.send(self.lookup(&name, &type_name, channel)),
            DirectoryMsg::Spawn {
                name,
                type_name,
                spec,
                trusted,
                reply,
            } => {
                let spawner = self.0.lock().spawners.get(&*type_name.name).cloned();
                match spawner.filter(|spawner| spawner.type_name == type_name) {
                    _ if !trusted.0 => reply.send(Err(SpawnFailure::Untrusted)),
                    None => reply.send(Err(SpawnFailure::Unregistered)),
                    Some(spawner) => {
                        // Spawn in a task, because a slow start must not block other requests. If
                        // too many tasks are running, the reply is dropped.
                        let started = (spawner.spawn)(ctx.system(), name, spec);
                        let _ = ctx.spawn_task(async move { reply.send(started.await) });
                    }
                }
            }
        }

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

impl Directory {
    fn resolve_prefix(&self, name: &str) -> Option<PublishedActor> {
        let (prefix, suffix) = name.split_once('/')?;
        let resolver = self.0.lock().resolvers.get(prefix).cloned()?;
        // The resolver is user code, so call it without holding the lock.
        catch_panic(|| resolver(suffix)).ok()?
    }

    fn lookup(
        &self,
        name: &str,
        type_name: &TypeName,
        channel: Channel,
    ) -> Result<PublishedActor, LookupFailure> {
        // This is a statement of its own, because `resolve_prefix` takes the lock again.
        let by_name = self.0.lock().published.get(name).cloned();
        let published = by_name
            .or_else(|| self.resolve_prefix(name))
            .ok_or(LookupFailure::NotPublished)?;

        let other = published
            .other_versions
            .iter()
            .find(|other| other.type_name == *type_name);
        let found = match other {
            Some(other) => other.clone(),
            None if published.type_name == *type_name => published,
            None => {
                let type_names = [&published]
                    .into_iter()
                    .chain(published.other_versions.iter())
                    .map(|version| version.type_name.clone())
                    .collect();
                return Err(LookupFailure::TypeMismatch(type_names));
            }
        };

        match (found.channel, channel) {
            (Channel::Control, Channel::Main) => Err(LookupFailure::ControlChannelOnly),
            _ => Ok(found),
        }
    }
}
