//! Services that several nodes have in common.

use std::collections::BTreeMap;

use super::{Common, Outbox, Said, Sender, ShareError};
use crate::behavior::Context;
use crate::failure::{ActorResult, Failure};
use crate::groups::{Listing, Receptionist, ServiceKey, SlowSubscriber};
use crate::refs::ActorRef;
use crate::remote::messages::typed::RemoteMessage;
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
        let common = Shared {
            key: ServiceKey::<M>::new(key.name()),
            receptionist: self.shared.system.receptionist(),
            known: Mutex::new(Known {
                own: Vec::new(),
                foreign: BTreeMap::new(),
            }),
        };
        self.begin_sharing(name, SlowSubscriber::Wait, common).await
    }
}

struct Shared<M> {
    key: ServiceKey<M>,
    receptionist: Receptionist,
    known: Mutex<Known<M>>,
}

/// Who is registered at this node, and at others.
struct Known<M> {
    own: Actors<M>,
    foreign: BTreeMap<String, Actors<M>>,
}

type Actors<M> = Vec<ActorRef<M>>;

impl<M: RemoteMessage> Common for Shared<M> {
    type Event = Listing<M>;
    type News = Actors<M>;

    fn listen(&self, ctx: &mut Context<Outbox<Self>>) -> ActorResult {
        match self.receptionist.subscribe(&self.key, &ctx.myself()) {
            true => Ok(()),
            false => Err(Failure::message("the system has too many names")),
        }
    }

    fn tell(&self, listing: Listing<M>) -> Option<Actors<M>> {
        let mut listed = listing.actors;
        // By what they are, not by what others have told: that may be newer than this listing.
        listed.retain(|actor| !actor.port().is_distant());
        let before = std::mem::replace(&mut self.known.lock().own, listed.clone());
        (before != listed).then_some(listed)
    }

    fn greet(&self, newcomer: &ActorRef<Said<Actors<M>>>) {
        let mut told = None;
        loop {
            let own = self.known.lock().own.clone();
            // It may have been told of something newer just before this.
            if told.as_ref() == Some(&own) {
                return;
            }
            // It has all its places still.
            let _ = newcomer.try_tell(Said::News(Sender::default(), own.clone()));
            told = Some(own);
        }
    }

    async fn hear(&self, node: String, actors: Actors<M>) {
        let before = self.known.lock().foreign.insert(node, actors.clone());
        for gone in before.iter().flatten().filter(|it| !actors.contains(it)) {
            self.receptionist.deregister(&self.key, gone);
        }
        for actor in actors {
            // The key is known, so there is room for it.
            let _ = self.receptionist.register(&self.key, &actor);
        }
    }

    fn forget(&self, node: &str) {
        // They have ended with their node, which the receptionist notices.
        let gone = self.known.lock().foreign.remove(node);
        drop(gone);
    }
}
