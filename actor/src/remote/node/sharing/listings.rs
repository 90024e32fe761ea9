//! Receptionist listings that are shared between nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::{SenderName, ShareError, SharedResource, SharingMsg, UpdatePublisher};
use crate::behavior::Context;
#[cfg(feature = "testkit")]
use crate::codec::reflection::MessageType;
use crate::discovery::{Listing, Receptionist, ServiceKey, SlowSubscriber};
use crate::failure::{ActorResult, Failure};
use crate::refs::ActorRef;
use crate::remote::messages::remote_message::RemoteMessage;
use crate::remote::node::Node;
use crate::sync::Mutex;

impl Node {
    /// Shares the [receptionist](crate::System::receptionist) listing for `key` with every current
    /// and future peer that shares the same key.
    ///
    /// Actors registered on those peers appear in the local listing, and local actors registered
    /// under `key` appear in theirs.
    ///
    /// # Errors
    ///
    /// Returns [`ShareError`] if the system has reached its limit on names or is shutting down.
    pub async fn share<M: RemoteMessage>(&self, key: &ServiceKey<M>) -> Result<(), ShareError> {
        #[cfg(feature = "testkit")]
        self.note_message_type(MessageType::of::<M>());

        // A peer that returns gets the whole listing again.
        self.shared.system.tolerate_loss::<SharingMsg<Actors<M>>>();

        let name = format!("greenroom/service/{}", key.name());
        let resource = SharedListing {
            key: ServiceKey::<M>::new(key.name()),
            receptionist: self.shared.system.receptionist(),
            registrations: Mutex::new(Registrations {
                local: Vec::new(),
                remote: BTreeMap::new(),
            }),
        };

        self.start_sharing(name, SlowSubscriber::Wait, resource)
            .await
    }
}

struct SharedListing<M> {
    key: ServiceKey<M>,
    receptionist: Receptionist,
    registrations: Mutex<Registrations<M>>,
}

/// The actors registered under the key, locally and on each peer.
struct Registrations<M> {
    local: Actors<M>,
    remote: BTreeMap<String, Actors<M>>,
}

type Actors<M> = Vec<ActorRef<M>>;

impl<M: RemoteMessage> SharedResource for SharedListing<M> {
    type Event = Listing<M>;
    type Update = Actors<M>;

    fn subscribe_local(&self, ctx: &mut Context<UpdatePublisher<Self>>) -> ActorResult {
        let is_subscribed = self.receptionist.subscribe(&self.key, &ctx.myself());
        if !is_subscribed {
            return Err(Failure::message(
                "cannot subscribe to the service key: the system's name limit is reached",
            ));
        }

        Ok(())
    }

    fn update_for(&self, listing: Listing<M>) -> Option<Actors<M>> {
        let mut listed = listing.actors;
        // Check each reference itself: the recorded remote actors may be newer than this listing.
        listed.retain(|actor| !actor.inner().is_remote());

        let previous = std::mem::replace(&mut self.registrations.lock().local, listed.clone());
        (previous != listed).then_some(listed)
    }

    fn send_initial_state(&self, peer: &ActorRef<SharingMsg<Actors<M>>>) {
        let mut last_sent = None;
        loop {
            let local = self.registrations.lock().local.clone();
            // Repeat until stable: this send may have followed, and overwritten, a newer update.
            if last_sent.as_ref() == Some(&local) {
                return;
            }

            // A new peer still has all its credit.
            let _ = peer.try_tell(SharingMsg::Update(SenderName::default(), local.clone()));
            last_sent = Some(local);
        }
    }

    async fn apply_update(&self, node: String, actors: Actors<M>) {
        let previous = self
            .registrations
            .lock()
            .remote
            .insert(node, actors.clone());

        let current: BTreeSet<_> = actors.iter().map(ActorRef::id).collect();
        for removed in previous
            .iter()
            .flatten()
            .filter(|actor| !current.contains(&actor.id()))
        {
            self.receptionist.deregister(&self.key, removed);
        }

        for actor in actors {
            // The key already exists, so this cannot hit the name limit.
            let _ = self.receptionist.register(&self.key, &actor);
        }
    }

    fn remove_peer(&self, node: &str) {
        // The receptionist deregisters these actors itself, as they terminate with their node.
        let removed = self.registrations.lock().remote.remove(node);
        drop(removed);
    }
}
