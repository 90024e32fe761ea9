//! [`Peer`]: a handle to another node.

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom_machine::NodeName;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout};

use super::actor_spec::ActorSpec;
use super::dialer::FailureCause;
use super::error::RemoteSpawnError;
use super::sharing::SessionTracker;
use super::{HANDSHAKE_TIMEOUT, Shared};
use crate::behavior::Actor;
use crate::refs::ActorRef;
use crate::remote::association::command::{Dialer, LinkCommand};
use crate::remote::association::{Association, AssociationConfig};
use crate::remote::connection::Channel;
use crate::remote::link::peer_state::{LinkObserver, PeerState};
use crate::remote::messages::directory_protocol::{DirectoryMsg, SpawnFailure, Trusted};
use crate::remote::messages::lookup::{self, LookupTarget, RemoteLookupError};
use crate::remote::messages::remote_message::{RemoteMessage, TypeName};
use crate::remote::session::HandshakeRefusal;
use crate::{codec, watch_channel};

/// A change of a peer's state, published on [`Node::events`](super::Node::events).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias("nodeup", "nodedown"))]
pub struct PeerEvent {
    /// The name of the peer.
    pub node: String,
    /// The state that the connection to the peer has entered.
    pub state: PeerState,
}

/// The link observer that publishes state changes to [`Peer`] handles and to the event topic.
pub(super) struct StateReporter {
    shared: Weak<Shared>,
    node: NodeName,
    state: watch_channel::Sender<PeerState>,
    events: Option<UnboundedSender<PeerEvent>>,
    sharing: SessionTracker,
}

impl LinkObserver for StateReporter {
    /// Handles a handshake refusal. If the peer reports that another process has this node's name,
    /// this process may have to stop.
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

        // First, so that whoever sees the peer as connected can publish to it.
        self.sharing.set_state(&state);
        self.state.replace(state.clone());

        if let Some(events) = &self.events {
            let node = self.node.to_string();
            // The publisher task may have ended already.
            let _ = events.send(PeerEvent { node, state });
        }
    }
}

/// Reports the peer as `Left` when its link ends, unless its state is `Refused` or `Lost`.
impl Drop for StateReporter {
    fn drop(&mut self) {
        let is_terminal = matches!(self.state.get(), PeerState::Refused(_) | PeerState::Lost);
        if !is_terminal {
            self.set_state(PeerState::Left);
        }
    }
}

/// A handle to the link for one of a peer's two channels.
#[derive(Clone)]
pub(in crate::remote) struct LinkHandle {
    pub(in crate::remote) association: Arc<Association>,
    pub(super) state: watch_channel::Receiver<PeerState>,
}

impl LinkHandle {
    /// Creates a handle, along with the command receiver and state reporter for its link task.
    pub(super) fn new(
        shared: &Arc<Shared>,
        config: AssociationConfig,
        events: Option<UnboundedSender<PeerEvent>>,
    ) -> (Self, UnboundedReceiver<LinkCommand>, StateReporter) {
        let (command_sender, commands) = unbounded_channel();
        let (state, state_receiver) = watch_channel::channel(PeerState::Connecting);
        let reporter = StateReporter {
            shared: Arc::downgrade(shared),
            node: config.peer_name.clone(),
            state,
            events,
            sharing: SessionTracker::new(&shared.shares, &config),
        };

        let link_handle = Self {
            association: Association::new(shared.system.environment(), config, command_sender),
            state: state_receiver,
        };

        (link_handle, commands, reporter)
    }

    /// Waits up to the handshake timeout for the session to be established. Messages sent before
    /// then are refused.
    async fn wait_established(&self) {
        let mut state = self.state.clone();
        let established =
            state.wait_for(|state| !matches!(state, PeerState::Connecting | PeerState::Lost));
        let _ = timeout(HANDSHAKE_TIMEOUT, established).await;
    }

    /// Starts a graceful leave without waiting for it.
    pub(super) fn start_leave(&self) {
        self.start_leave_after(Duration::ZERO);
    }

    fn start_leave_after(&self, waited: Duration) {
        // A link that has already ended needs no action.
        let _ = self.association.send_command(LinkCommand::Leave { waited });
    }

    /// Leaves gracefully and waits until the link has ended. The time for which the node has
    /// already `waited` for the peer counts toward the timeout.
    async fn leave(&mut self, waited: Duration) {
        self.start_leave_after(waited);
        let _ = self.state.wait_for(|state| *state == PeerState::Left).await;
    }
}

/// A handle to another node, which stays valid across reconnects. Cloning is cheap, and dropping
/// the handle does not close any connection.
#[derive(Clone)]
#[doc(alias = "association")]
pub struct Peer {
    pub(super) name: NodeName,
    pub(in crate::remote) main: LinkHandle,
    pub(in crate::remote) control: LinkHandle,
}

impl Peer {
    /// Gives both links a dialer, so that this node can reconnect to the peer.
    pub(super) fn set_dialer(&self, make_dialer: impl Fn(Channel) -> Option<Dialer>) {
        for LinkHandle { association, .. } in [&self.main, &self.control] {
            if let Some(dialer) = make_dialer(association.config.channel) {
                // A link that has already ended needs no dialer.
                let _ = association.send_command(LinkCommand::SetDialer(dialer));
            }
        }
    }

    /// Starts a graceful leave on both links without waiting for it.
    pub(super) fn start_leave(&self) {
        self.main.start_leave();
        self.control.start_leave();
    }

    /// Leaves gracefully on both links, and waits until they have ended.
    pub(super) async fn leave(mut self) {
        // The control link goes first, because both nodes abort it when the main link ends.
        let started_at = Instant::now();
        self.control.leave(Duration::ZERO).await;
        self.main.leave(started_at.elapsed()).await;
    }

    /// Marks the peer as down if it is lost. Its link would otherwise dial it for as long as this
    /// node runs.
    pub(super) fn retire_if_lost(&self) {
        let association = &self.main.association;
        let instance = association.peer_instance.lock().clone();

        if let Some(instance) = instance
            && self.state() == PeerState::Lost
        {
            // A link that has already ended needs no action.
            let _ = association.send_command(LinkCommand::MarkDown(instance.generation));
        }
    }

    /// Returns the peer's node name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// Returns the peer's current state.
    #[must_use]
    pub fn state(&self) -> PeerState {
        self.main.state.get()
    }

    /// Returns for how long messages have waited for the peer without it acknowledging any, or zero
    /// if none waits. On a working connection, this stays below one round trip plus 20 ms, even if
    /// the actors there are busy. So it shows a broken link long before the [state](Self::state).
    ///
    /// ```
    /// # fn demo(peer: greenroom::remote::Peer) {
    /// let is_stalled = peer.unacknowledged_for() > std::time::Duration::from_secs(1);
    /// # }
    /// ```
    #[must_use]
    pub fn unacknowledged_for(&self) -> Duration {
        let association = &self.main.association;
        let since = association.waiting_since_micros.load(Ordering::Relaxed);

        // If nothing waits, `since` is `u64::MAX`, so the difference saturates at zero.
        association
            .environment
            .uptime()
            .saturating_sub(Duration::from_micros(since))
    }

    /// Waits for the peer's state to change and returns the new state. After the final state has
    /// been returned, this never completes.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If the state changed since the last call, the next call returns
    /// immediately.
    pub async fn changed(&mut self) -> PeerState {
        let changed = self.main.state.changed().await;
        if changed.is_err() {
            std::future::pending::<()>().await;
        }

        self.state()
    }

    /// Looks up the actor that the peer has [published](super::Node::publish) under `name`.
    ///
    /// # Errors
    ///
    /// Returns [`RemoteLookupError`] if no such actor is published, its message type does not match
    /// `M`, or the peer does not respond within 5 s.
    #[doc(alias("resolveOne", "whereis"))]
    pub async fn lookup<M: RemoteMessage>(
        &self,
        name: &str,
    ) -> Result<ActorRef<M>, RemoteLookupError> {
        lookup::lookup(self, name).await
    }

    /// Spawns a top-level actor named `name` on the peer, as
    /// [`System::spawn`](crate::System::spawn) would there.
    ///
    /// The peer must have [registered](super::Node::register_spawnable) the type of `spec`. The
    /// actor belongs to the peer's system and outlives the calling node.
    ///
    /// # Errors
    ///
    /// Returns [`RemoteSpawnError`] if the peer does not [trust](super::NodeBuilder::trusted_peers)
    /// this node, the spec type is not registered there or cannot be encoded, the actor fails to
    /// start, or the peer does not respond.
    pub async fn spawn<S: ActorSpec>(
        &self,
        name: impl Into<String>,
        spec: S,
    ) -> Result<ActorRef<<S::Actor as Actor>::Msg>, RemoteSpawnError> {
        let directory: ActorRef<DirectoryMsg<ActorRef<_>>> = self.main.association.directory();
        let type_name = TypeName::of_spec::<S>();
        let name = name.into();
        let spec = codec::encode(1, &spec).map_err(RemoteSpawnError::Encode)?;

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
