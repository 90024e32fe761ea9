//! Sharing of receptionist listings and topics: each node runs actors that exchange updates with
//! their counterparts on its peers.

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
use crate::remote::association::codec_scope::{self, Message};
use crate::remote::messages::remote_message::RemoteMessage;
use crate::runtime::SpawnError;
use crate::sync::Mutex;

/// A resource, such as a listing or a topic, whose changes are propagated between nodes.
trait SharedResource: Sized + Send + Sync + 'static {
    /// A local change to the shared listing or topic.
    type Event: Send + 'static;

    /// The message that tells peers about a local change to the shared listing or topic.
    type Update: Message + Clone;

    /// Subscribes the publisher actor to local changes.
    fn subscribe_local(&self, ctx: &mut Context<UpdatePublisher<Self>>) -> ActorResult;

    /// Returns the update to send to peers for `event`, if any.
    fn update_for(&self, event: Self::Event) -> Option<Self::Update>;

    /// Sends the current state of the shared listing or topic to a new peer, which is already
    /// subscribed to later updates.
    fn send_initial_state(&self, peer: &ActorRef<SharingMsg<Self::Update>>);

    /// Applies an update from the peer `node`.
    fn apply_update(&self, node: String, update: Self::Update) -> impl Future<Output = ()> + Send;

    /// Removes the state of a peer that has left or is lost.
    fn remove_peer(&self, node: &str);
}

/// A message between the [`UpdateReceiver`] actors of different nodes.
#[derive(Clone, Serialize, Deserialize)]
#[serde(bound = "T: Message")]
pub(in crate::remote) enum SharingMsg<T: Message> {
    Join(SenderName, ActorRef<Self>),
    Update(SenderName, T),
}

impl<T: Message> RemoteMessage for SharingMsg<T> {
    const NAME: &'static str = "greenroom/sharing@1";
}

/// The name of the sending node. The value is not transmitted: the receiver fills it in from the
/// association, so it cannot be forged.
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
        let name =
            codec_scope::with_current(|scope| scope.association.config.peer_name.to_string());
        Ok(Self(name.unwrap_or_default()))
    }
}

/// The actor that applies updates from peers to the local copy of a shared listing or topic.
struct UpdateReceiver<C: SharedResource>(Arc<PeerSet<C>>);

impl<C: SharedResource> Actor for UpdateReceiver<C> {
    type Msg = SharingMsg<C::Update>;

    async fn handle(&mut self, msg: Self::Msg, _: &mut Context<Self>) -> ActorResult {
        match msg {
            SharingMsg::Join(SenderName(node), peer) => self.0.add(node, &peer.reliable()),
            SharingMsg::Update(SenderName(node), update) => {
                self.0.resource.apply_update(node, update).await
            }
        }

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

/// The actor that sends local changes to peers. It is separate from the receiver because sending
/// can block: two nodes that stopped receiving while blocked on each other would deadlock.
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

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

impl Node {
    /// Starts sharing `resource` with the peers that share one under the same `name`.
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
            updates: system.topic(&format!("{name}/outbound-updates"))?,
            slow_subscriber,
        });

        let id = system.environment().next_id().as_u64();

        let receiver_peers = Arc::clone(&peer_set);
        let make_receiver = move || UpdateReceiver(Arc::clone(&receiver_peers));
        let receiver = system.spawn(format!("sharing-{id}"), make_receiver).await?;
        self.publish(name, &receiver);

        let publisher_peers = Arc::clone(&peer_set);
        let make_publisher = move || UpdatePublisher(Arc::clone(&publisher_peers));
        system
            .spawn(format!("sharing-{id}-publisher"), make_publisher)
            .await?;

        let watcher_peers = Arc::clone(&peer_set);
        let make_watcher = move || PeerWatcher {
            peer_set: Arc::clone(&watcher_peers),
            receiver: receiver.clone(),
        };
        system
            .spawn(format!("sharing-{id}-watcher"), make_watcher)
            .await?;

        Ok(())
    }
}

/// The error of [`Node::share`] and [`Node::share_topic`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShareError {
    /// One of the actors that exchange updates with peers failed to start.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The system could not create an internal topic, because it has too many names.
    #[error(transparent)]
    Topic(#[from] TopicError),
}
