//! References and replies in the messages of a [`Line`]: written, read, and given back.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::answer::Answer;
use super::typed::{RemoteMessage, fingerprint};
use crate::id::ActorPath;
use crate::refs::{ActorRef, AskError, Watcher, WatcherId};
use crate::remote::landing::inlet::Inlet;
use crate::remote::line::{Line, nowhere};
use crate::remote::proxy::abroad::Abroad;
use crate::remote::proxy::distant::Distant;
use crate::remote::wire::{Handle, Head, Held, Parcel};
use crate::signal::{StopReason, Terminated};

/// How many actors of one node another one may write to at a time: each can cost both 1 MiB, where
/// it is slow.
const ACTORS: usize = 100_000;

/// So much of what was not read fits into one frame.
const UNREAD: usize = 1_000;

/// The most bytes of where an actor stands: some ten names.
const PATH: usize = 4_096;

/// Why a reference can't be written or read.
const TOO_MANY: &str =
    "100,000 actors are known already that may be written to over this connection";
const TOO_DEEP: &str = "a reference to an actor whose path is longer than 4 KiB";

/// A reference as it is written.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::remote) enum Written {
    /// To an actor of who writes it, where it stands there, and the fingerprint of its messages.
    Mine(Handle, String, u64),
    /// To an actor of who reads it.
    Yours(Handle),
}

impl From<&Written> for Held {
    fn from(written: &Written) -> Self {
        match written {
            Written::Mine(handle, ..) => Self::Mine(*handle),
            Written::Yours(handle) => Self::Yours(*handle),
        }
    }
}

/// An actor, by which it is here, and what its messages are made of: one that takes several
/// versions is written to as several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::remote) struct Which(pub(in crate::remote) WatcherId, u64);

impl Line {
    /// What a reference is to the other node, which may write to its actor from now on.
    pub(in crate::remote) fn write<M: RemoteMessage>(
        self: &Arc<Self>,
        actor: &ActorRef<M>,
    ) -> Result<Written, &'static str> {
        let port = actor.port();
        let fingerprint = fingerprint::<M>();
        let id = Which(WatcherId::new(port.environment(), port.id()), fingerprint);
        if let Some(handle) = self.met.lock().write(&id) {
            return Ok(Written::Yours(handle));
        }
        let path = port.path().as_str().to_owned();
        if path.len() > PATH {
            return Err(TOO_DEEP);
        }
        let owner = WatcherId::new(port.environment(), port.owner());
        let watch = self.own(self.environment.next_id());
        let handle = {
            let mut lent = self.lent.lock();
            if let Some(handle) = lent.write_again(&id) {
                return Ok(Written::Mine(handle, path, fingerprint));
            }
            if lent.len() >= ACTORS {
                return Err(TOO_MANY);
            }
            let inlet = |handle| Inlet::new(self, handle, actor) as _;
            lent.lend(id, [owner, watch], port.id().number(), inlet)
        };
        let line = Arc::downgrade(self);
        let tell = Box::new(move |it: Terminated| lost_one(&line, handle, it.reason));
        port.watch(Watcher { id: watch, tell });
        Ok(Written::Mine(handle, path, fingerprint))
    }

    /// The actor that the other node means.
    pub(in crate::remote) fn read<M: RemoteMessage>(
        self: &Arc<Self>,
        written: Written,
    ) -> Result<ActorRef<M>, &'static str> {
        match written {
            Written::Mine(handle, path, found) => {
                if found != fingerprint::<M>() {
                    return Err("a reference to an actor whose message type has a different name");
                }
                if path.len() > PATH {
                    return Err(TOO_DEEP);
                }
                let is_known = self.met.lock().find(&handle).is_some();
                if !is_known && self.met.lock().len() >= ACTORS {
                    return Err(TOO_MANY);
                }
                let actor = self.meet(handle, &path, found);
                Ok(ActorRef::new(Arc::new(Distant::new(self, actor))))
            }
            Written::Yours(handle) => {
                let inlet = self.lent.lock().find(&handle);
                let Some(inlet) = inlet else {
                    return Ok(self.nobody());
                };
                let actor = inlet.actor().downcast::<ActorRef<M>>();
                let actor = actor.map_err(|_| "a reference to an actor of other messages")?;
                self.lent.lock().read(&handle);
                self.close(handle);
                Ok(*actor)
            }
        }
    }

    /// Stands for an actor of this node that has ended while a reference to it was on its way home:
    /// the rest of that message still counts. A reference that was made up leads here too.
    fn nobody<M: RemoteMessage>(self: &Arc<Self>) -> ActorRef<M> {
        let actor = self.nobody.get_or_init(|| {
            let actor = Abroad::new(self.environment.next_id(), Handle::NOBODY, nowhere());
            actor.end(&StopReason::Stopped);
            Arc::new(actor)
        });
        ActorRef::new(Arc::new(Distant::new(self, Arc::clone(actor))))
    }

    pub(in crate::remote) fn meet(
        self: &Arc<Self>,
        handle: Handle,
        path: &str,
        fingerprint: u64,
    ) -> Arc<Abroad> {
        let actor = {
            let mut met = self.met.lock();
            if let Some(known) = met.read(&handle) {
                return known;
            }
            let id = self.environment.next_id();
            let path = ActorPath::root(path.trim_start_matches('/'));
            let actor = Arc::new(Abroad::new(id, handle, path));
            met.insert(Which(self.own(id), fingerprint), &actor);
            actor
        };
        // It may have ended since it was written.
        self.send(Parcel::new(Head::Watch(handle), Bytes::new()));
        actor
    }

    /// A reference to an actor of the other node was dropped.
    pub(in crate::remote) fn let_go(self: &Arc<Self>, actor: &Arc<Abroad>) {
        self.met.lock().drop_one(actor);
        self.give_back(actor.handle);
    }

    /// Gives an actor back to which there is no reference any more.
    fn give_back(self: &Arc<Self>, handle: Handle) {
        let returned = self.met.lock().returned(&handle);
        if let Some(counts) = returned {
            self.send(Parcel::new(Head::Returned(handle, counts), Bytes::new()));
        }
    }

    /// The other side may have no reference to an actor any more, and none on its way. Then it can
    /// forget it, once all that it has sent there is handled: until then it counts that as lost if
    /// this node is, and the places there are taken.
    pub(in crate::remote) fn close(self: &Arc<Self>, handle: Handle) {
        if self.lent.lock().is_over(&handle) && !self.end_returned(handle) {
            self.lent.lock().returned().insert(handle);
        }
    }

    /// Looks again at who had messages that were not handled.
    pub(in crate::remote) fn settle(self: &Arc<Self>) {
        let mut returned = std::mem::take(self.lent.lock().returned());
        returned.retain(|handle| !self.end_returned(*handle));
        self.lent.lock().returned().append(&mut returned);
    }

    /// Ends a loan of which no reference is left; false if some messages are not handled.
    fn end_returned(self: &Arc<Self>, handle: Handle) -> bool {
        let inlet = self.lent.lock().find(&handle);
        if inlet.is_some_and(|inlet| !inlet.settle()) {
            return false;
        }
        let over = self.lent.lock().end_if_over(&handle);
        if let Some(loan) = over {
            loan.unwatch();
            loan.end_way(handle, self);
            self.tell_end(handle, StopReason::Finished);
        }
        true
    }

    /// A message leaves with what is in it.
    pub(in crate::remote) fn leave<'a>(&self, held: impl IntoIterator<Item = &'a Held>) {
        for held in held {
            if let Held::Reply(number) = held {
                self.awaited.leave(*number);
            }
        }
    }

    /// What was written into a message that nobody reads there: it stays here, or it was lost on
    /// its way, which is then the `error` of who waits for an answer.
    pub(in crate::remote) fn unwrite<'a>(
        self: &Arc<Self>,
        held: impl IntoIterator<Item = &'a Held>,
        error: Option<&AskError>,
    ) {
        for held in held {
            match held {
                Held::Reply(number) => {
                    let slot = self.awaited.take(*number);
                    slot.zip(error)
                        .inspect(|(slot, error)| slot.fail((*error).clone()));
                }
                Held::Mine(handle) => {
                    self.lent.lock().unwrite(handle);
                    self.close(*handle);
                }
                Held::Yours(handle) => {
                    self.met.lock().unwrite(handle);
                    self.give_back(*handle);
                }
                Held::Trace(_) => {}
            }
        }
    }

    /// Has the other side undo what it has written into a message that was not read to its end. Who
    /// waits there for an answer is told the error.
    pub(in crate::remote) fn refuse(self: &Arc<Self>, held: &[Held], error: &AskError) {
        let error = Answer::<()>::from(Err(error.clone()));
        for some in held.chunks(UNREAD) {
            let body = postcard::to_stdvec(&(&error, some)).unwrap_or_default();
            self.send(Parcel::new(Head::Unread, body.into()));
        }
    }
}

/// An actor that was lent has ended: nothing more comes for it.
fn lost_one(line: &Weak<Line>, handle: Handle, reason: StopReason) {
    let Some(line) = line.upgrade() else { return };
    let loan = line.lent.lock().end(&handle);
    loan.inspect(|loan| loan.end_way(handle, &line));
    line.tell_end(handle, reason);
}
