//! [`Directory`]: the actor that tells other nodes what is published here.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::spawning::{NotSpawned, Spawner, Trusted};
use crate::behavior::{Actor, Context};
use crate::failure::{ActorResult, caught};
use crate::refs::{ActorRef, Reply};
use crate::remote::line::Line;
use crate::remote::link::connection::Track;
use crate::remote::messages::message::Message;
use crate::remote::messages::references::Written;
use crate::remote::messages::scope;
use crate::remote::messages::typed::{Kind, RemoteMessage};
use crate::remote::messages::versions::Versions;
use crate::sync::Mutex;

/// What is asked of a directory. `R` is a reference, as who asks or who answers knows it: both
/// write the same.
#[derive(Serialize, Deserialize)]
#[serde(bound = "R: Message")]
pub(in crate::remote) enum Question<R> {
    Find {
        name: String,
        kind: Kind,
        /// Over which connection it is asked.
        track: Track,
        reply: Reply<Result<R, NotFound>>,
    },
    Spawn {
        name: String,
        kind: Kind,
        spec: Vec<u8>,
        trusted: Trusted,
        reply: Reply<Result<R, NotSpawned>>,
    },
    /// Answered with `false` if the node is shutting down.
    IsRunning(Reply<bool>),
}

/// Why an actor was not found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::remote) enum NotFound {
    Nobody,
    /// It takes other messages: those that it is made for, and then those that it takes too.
    Other(Vec<Kind>),
    /// It is published for the other connection.
    Control,
}

/// An actor under a name, whatever its messages are.
#[derive(Clone)]
pub(in crate::remote) struct Published {
    kind: Kind,
    track: Track,
    write: Arc<Write>,
    /// The same actor for messages of other versions.
    others: Arc<[Self]>,
}

/// Makes the actor known to the node at the other end of a line.
type Write = dyn Fn(&Arc<Line>) -> Result<Written, &'static str> + Send + Sync;

impl Published {
    pub(in crate::remote) fn new<M: RemoteMessage>(actor: &ActorRef<M>, track: Track) -> Self {
        let others = Versions::<M>::known().accepted.into_iter();
        let actor = actor.clone();
        Self {
            others: others.map(|other| other(&actor, track)).collect(),
            kind: Kind::of::<M>(),
            track,
            write: Arc::new(move |line| line.write(&actor)),
        }
    }
}

impl Serialize for Published {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        scope::refer(to, |line| (self.write)(line))
    }
}

impl<'de> Deserialize<'de> for Published {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(D::Error::custom("a directory is asked, and asks nobody"))
    }
}

/// Finds an actor by the rest of its name.
pub(super) type Finder = Arc<dyn Fn(&str) -> Option<Published> + Send + Sync>;

/// What other nodes can find and start here, by name.
#[derive(Default)]
pub(super) struct Names {
    pub(super) published: BTreeMap<String, Published>,
    /// By what stands before the first slash of a name.
    pub(super) finders: BTreeMap<String, Finder>,
    pub(super) spawners: BTreeMap<&'static str, Spawner>,
}

/// Answers the questions of other nodes.
pub(super) struct Directory(pub(super) Arc<Mutex<Names>>);

impl Actor for Directory {
    type Msg = Question<Published>;

    async fn handle(&mut self, question: Self::Msg, ctx: &mut Context<Self>) -> ActorResult {
        match question {
            Question::IsRunning(reply) => reply.send(ctx.system().is_running()),
            Question::Find {
                name,
                kind,
                track,
                reply,
            } => reply.send(self.find(&name, &kind, track)),
            Question::Spawn {
                name,
                kind,
                spec,
                trusted,
                reply,
            } => {
                let spawner = self.0.lock().spawners.get(&*kind.name).cloned();
                match spawner.filter(|known| known.kind == kind) {
                    _ if !trusted.0 => reply.send(Err(NotSpawned::Untrusted)),
                    None => reply.send(Err(NotSpawned::Unregistered)),
                    Some(spawner) => {
                        // Beside the questions of others: an actor can take long to start. With too
                        // many of them under way there is no answer.
                        let started = (spawner.start)(ctx.system(), name, spec);
                        let _ = ctx.spawn_task(async move { reply.send(started.await) });
                    }
                }
            }
        }
        Ok(())
    }
}

impl Directory {
    fn find_one(&self, name: &str) -> Option<Published> {
        let (beginning, rest) = name.split_once('/')?;
        let find = self.0.lock().finders.get(beginning).cloned()?;
        // The user's code, without the lock.
        caught(|| find(rest)).ok()?
    }

    fn find(&self, name: &str, kind: &Kind, track: Track) -> Result<Published, NotFound> {
        let found = self.0.lock().published.get(name).cloned();
        let found = found.or_else(|| self.find_one(name));
        let found = found.ok_or(NotFound::Nobody)?;
        let other = found.others.iter().find(|other| other.kind == *kind);
        let found = match other {
            Some(other) => other.clone(),
            None if found.kind == *kind => found,
            None => {
                let all = [&found].into_iter().chain(found.others.iter());
                return Err(NotFound::Other(all.map(|it| it.kind.clone()).collect()));
            }
        };
        match (found.track, track) {
            (Track::Control, Track::Main) => Err(NotFound::Control),
            _ => Ok(found),
        }
    }
}
