//! [`Message`]: what can go to another node, with references and replies in it.

use std::iter::successors;
use std::ptr::from_ref;
use std::sync::Arc;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::answer::Await;
use super::asker::Asker;
use super::scope;
use super::typed::RemoteMessage;
use crate::refs::{ActorRef, Reply};
use crate::remote::wire::Held;

/// What can go to another node: anything that serde can write and read, references and replies
/// among it.
pub(in crate::remote) trait Message:
    Serialize + DeserializeOwned + Send + 'static
{
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Message for T {}

impl<M: RemoteMessage> ActorRef<M> {
    /// A reference to the same actor whose messages outlast a lost connection to its node: what was
    /// under way is written again, and handled once and in order, unless the node itself is
    /// [lost](crate::remote::PeerState::Lost). What waits for that is bounded by the places that
    /// the actor has for this node. Of an actor of this node it is the same reference.
    ///
    /// It costs memory: each message is kept until the other node has taken it.
    #[must_use]
    pub fn reliable(&self) -> Self {
        self.port()
            .reliable()
            .map_or_else(|| self.clone(), Self::new)
    }
}

impl<M: RemoteMessage> Serialize for ActorRef<M> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        scope::refer(to, |line| line.write(self))
    }
}

impl<'de, M: RemoteMessage> Deserialize<'de> for ActorRef<M> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let written = Deserialize::deserialize(from)?;
        let read = scope::within(|scope| {
            let held = Held::from(&written);
            if !scope.finds(held) {
                return Err(scope::UNLISTED);
            }
            let read = scope.line.read(written);
            if read.is_err() {
                scope.unread.push(held);
            }
            read
        });
        read.map_err(D::Error::custom)
    }
}

impl<R: Message> Serialize for Reply<R> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        scope::with_side_effects(to, || {
            export_reply(self.slot().map(|slot| Arc::clone(slot) as _))
        })
    }
}

impl<'de, R: Message> Deserialize<'de> for Reply<R> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let Some(number) = Option::<u64>::deserialize(from)? else {
            return Ok(Self::to_nobody());
        };
        let reply = scope::within(|scope| {
            let held = Held::Reply(number);
            if !scope.finds(held) {
                return Err(scope::UNLISTED);
            }
            let asker = Asker::new(&scope.line, number, scope.losses);
            let asker = asker.inspect_err(|_| scope.unread.push(held))?;
            let (reply, slot) = Self::through(asker);
            if scope.asked == Some(number) {
                scope.attachment = Some(slot);
            }
            Ok(reply)
        });
        reply.map_err(D::Error::custom)
    }
}

/// Registers a reply of the message being written, and returns the number that identifies it.
fn export_reply(slot: Option<Arc<dyn Await>>) -> Result<Option<u64>, &'static str> {
    scope::within(|scope| {
        let Some(slot) = slot else {
            // Nobody waits.
            return Ok(None);
        };
        let address = Arc::as_ptr(&slot).addr();
        let number = scope.line.awaited.add(slot);
        scope.held.push_back(Held::Reply(number));
        let asker = scope.attachment.as_deref();
        // Others may be put around it.
        let mut askers = successors(asker, |asker| asker.inner());
        if askers.any(|asker| from_ref(asker).addr() == address) {
            scope.asked = Some(number);
        }
        Ok(Some(number))
    })
}
