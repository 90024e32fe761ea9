//! Services that several nodes have in common.

use std::collections::BTreeMap;

use super::{SenderName, ShareError, SharedResource, SharingMsg, UpdatePublisher};
use crate::behavior::Context;
use crate::discovery::{Listing, Receptionist, ServiceKey, SlowSubscriber};
use crate::failure::{ActorResult, Failure};
use crate::refs::ActorRef;
use crate::remote::messages::remote_message::RemoteMessage;
use crate::remote::node::Node;
use crate::sync::Mutex;

impl Node {
    /// Lists in this system's [receptionist](crate::System::receptionist) also the actors that are
    /// registered under a key at other nodes that share it, now and later, and lets those know the
    /// actors of this node that are registered here.
    ///
    /// # Errors
    ///
    /// [`ShareError`]: the system takes no more names, or is about to end.
    pub async fn share<M: RemoteMessage>(&self, key: &ServiceKey<M>) -> Result<(), ShareError> {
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

/// Who is registered at this node, and at others.
struct Registrations<M> {
    local: Actors<M>,
    remote: BTreeMap<String, Actors<M>>,
}

type Actors<M> = Vec<ActorRef<M>>;

impl<M: RemoteMessage> SharedResource for SharedListing<M> {
    type Event = Listing<M>;
    type Update = Actors<M>;

    fn subscribe_local(&self, ctx: &mut Context<UpdatePublisher<Self>>) -> ActorResult {
        match self.receptionist.subscribe(&self.key, &ctx.myself()) {
            true => Ok(()),
            false => Err(Failure::message("the system has too many names")),
        }
    }

    fn update_for(&self, listing: Listing<M>) -> Option<Actors<M>> {
        let mut listed = listing.actors;
        // By what they are, not by what others have told: that may be newer than this listing.
        listed.retain(|actor| !actor.inner().is_remote());
        let previous = std::mem::replace(&mut self.registrations.lock().local, listed.clone());
        (previous != listed).then_some(listed)
    }

    fn send_initial_state(&self, peer: &ActorRef<SharingMsg<Actors<M>>>) {
        let mut last_sent = None;
        loop {
            let local = self.registrations.lock().local.clone();
            // It may have been told of something newer just before this.
            if last_sent.as_ref() == Some(&local) {
                return;
            }
            // It has all its places still.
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
        for removed in previous
            .iter()
            .flatten()
            .filter(|actor| !actors.contains(actor))
        {
            self.receptionist.deregister(&self.key, removed);
        }
        for actor in actors {
            // The key is known, so there is room for it.
            let _ = self.receptionist.register(&self.key, &actor);
        }
    }

    fn remove_peer(&self, node: &str) {
        // They have ended with their node, which the receptionist notices.
        let removed = self.registrations.lock().remote.remove(node);
        drop(removed);
    }
}
