//! [`Circle`]: the nodes that have something in common with this one.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{SenderName, SharedResource, SharingMsg};
use crate::behavior::{Actor, Context};
use crate::discovery::{SlowSubscriber, Topic};
use crate::failure::ActorResult;
use crate::refs::ActorRef;
use crate::remote::link::state::PeerState;
use crate::remote::messages::lookup::RemoteLookupError;
use crate::remote::node::{Node, Peer, PeerEvent};
use crate::sync::Mutex;

/// The nodes that have something in common with this one.
pub(super) struct PeerSet<C: SharedResource> {
    pub(super) node: Node,
    pub(super) name: String,
    pub(super) resource: C,
    /// The others, by node.
    pub(super) members: Mutex<BTreeMap<String, ActorRef<SharingMsg<C::Update>>>>,
    pub(super) updates: Topic<SharingMsg<C::Update>>,
    pub(super) slow_subscriber: SlowSubscriber,
}

impl<C: SharedResource> PeerSet<C> {
    /// Makes the actor of this node and that of the other one known to each other, if that has one.
    async fn discover(&self, peer: Peer, receiver: ActorRef<SharingMsg<C::Update>>) {
        let remote_receiver: ActorRef<SharingMsg<C::Update>> = match peer.lookup(&self.name).await {
            Ok(remote_receiver) => remote_receiver,
            // It does not share this, or is gone by now: it is met when it comes back.
            Err(RemoteLookupError::NotFound { .. } | RemoteLookupError::NoResponse(_)) => return,
            Err(error) => return tracing::error!(%error, "a node can't share {:?}", self.name),
        };
        let _ = remote_receiver
            .tell(SharingMsg::Join(SenderName::default(), receiver))
            .await;
        self.add(peer.name().to_owned(), &remote_receiver.reliable());
    }

    pub(super) fn add(&self, node: String, remote_receiver: &ActorRef<SharingMsg<C::Update>>) {
        if remote_receiver.is_stopped() {
            // It was said in an earlier life of that node.
            return;
        }
        let previous = self.members.lock().insert(node, remote_receiver.clone());
        if previous.as_ref() == Some(remote_receiver) {
            return;
        }
        if let Some(previous) = previous {
            self.updates.unsubscribe(&previous);
        }
        // First, so that it misses nothing that is new.
        self.updates
            .subscribe(remote_receiver, self.slow_subscriber);
        self.resource.send_initial_state(remote_receiver);
    }

    /// A node is gone, unless it has come back already.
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

/// Notices which nodes come and go. An actor of its own: who hears what others say may have to wait
/// for those here that listen, and would miss that.
pub(super) struct PeerWatcher<C: SharedResource> {
    pub(super) peer_set: Arc<PeerSet<C>>,
    /// The actor of this node, as others know it.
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
}

impl<C: SharedResource> PeerWatcher<C> {
    fn discover_peers(
        &self,
        predicate: impl Fn(&Peer) -> bool,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        for peer in self.peer_set.node.peers().into_iter().filter(predicate) {
            let (peer_set, receiver) = (Arc::clone(&self.peer_set), self.receiver.clone());
            ctx.spawn_task(async move { peer_set.discover(peer, receiver).await })?;
        }
        Ok(())
    }
}
