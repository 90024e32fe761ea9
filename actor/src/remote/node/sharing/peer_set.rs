//! [`PeerSet`]: the peers that share a receptionist listing or topic with this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use greenroom_resilience::logging;

use super::{SenderName, SharedResource, SharingMsg};
use crate::behavior::{Actor, Context};
use crate::discovery::{SlowSubscriber, Topic};
use crate::failure::ActorResult;
use crate::refs::ActorRef;
use crate::remote::link::peer_state::PeerState;
use crate::remote::messages::lookup::RemoteLookupError;
use crate::remote::node::{Node, Peer, PeerEvent};
use crate::sync::Mutex;

/// A receptionist listing or topic, and the peers that share it with this node.
pub(super) struct PeerSet<C: SharedResource> {
    pub(super) node: Node,
    pub(super) name: String,
    pub(super) resource: C,
    /// The actor on each peer that receives updates to the shared listing or topic, by node name.
    pub(super) members: Mutex<BTreeMap<String, ActorRef<SharingMsg<C::Update>>>>,
    pub(super) updates: Topic<SharingMsg<C::Update>>,
    pub(super) slow_subscriber: SlowSubscriber,
}

impl<C: SharedResource> PeerSet<C> {
    /// Starts sharing the listing or topic with `peer`, if the peer shares it too: looks up the
    /// peer's `UpdateReceiver` and sends it a reference to the local one, `receiver`.
    async fn discover(&self, peer: Peer, receiver: ActorRef<SharingMsg<C::Update>>) {
        let remote_receiver: ActorRef<SharingMsg<C::Update>> = match peer.lookup(&self.name).await {
            Ok(remote_receiver) => remote_receiver,
            // The peer does not share the resource, or is gone and is rediscovered on its return.
            Err(RemoteLookupError::NotFound { .. } | RemoteLookupError::NoResponse(_)) => return,
            Err(error) => {
                logging::error!(%error, "failed to share {:?} with a peer", self.name);
                return;
            }
        };

        let _ = remote_receiver
            .tell(SharingMsg::Join(SenderName::default(), receiver))
            .await;
        self.add(peer.name().to_owned(), &remote_receiver.reliable());
    }

    pub(super) fn add(&self, node: String, remote_receiver: &ActorRef<SharingMsg<C::Update>>) {
        if remote_receiver.is_stopped() {
            // The reference comes from an earlier generation of the peer.
            return;
        }

        let previous = self.members.lock().insert(node, remote_receiver.clone());
        if previous.as_ref() == Some(remote_receiver) {
            return;
        }

        if let Some(previous) = previous {
            self.updates.unsubscribe(&previous);
        }

        // Subscribe before sending the initial state, so that the peer misses no update.
        self.updates
            .subscribe(remote_receiver, self.slow_subscriber);
        self.resource.send_initial_state(remote_receiver);
    }

    /// Removes a peer that has left or is lost, unless it has already reconnected.
    fn remove(&self, node: &str) {
        let is_reconnected =
            |peer: &Peer| peer.name() == node && peer.state() == PeerState::Connected;
        if self.node.peers().iter().any(is_reconnected) {
            return;
        }

        let removed = self.members.lock().remove(node);
        if let Some(removed) = removed {
            self.updates.unsubscribe(&removed);
            self.resource.remove_peer(node);
        }
    }
}

/// The actor that tracks the peers of a shared listing or topic as they connect and leave. It is
/// separate from `UpdateReceiver`, which can block on slow local subscribers and would then miss
/// peer events.
pub(super) struct PeerWatcher<C: SharedResource> {
    pub(super) peer_set: Arc<PeerSet<C>>,
    /// The local actor that applies updates from peers. Each peer is sent a reference to it.
    pub(super) receiver: ActorRef<SharingMsg<C::Update>>,
}

impl<C: SharedResource> Actor for PeerWatcher<C> {
    type Msg = PeerEvent;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let events = self.peer_set.node.events();
        events.subscribe(&ctx.myself(), SlowSubscriber::Wait);
        self.discover_peers(|_| true, ctx)
    }

    async fn handle(&mut self, event: PeerEvent, ctx: &mut Context<Self>) -> ActorResult {
        match event.state {
            PeerState::Connected => self.discover_peers(|peer| peer.name() == event.node, ctx)?,
            state if state.is_terminal() => self.peer_set.remove(&event.node),
            _ => {}
        }

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

impl<C: SharedResource> PeerWatcher<C> {
    fn discover_peers(
        &self,
        predicate: impl Fn(&Peer) -> bool,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        for peer in self.peer_set.node.peers().into_iter().filter(predicate) {
            let peer_set = Arc::clone(&self.peer_set);
            let receiver = self.receiver.clone();
            ctx.spawn_task(async move { peer_set.discover(peer, receiver).await })?;
        }

        Ok(())
    }
}
