//! [`UpdateReceiver`]: an actor of each node that keeps something in common with those of other nodes.

mod listings;
mod peer_set;
mod topics;

use std::future::Future;
use std::sync::Arc;

use peer_set::{PeerSet, PeerWatcher};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Node;
use crate::behavior::{Actor, Context};
use crate::discovery::{SlowSubscriber, TopicError};
use crate::failure::ActorResult;
use crate::refs::ActorRef;
use crate::remote::association::scope::{self, Message};
use crate::remote::messages::remote_message::RemoteMessage;
use crate::runtime::SpawnError;
use crate::sync::Mutex;

/// What nodes have in common.
trait SharedResource: Sized + Send + Sync + 'static {
    /// What happens at this node.
    type Event: Send + 'static;

    /// What other nodes are told of that.
    type Update: Message + Clone;

    /// Has that actor told what happens here.
    fn subscribe_local(&self, ctx: &mut Context<UpdatePublisher<Self>>) -> ActorResult;

    /// What others are to be told of an event.
    fn update_for(&self, event: Self::Event) -> Option<Self::Update>;

    /// Tells a node that was not there before what is so already. It hears of what is new too.
    fn send_initial_state(&self, peer: &ActorRef<SharingMsg<Self::Update>>);

    /// Something happened at another node.
    fn apply_update(&self, node: String, update: Self::Update) -> impl Future<Output = ()> + Send;

    /// Another node is gone.
    fn remove_peer(&self, node: &str);
}

/// What such actors of different nodes say to each other.
#[derive(Clone, Serialize, Deserialize)]
#[serde(bound = "T: Message")]
pub(in crate::remote) enum SharingMsg<T: Message> {
    Join(SenderName, ActorRef<Self>),
    Update(SenderName, T),
}

impl<T: Message> RemoteMessage for SharingMsg<T> {
    const NAME: &'static str = "greenroom/sharing@1";
}

/// The node that says it. It is not written: who reads knows it, and nobody can say another one.
#[derive(Clone, Default)]
pub(in crate::remote) struct SenderName(String);

impl Serialize for SenderName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_unit()
    }
}

impl<'de> Deserialize<'de> for SenderName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <()>::deserialize(deserializer)?;
        let name = scope::with_current(|scope| scope.association.config.peer_name.to_string());
        Ok(Self(name.unwrap_or_default()))
    }
}

/// Hears what happens at other nodes.
struct UpdateReceiver<C: SharedResource>(Arc<PeerSet<C>>);

impl<C: SharedResource> Actor for UpdateReceiver<C> {
    type Msg = SharingMsg<C::Update>;

    async fn handle(&mut self, msg: Self::Msg, _: &mut Context<Self>) -> ActorResult {
        match msg {
            SharingMsg::Join(node, peer) => self.0.add(node.0, &peer.reliable()),
            SharingMsg::Update(node, update) => self.0.resource.apply_update(node.0, update).await,
        }
        Ok(())
    }
}

/// Tells others what happens here. An actor of its own, since it may have to wait for them: if
/// nodes that wait for each other did not listen meanwhile, they would do so for ever.
struct UpdatePublisher<C: SharedResource>(Arc<PeerSet<C>>);

impl<C: SharedResource> Actor for UpdatePublisher<C> {
    type Msg = C::Event;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.0.resource.subscribe_local(ctx)
    }

    async fn handle(&mut self, event: C::Event, _: &mut Context<Self>) -> ActorResult {
        if let Some(update) = self.0.resource.update_for(event) {
            let update = SharingMsg::Update(SenderName::default(), update);
            self.0.updates.publish(update).await;
        }
        Ok(())
    }
}

impl Node {
    /// Keeps something in common with the nodes that do the same under that name.
    async fn start_sharing<C: SharedResource>(
        &self,
        name: String,
        slow_subscriber: SlowSubscriber,
        resource: C,
    ) -> Result<(), ShareError> {
        if self.shared.registry.lock().published.contains_key(&name) {
            return Ok(());
        }
        let system = &self.shared.system;
        let peer_set = Arc::new(PeerSet {
            node: self.clone(),
            name: name.clone(),
            resource,
            members: Mutex::default(),
            updates: system.topic(&format!("{name} of other nodes"))?,
            slow_subscriber,
        });
        let [receiver_peers, publisher_peers, watcher_peers] =
            [(); 3].map(|()| Arc::clone(&peer_set));
        let id = system.environment().next_id().as_u64();
        let spawn_receiver = system.spawn(format!("sharing-{id}"), move || {
            UpdateReceiver(Arc::clone(&receiver_peers))
        });
        let receiver = spawn_receiver.await?;
        self.publish(name, &receiver);
        let publisher = system.spawn(format!("sharing-{id}-outbox"), move || {
            UpdatePublisher(Arc::clone(&publisher_peers))
        });
        publisher.await?;
        let watcher = system.spawn(format!("sharing-{id}-lookout"), move || PeerWatcher {
            peer_set: Arc::clone(&watcher_peers),
            receiver: receiver.clone(),
        });
        watcher.await?;
        Ok(())
    }
}

/// Why something can't be shared with other nodes.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShareError {
    /// The actor that does it did not start.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The system has too many names for another one.
    #[error(transparent)]
    Topic(#[from] TopicError),
}
