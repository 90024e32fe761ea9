//! [`Peer`]: another node, as this one knows it.

use std::fmt;
use std::sync::{Arc, Weak};

use greenroom_machine::NodeName;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;

use super::dialing::Cause;
use super::directory::{NotFound, Question};
use super::errors::{FindError, RemoteSpawnError};
use super::spawning::{ActorSpec, NotSpawned, Trusted};
use super::{GREETING, Shared};
use crate::behavior::Actor;
use crate::codec;
use crate::refs::{ActorRef, AskError};
use crate::remote::line::{Line, Terms};
use crate::remote::link::connection::Track;
use crate::remote::link::happens::{Dial, Happens};
use crate::remote::messages::typed::{Kind, RemoteMessage};
use crate::remote::messages::versions::Versions;
use crate::remote::session::Refusal;
use crate::watch;

/// What is known of another node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerState {
    /// It has not said yet whether it wants to talk to this one.
    Connecting,
    /// It is there. Where only [others can say](super::Node::declare_lost) that it is not, there
    /// may be no connection for as long as there is nothing to send.
    Connected,
    /// The connection is lost, and not the node: what is sent to it waits.
    Disconnected,
    /// It could not be reached for [so long](super::NodeBuilder::lost_after). All references to its
    /// actors are dead: when it comes back they have to be looked up again, and the peer too where
    /// it was the other node that had connected.
    Lost,
    /// One of the two does not want to talk to the other, for this reason.
    Refused(String),
    /// One of the two has left.
    Left,
}

impl PeerState {
    /// Whether nothing is left between the two nodes.
    pub(super) fn is_over(&self) -> bool {
        matches!(self, Self::Lost | Self::Refused(_) | Self::Left)
    }

    /// Whether an attempt to connect has come to its end.
    pub(super) fn is_settled(&self) -> bool {
        matches!(self, Self::Connected | Self::Refused(_) | Self::Left)
    }
}

/// Something else is known of another node: see [`Node::events`](super::Node::events).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeEvent {
    /// Its name.
    pub node: String,
    /// What is known of it now.
    pub state: PeerState,
}

/// Tells what is known of another node.
pub(in crate::remote) struct Report {
    shared: Weak<Shared>,
    node: NodeName,
    state: watch::Sender<PeerState>,
    events: Option<UnboundedSender<NodeEvent>>,
}

impl Report {
    /// Handles the peer's verdict that this process is a duplicate.
    pub(in crate::remote) fn refused(&self, refusal: &Refusal, track: Track) {
        if let Refusal::Duplicate(duplicate) = refusal
            && let Some(shared) = self.shared.upgrade()
        {
            shared.refused_as_duplicate(duplicate);
            // Only a new main link opens another control link.
            if track == Track::Control
                && let Some(peer) = shared.peer(self.node.as_str())
            {
                peer.give_up();
            }
        }
    }

    pub(in crate::remote) fn say(&self, state: PeerState) {
        if self.state.value() == state {
            return;
        }
        if let PeerState::Refused(reason) = &state
            && let Some(shared) = self.shared.upgrade()
        {
            shared.warn(self.node.as_str(), Cause::Refused, reason);
        }
        self.state.replace(state.clone());
        let (node, events) = (self.node.to_string(), self.events.as_ref());
        // Nobody may listen any more.
        let _ = events.map(|events| events.send(NodeEvent { node, state }));
    }
}

/// Who was refused stays so, and who is lost.
impl Drop for Report {
    fn drop(&mut self) {
        let is_over = matches!(self.state.value(), PeerState::Refused(_) | PeerState::Lost);
        if !is_over {
            self.say(PeerState::Left);
        }
    }
}

/// One of the two ways to another node.
#[derive(Clone)]
pub(in crate::remote) struct Way {
    pub(in crate::remote) line: Arc<Line>,
    pub(super) state: watch::Receiver<PeerState>,
}

impl Way {
    /// A way, with who is told by `happens` what is to go over it, and reports what becomes of it.
    pub(super) fn new(
        shared: &Arc<Shared>,
        terms: Terms,
        events: Option<UnboundedSender<NodeEvent>>,
    ) -> (Self, UnboundedReceiver<Happens>, Report) {
        let (told, happens) = unbounded_channel();
        let (state, changes) = watch::channel(PeerState::Connecting);
        let report = Report {
            shared: Arc::downgrade(shared),
            node: terms.name.clone(),
            state,
            events,
        };
        let way = Self {
            line: Line::new(shared.system.environment(), terms, told),
            state: changes,
        };
        (way, happens, report)
    }

    /// Waits until the two nodes know each other this way, if that is soon: what is sent before is
    /// refused.
    async fn met(&self) {
        let mut state = self.state.clone();
        let met = state.wait_for(|it| !matches!(it, PeerState::Connecting | PeerState::Lost));
        let _ = timeout(GREETING, met).await;
    }

    /// Takes leave, without waiting for that.
    pub(super) fn give_up(&self) {
        // An ended link has nothing to leave.
        let _ = self.line.tell(Happens::Leave);
    }

    /// Takes leave, and waits until that is done.
    pub(super) async fn leave(&mut self) {
        self.give_up();
        let _ = self.state.wait_for(|state| *state == PeerState::Left).await;
    }
}

/// Another node, over any number of connections. Cheap to clone; dropping it closes nothing.
#[derive(Clone)]
pub struct Peer {
    pub(super) name: NodeName,
    pub(in crate::remote) main: Way,
    pub(in crate::remote) control: Way,
}

impl Peer {
    /// Lets this node open connections, where it could not.
    pub(super) fn dial_by(&self, dial: impl Fn(Track) -> Option<Dial>) {
        for Way { line, .. } in [&self.main, &self.control] {
            if let Some(dial) = dial(line.terms.track) {
                // An ended link has nothing to open.
                let _ = line.tell(Happens::CanDial(dial));
            }
        }
    }

    /// Ends its links, without waiting for that.
    pub(super) fn give_up(&self) {
        self.main.give_up();
        self.control.give_up();
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// What is known of it now.
    #[must_use]
    pub fn state(&self) -> PeerState {
        self.main.state.value()
    }

    /// Waits until something else is known of it; the last state stays.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it has missed nothing: a change between two calls ends the second one at once.
    pub async fn changed(&mut self) -> PeerState {
        let changed = self.main.state.changed().await;
        if changed.is_err() {
            std::future::pending::<()>().await;
        }
        self.state()
    }

    /// The actor that this node has [published](super::Node::publish) under a name.
    ///
    /// # Errors
    ///
    /// [`FindError`]: there is none, it takes other messages, or the node does not answer within
    /// 5 s.
    pub async fn lookup<M: RemoteMessage>(&self, name: &str) -> Result<ActorRef<M>, FindError> {
        let mut found = self.find(name, &self.main).await?;
        if matches!(found, Err(NotFound::Control)) {
            self.control.met().await;
            found = self.find(name, &self.control).await?;
        }
        if let Err(NotFound::Other(kinds)) = &found {
            let mut spoken = Versions::<M>::known().spoken.into_iter();
            if let Some(other) = spoken.find(|other| kinds.contains(&other.kind)) {
                return (other.lookup)(self.clone(), name.to_owned()).await;
            }
        }
        let (node, name) = (self.name().to_owned(), name.to_owned());
        found.map_err(|not_found| match not_found {
            NotFound::Nobody | NotFound::Control => FindError::Unknown { node, name },
            NotFound::Other(kinds) => FindError::OtherMessages {
                node,
                name,
                published: kinds.first().map(Kind::to_string).unwrap_or_default(),
                wanted: Kind::of::<M>().to_string(),
            },
        })
    }

    async fn find<M: RemoteMessage>(
        &self,
        name: &str,
        way: &Way,
    ) -> Result<Result<ActorRef<M>, NotFound>, AskError> {
        let directory: ActorRef<Question<ActorRef<M>>> = way.line.directory();
        let (kind, name) = (Kind::of::<M>(), name.to_owned());
        let track = way.line.terms.track;
        let find = |reply| Question::Find {
            name,
            kind,
            track,
            reply,
        };
        directory.ask(find).await
    }

    /// Starts an actor at this node, below its root, as [`System::spawn`](crate::System::spawn)
    /// does there: from a value of a type that the node has [registered](super::Node::register). It
    /// belongs to that node, and outlives this one.
    ///
    /// # Errors
    ///
    /// [`RemoteSpawnError`]: this node is not [trusted](super::NodeBuilder::trust) there, the type
    /// is not registered or another one, or the actor did not start.
    pub async fn spawn<S: ActorSpec>(
        &self,
        name: impl Into<String>,
        spec: S,
    ) -> Result<ActorRef<<S::Actor as Actor>::Msg>, RemoteSpawnError> {
        let directory: ActorRef<Question<ActorRef<_>>> = self.main.line.directory();
        let (kind, name) = (Kind::of_spec::<S>(), name.into());
        let spec =
            codec::encode(1, &spec).map_err(|error| RemoteSpawnError::Spec(error.to_string()))?;
        let spawned = directory.ask(|reply| Question::Spawn {
            name,
            kind,
            spec,
            trusted: Trusted::default(),
            reply,
        });
        let node = self.name().to_owned();
        spawned.await?.map_err(|not_spawned| match not_spawned {
            NotSpawned::Untrusted => RemoteSpawnError::Untrusted { node },
            NotSpawned::Unregistered => RemoteSpawnError::Unregistered {
                node,
                spec: S::NAME,
            },
            NotSpawned::Failed(why) => RemoteSpawnError::Failed(why),
        })
    }
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state();
        f.debug_struct("Peer")
            .field("name", &self.name)
            .field("state", &state)
            .finish_non_exhaustive()
    }
}
