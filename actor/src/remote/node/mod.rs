//! [`Node`]: a system that other nodes can reach.

mod builder;
mod dialing;
pub(super) mod directory;
mod duplicates;
mod errors;
mod listening;
mod peer;
mod peer_ref;
mod peers;
mod sharing;
pub(super) mod spawning;
mod warnings;

use std::collections::btree_map::Entry;
use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{join_all, select};
use greenroom_machine::{NodeEpoch, NodeName};
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::AbortHandle;

pub use builder::NodeBuilder;
pub use errors::{ConnectError, FindError, NodeError, RemoteSpawnError};
pub(super) use peer::Report;
pub use peer::{NodeEvent, Peer, PeerState};
pub use peer_ref::{PeerRef, ResolveError};
pub use sharing::ShareError;
#[cfg(test)]
pub(super) use sharing::{Said, Sender};
pub use spawning::ActorSpec;

use super::landing::unfinished::Unfinished;
use super::line::{Line, Terms};
use super::link::connection::Track;
use super::link::driver::Link;
use super::link::happens::Happens;
use super::link::instance::Instance;
use super::messages::trace::Traces;
use super::messages::typed::RemoteMessage;
use super::session::{Identity, Settings};
use super::transport::Transport;
use crate::groups::Topic;
use crate::refs::ActorRef;
use crate::sync::Mutex;
use crate::system::System;
use dialing::Target;
use directory::{Finder, Names, Published, Question};
use peer::Way;
use peers::Peers;
use spawning::Spawner;
use warnings::Warnings;

/// How long the other side may take to say who it is: more than any round trip and handshake.
const GREETING: Duration = Duration::from_secs(5);

/// A system that other nodes can reach: its actors are used there by the same [`ActorRef`].
///
/// Cheap to clone, and dropping it ends nothing: it belongs to its system, and leaves when that
/// shuts down, after the actors have ended.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
    address: SocketAddr,
}

/// What its connections share.
struct Shared {
    system: System,
    me: Identity,
    instance: Instance,
    settings: Settings,
    transport: Box<dyn Transport>,
    directory: ActorRef<Question<Published>>,
    names: Arc<Mutex<Names>>,
    /// Who may end actors here, and start those of registered types.
    trust: Trust,
    traces: Option<Arc<Traces>>,
    events: Topic<NodeEvent>,
    tell: UnboundedSender<NodeEvent>,
    peers: Mutex<Peers>,
    warnings: Mutex<Warnings>,
}

type Trust = Box<dyn Fn(&str) -> bool + Send + Sync>;

impl Node {
    /// The most other nodes that one knows: 1,000, each with connections, buffers and tasks. Where
    /// there are so many, one that is [lost](PeerState::Lost) makes room for the next, and is not
    /// called any more.
    pub const MAX_PEERS: usize = 1_000;

    /// Prepares a node of that name, which has to be its own among all nodes, at an address such as
    /// `127.0.0.1:7401` or `[::]:7401`. With port 0 the operating system chooses one.
    pub fn bind(name: impl Into<String>, address: impl Into<String>) -> NodeBuilder {
        NodeBuilder::new(name.into(), address.into())
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.shared.me.name.as_str()
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Which of its lives this is: another one each time that the node is started.
    #[must_use]
    pub fn epoch(&self) -> NodeEpoch {
        self.shared.me.epoch
    }

    /// Lets other nodes find an actor under a name, in place of who was published so before. Who
    /// has found it can use it as long as it lives.
    pub fn publish<M: RemoteMessage>(&self, name: impl Into<String>, actor: &ActorRef<M>) {
        self.publish_over(Track::Main, name.into(), actor);
    }

    /// Lets other nodes find many actors, under names that begin so: `shop/` and what `find` knows
    /// for `shop`, which is told the rest of the name. It has to be quick, as others wait for it.
    pub fn publish_each<M: RemoteMessage>(
        &self,
        beginning: impl Into<String>,
        find: impl Fn(&str) -> Option<ActorRef<M>> + Send + Sync + 'static,
    ) {
        let find: Finder = Arc::new(move |name| Some(Published::new(&find(name)?, Track::Main)));
        let before = self
            .shared
            .names
            .lock()
            .finders
            .insert(beginning.into(), find);
        drop(before);
    }

    /// As [`publish`](Self::publish), for what has to arrive soon whatever else is under way, such
    /// as who is there, and who leads: it goes over a connection of its own that each pair of nodes
    /// has. Such messages have 16 KiB at most, and the actor places for 32 of each other node.
    pub fn publish_control<M: RemoteMessage>(&self, name: impl Into<String>, actor: &ActorRef<M>) {
        self.publish_over(Track::Control, name.into(), actor);
    }

    fn publish_over<M: RemoteMessage>(&self, track: Track, name: String, actor: &ActorRef<M>) {
        let published = Published::new(actor, track);
        let before = self.shared.names.lock().published.insert(name, published);
        drop(before);
    }

    /// Lets other nodes that this one [trusts](NodeBuilder::trust) start actors here from values of
    /// this type, by [`Peer::spawn`].
    pub fn register<S: ActorSpec>(&self) {
        let mut names = self.shared.names.lock();
        names.spawners.insert(S::NAME, Spawner::new::<S>());
    }

    /// Tells whoever subscribes what becomes of other nodes: each change of a [`PeerState`], in
    /// order.
    #[must_use]
    pub fn events(&self) -> Topic<NodeEvent> {
        self.shared.events.clone()
    }

    /// Lets nobody else find an actor under that name.
    pub fn withdraw(&self, name: &str) {
        let before = self.shared.names.lock().published.remove(name);
        drop(before);
    }

    /// All other nodes that this one knows, by name.
    #[must_use]
    pub fn peers(&self) -> Vec<Peer> {
        let mut peers = self.shared.peers.lock();
        peers.known().values().cloned().collect()
    }

    /// Takes another node for lost at once, as [`lost_after`](NodeBuilder::lost_after) does when
    /// its time is over: for who knows better than a connection tells, such as a membership. All
    /// references to its actors are dead, unless it has come back in a later life than this one. A
    /// node that is not known is none to lose.
    pub fn declare_lost(&self, node: &str, life: NodeEpoch) {
        let mut peers = self.shared.peers.lock();
        let known = peers.known().values().find(|peer| peer.name() == node);
        for way in known.into_iter().flat_map(|it| [&it.control, &it.main]) {
            // One that has ended has nothing to lose.
            let _ = way.line.tell(Happens::Lose(life));
        }
    }

    /// Takes leave of all other nodes, once they have what was written to them, and is known to
    /// none of them afterwards.
    ///
    /// # Cancel safety
    ///
    /// Dropped, the node leaves all the same.
    pub async fn leave(&self) {
        self.shared.leave().await;
    }
}

impl Shared {
    fn peer(&self, name: &str) -> Option<Peer> {
        let name: NodeName = name.parse().ok()?;
        self.peers.lock().known().get(&name).cloned()
    }

    /// Takes a connection of the node of that name, which may have others.
    fn join(
        self: &Arc<Self>,
        name: &NodeName,
        track: Track,
        address: Option<&Target>,
        connection: Happens,
    ) -> Result<Peer, ConnectError> {
        // The user's code, which may ask for the peers.
        let is_trusted = (self.trust)(name.as_str());
        let mut peers = self.peers.lock();
        if peers.has_left {
            return Err(ConnectError::Left);
        }
        let has_room = peers.has_room_for(name);
        let peer = match peers.known().entry(name.clone()) {
            Entry::Occupied(known) => {
                let dial = |track| address.map(|it| self.dial_again(it, name, track));
                known.get().dial_by(dial);
                known.into_mut()
            }
            Entry::Vacant(_) if !has_room => {
                return Err(ConnectError::TooMany(Node::MAX_PEERS));
            }
            Entry::Vacant(new) => new.insert(self.meet(name, is_trusted, address)),
        };
        // Else it ends in this moment, and who calls comes again.
        if track == Track::Control && peer.control.line.is_ended() {
            let (control, link) = self.begin(name, track, is_trusted, address);
            let [main, line] = [&peer.main, &control].map(|way| Arc::clone(&way.line));
            let node = Arc::downgrade(self);
            self.system.spawn_task(async move {
                select(Box::pin(link), pin!(main.ended())).await;
                Self::part(&node, &line);
            });
            peer.control = control;
        }
        let way = match track {
            Track::Main => &peer.main,
            Track::Control => &peer.control,
        };
        let _ = way.line.tell(connection);
        Ok(peer.clone())
    }

    /// Begins the links to a node that was not known.
    fn meet(self: &Arc<Self>, name: &NodeName, is_trusted: bool, address: Option<&Target>) -> Peer {
        let (control, link) = self.begin(name, Track::Control, is_trusted, address);
        let control_link = self.system.spawn_task(link);
        let (main, link) = self.begin(name, Track::Main, is_trusted, address);
        let lines = [&main, &control].map(|way| Arc::clone(&way.line));
        let node = Arc::downgrade(self);
        self.system.spawn_task(async move {
            link.await;
            // As if its connection were lost: the other node may come back over both.
            control_link.abort();
            let _ = control_link.await;
            lines.iter().for_each(|line| Self::part(&node, line));
        });
        Peer {
            name: name.clone(),
            main,
            control,
        }
    }

    /// A line has ended, and what has come over it may still wait for actors.
    fn part(node: &Weak<Self>, line: &Line) {
        let gone = node.upgrade().map(|node| node.peers.lock().part(line));
        gone.into_iter().flatten().for_each(Unfinished::give_up);
    }

    /// One of the ways to another node, and who drives it.
    fn begin(
        self: &Arc<Self>,
        name: &NodeName,
        track: Track,
        is_trusted: bool,
        address: Option<&Target>,
    ) -> (Way, impl Future<Output = ()> + Send + use<>) {
        let terms = Terms {
            name: name.clone(),
            track,
            is_trusted,
            traces: self.traces.clone(),
        };
        let events = (track == Track::Main).then(|| self.tell.clone());
        let (way, happens, report) = Way::new(self, terms, events);
        let dial = address.map(|address| self.dial_again(address, name, track));
        let (settings, me) = (self.settings.clone(), self.me.clone());
        let link = Link::new(&way.line, happens, settings, me, dial, report);
        (way, link.drive(self.directory.clone()))
    }

    async fn leave(&self) {
        let (known, listening) = {
            let mut peers = self.peers.lock();
            (peers.leave(), peers.listening.take())
        };
        listening.inspect(AbortHandle::abort);
        let leaving = known.map(|mut peer| async move {
            peer.control.leave().await;
            peer.main.leave().await;
        });
        join_all(leaving).await;
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("name", &self.shared.me.name)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
