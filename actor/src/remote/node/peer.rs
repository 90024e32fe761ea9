//! [`Peer`]: another node, as this one knows it.

use std::fmt;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use greenroom_machine::NodeName;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;

use super::dialer::FailureCause;
use super::error::RemoteSpawnError;
use super::spawn::ActorSpec;
use super::{HANDSHAKE_TIMEOUT, Shared};
use crate::behavior::Actor;
use crate::refs::ActorRef;
use crate::remote::association::command::{Dialer, LinkCommand};
use crate::remote::association::{Association, AssociationConfig};
use crate::remote::connection::Channel;
use crate::remote::link::state::{LinkObserver, PeerState};
use crate::remote::messages::directory::{DirectoryMsg, SpawnFailure, Trusted};
use crate::remote::messages::lookup::{self, LookupTarget, RemoteLookupError};
use crate::remote::messages::remote_message::{RemoteMessage, TypeName};
use crate::remote::session::HandshakeRefusal;
use crate::{codec, watch};

/// Something else is known of another node: see [`Node::events`](super::Node::events).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias("nodeup", "nodedown"))]
pub struct PeerEvent {
    /// Its name.
    pub node: String,
    /// What is known of it now.
    pub state: PeerState,
}

/// Tells what is known of another node.
pub(super) struct StateReporter {
    shared: Weak<Shared>,
    node: NodeName,
    state: watch::Sender<PeerState>,
    events: Option<UnboundedSender<PeerEvent>>,
}

impl LinkObserver for StateReporter {
    /// Handles the peer's verdict that this process is a duplicate.
    fn handle_refusal(&self, refusal: &HandshakeRefusal, channel: Channel) {
        if let HandshakeRefusal::DuplicateName(duplicate) = refusal
            && let Some(shared) = self.shared.upgrade()
        {
            shared.handle_duplicate_refusal(duplicate);
            // Only a new main link opens another control link.
            if channel == Channel::Control
                && let Some(peer) = shared.peer(self.node.as_str())
            {
                peer.start_leave();
            }
        }
    }

    fn set_state(&self, state: PeerState) {
        if self.state.get() == state {
            return;
        }
        if let PeerState::Refused(reason) = &state
            && let Some(shared) = self.shared.upgrade()
        {
            shared.warn(self.node.as_str(), FailureCause::Refused, reason);
        }
        self.state.replace(state.clone());
        let (node, events) = (self.node.to_string(), self.events.as_ref());
        // Nobody may listen any more.
        let _ = events.map(|events| events.send(PeerEvent { node, state }));
    }
}

/// Who was refused stays so, and who is lost.
impl Drop for StateReporter {
    fn drop(&mut self) {
        let is_terminal = matches!(self.state.get(), PeerState::Refused(_) | PeerState::Lost);
        if !is_terminal {
            self.set_state(PeerState::Left);
        }
    }
}

/// One of the two ways to another node.
#[derive(Clone)]
pub(in crate::remote) struct LinkHandle {
    pub(in crate::remote) association: Arc<Association>,
    pub(super) state: watch::Receiver<PeerState>,
}

impl LinkHandle {
    /// A way, with who is told by `happens` what is to go over it, and reports what becomes of it.
    pub(super) fn new(
        shared: &Arc<Shared>,
        config: AssociationConfig,
        events: Option<UnboundedSender<PeerEvent>>,
    ) -> (Self, UnboundedReceiver<LinkCommand>, StateReporter) {
        let (command_sender, commands) = unbounded_channel();
        let (state, state_receiver) = watch::channel(PeerState::Connecting);
        let reporter = StateReporter {
            shared: Arc::downgrade(shared),
            node: config.peer_name.clone(),
            state,
            events,
        };
        let link_handle = Self {
            association: Association::new(shared.system.environment(), config, command_sender),
            state: state_receiver,
        };
        (link_handle, commands, reporter)
    }

    /// Waits until the two nodes know each other this way, if that is soon: what is sent before is
    /// refused.
    async fn wait_established(&self) {
        let mut state = self.state.clone();
        let established =
            state.wait_for(|state| !matches!(state, PeerState::Connecting | PeerState::Lost));
        let _ = timeout(HANDSHAKE_TIMEOUT, established).await;
    }

    /// Takes leave, without waiting for that.
    pub(super) fn start_leave(&self) {
        // An ended link has nothing to leave.
        let _ = self.association.send_command(LinkCommand::Leave);
    }

    /// Takes leave, and waits until that is done.
    pub(super) async fn leave(&mut self) {
        self.start_leave();
        let _ = self.state.wait_for(|state| *state == PeerState::Left).await;
    }
}

/// Another node, over any number of connections. Cheap to clone; dropping it closes nothing.
#[derive(Clone)]
#[doc(alias = "association")]
pub struct Peer {
    pub(super) name: NodeName,
    pub(in crate::remote) main: LinkHandle,
    pub(in crate::remote) control: LinkHandle,
}

impl Peer {
    /// Lets this node open connections, where it could not.
    pub(super) fn set_dialer(&self, make_dialer: impl Fn(Channel) -> Option<Dialer>) {
        for LinkHandle { association, .. } in [&self.main, &self.control] {
            if let Some(dialer) = make_dialer(association.config.channel) {
                // An ended link has nothing to open.
                let _ = association.send_command(LinkCommand::SetDialer(dialer));
            }
        }
    }

    /// Ends its links, without waiting for that.
    pub(super) fn start_leave(&self) {
        self.main.start_leave();
        self.control.start_leave();
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// What is known of it now.
    #[must_use]
    pub fn state(&self) -> PeerState {
        self.main.state.get()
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
    /// [`RemoteLookupError`]: there is none, it takes other messages, or the node does not answer within
    /// 5 s.
    #[doc(alias("resolveOne", "whereis"))]
    pub async fn lookup<M: RemoteMessage>(
        &self,
        name: &str,
    ) -> Result<ActorRef<M>, RemoteLookupError> {
        lookup::lookup(self, name).await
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
        let directory: ActorRef<DirectoryMsg<ActorRef<_>>> = self.main.association.directory();
        let (type_name, name) = (TypeName::of_spec::<S>(), name.into());
        let spec =
            codec::encode(1, &spec).map_err(|error| RemoteSpawnError::Encode(error.to_string()))?;
        let spawned = directory.ask(|reply| DirectoryMsg::Spawn {
            name,
            type_name,
            spec,
            trusted: Trusted::default(),
            reply,
        });
        let node = self.name().to_owned();
        spawned.await?.map_err(|failure| match failure {
            SpawnFailure::Untrusted => RemoteSpawnError::Untrusted { node },
            SpawnFailure::Unregistered => RemoteSpawnError::Unregistered {
                node,
                spec: S::NAME,
            },
            SpawnFailure::Failed(reason) => RemoteSpawnError::Failed(reason),
        })
    }
}

impl LookupTarget for Peer {
    fn node_name(&self) -> &str {
        self.name()
    }

    fn main_association(&self) -> &Arc<Association> {
        &self.main.association
    }

    fn control_association(&self) -> BoxFuture<'_, &Arc<Association>> {
        Box::pin(async {
            self.control.wait_established().await;
            &self.control.association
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
