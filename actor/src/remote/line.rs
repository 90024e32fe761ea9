//! [`Line`]: what references, replies and messages share that go to one other node.

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use greenroom_machine::NodeName;
use tokio::sync::mpsc::UnboundedSender;

use super::landing::after::After;
use super::landing::inlet::{Inlet, Land};
use super::landing::lent::{Lent, Loan};
use super::link::connection::Track;
use super::link::flow;
use super::link::happens::Happens;
use super::link::instance::Instance;
use super::messages::answer::{Answer, End};
use super::messages::asker::Askers;
use super::messages::awaited::Awaited;
use super::messages::message::Message;
use super::messages::scope::{self, Scope};
use super::messages::trace::Traces;
use super::node::directory::{Published, Question};
use super::proxy::abroad::Abroad;
use super::proxy::distant::Distant;
use super::proxy::met::Met;
use super::session::Fate;
use super::wire::{Handle, Head, Held, Parcel, Stop, unpack};
use crate::dead_letters::DeadLetterReason;
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::refs::{ActorRef, AskError, WatcherId};
use crate::signal::StopReason;
use crate::sync::Mutex;

/// What a line is for, and what the other node may do over it.
#[derive(Clone)]
pub(super) struct Terms {
    /// The other node.
    pub(super) name: NodeName,
    pub(super) track: Track,
    /// Whether it may end actors, and start those of registered types.
    pub(super) is_trusted: bool,
    /// How spans are known there.
    pub(super) traces: Option<Arc<Traces>>,
}

impl Terms {
    /// The most places that an actor has for messages over such a line.
    pub(super) const fn places(&self) -> u64 {
        match self.track {
            Track::Main => flow::MOST,
            Track::Control => flow::FIRST,
        }
    }

    /// The most bytes of a message.
    pub(super) const fn body(&self) -> u64 {
        match self.track {
            Track::Main => flow::BODY,
            Track::Control => flow::SHORT,
        }
    }
}

/// One end of the way to another node.
pub(super) struct Line {
    pub(super) environment: Arc<Environment>,
    pub(super) terms: Terms,
    /// To who drives the session. What waits there is bounded by the places that the other node has
    /// granted, and by the asks that wait there for answers.
    link: UnboundedSender<Happens>,
    /// The process with which the session was last established.
    pub(super) instance: Mutex<Option<Instance>>,
    pub(super) lent: Mutex<Lent>,
    pub(super) awaited: Awaited,
    pub(super) askers: Askers,
    pub(super) met: Mutex<Met>,
    /// One for all references that lead nowhere, of which the other node can make up any number.
    pub(super) nobody: OnceLock<Arc<Abroad>>,
    /// What the other node had sent before it left, where actors have not taken it yet.
    left: Mutex<Vec<Weak<dyn Land>>>,
}

impl Line {
    pub(super) fn new(
        environment: &Arc<Environment>,
        terms: Terms,
        link: UnboundedSender<Happens>,
    ) -> Arc<Self> {
        // Also a system without an actor of its own needs its alarms: its senders wait.
        environment.runtime();
        let mut seed = [0; 32];
        for part in seed.chunks_mut(8) {
            part.copy_from_slice(&environment.random().to_le_bytes());
        }
        Arc::new(Self {
            environment: Arc::clone(environment),
            terms,
            link,
            instance: Mutex::default(),
            lent: Mutex::new(Lent::new(seed)),
            awaited: Awaited::new(environment.random()),
            askers: Askers::default(),
            met: Mutex::default(),
            nobody: OnceLock::new(),
            left: Mutex::default(),
        })
    }

    pub(super) fn send(self: &Arc<Self>, parcel: Parcel) {
        if let Err(unsent) = self.tell(Happens::Send(parcel)) {
            self.lose_unsent(unsent);
        }
    }

    /// Counts as lost what the link was to send, and never will. Gives anything else back.
    pub(super) fn lose_unsent(self: &Arc<Self>, happens: Happens) -> Option<Happens> {
        let parcel = match happens {
            Happens::Send(parcel) => parcel,
            Happens::Written(to) => to.take()?,
            other => return Some(other),
        };
        self.lose(&parcel, Fate::Unreachable);
        None
    }

    /// Tells the link something, or gives it back where that has ended.
    pub(super) fn tell(&self, happens: Happens) -> Result<(), Happens> {
        self.link.send(happens).map_err(|unsent| unsent.0)
    }

    /// Whether nobody drives it any more.
    pub(super) fn is_ended(&self) -> bool {
        self.link.is_closed()
    }

    /// Waits until nobody does.
    pub(super) async fn ended(&self) {
        self.link.closed().await;
    }

    /// Lets the other node ask who is published here.
    pub(super) fn open(self: &Arc<Self>, directory: &ActorRef<Question<Published>>) {
        let inlet = Inlet::new(self, Handle::DIRECTORY, directory);
        let id = self.own(directory.id());
        self.lent.lock().open(id, inlet);
    }

    /// The directory of the other node.
    pub(super) fn directory<M: Message>(self: &Arc<Self>) -> ActorRef<M> {
        let actor = self.meet(Handle::DIRECTORY, "directory", 0);
        ActorRef::new(Arc::new(Distant::new(self, actor)))
    }

    /// Hands out what the other node had sent before it left.
    pub(super) fn take_left(&self) -> Vec<Weak<dyn Land>> {
        std::mem::take(&mut *self.left.lock())
    }

    /// How many actors the other node may write to.
    #[cfg(test)]
    pub(super) fn lends(&self) -> usize {
        self.lent.lock().len()
    }

    pub(super) fn own(&self, id: ActorId) -> WatcherId {
        WatcherId::new(&self.environment, id)
    }

    /// Sends an answer back.
    pub(super) fn answer<R: Message>(self: &Arc<Self>, number: u64, result: Result<R, AskError>) {
        // Replies in it have to leave before they are dropped.
        let answer = Answer::from(result);
        let (body, scope) = Scope::new(self).write(&answer);
        let held = scope.held;
        let head = Head::Answer(number);
        self.send(match body {
            Ok(body) => {
                self.leave(&held);
                Parcel {
                    held: held.into_iter().collect(),
                    ..Parcel::new(head, body.into())
                }
            }
            Err(error) => {
                tracing::error!(%error, "an answer to another node can't be written");
                self.unwrite(&held, None);
                self.no_answer(head)
            }
        });
    }

    /// Stands for an answer that is not sent.
    pub(super) fn no_answer(self: &Arc<Self>, head: Head) -> Parcel {
        let (body, _) = Scope::new(self).write(&Answer::<()>::NoReply);
        Parcel::new(head, body.map(Bytes::from).unwrap_or_default())
    }

    /// Counts a message to that actor that is not taken.
    pub(super) fn bury(&self, path: &ActorPath) {
        let letters = &self.environment.dead_letters;
        letters.bury::<()>(|| path.clone(), "", DeadLetterReason::Lost, None);
    }

    /// Refuses messages to an actor that is not there.
    pub(super) fn turn_away(self: &Arc<Self>, bundle: &[u8]) {
        for (message, _) in unpack(bundle) {
            self.refuse(&scope::held(message.body), &AskError::Stopped);
            self.bury(&nowhere());
        }
    }

    /// Something has come that is no message to an actor.
    pub(super) fn receive(self: &Arc<Self>, parcel: &Parcel) {
        match parcel.head {
            Head::Answer(number) => match self.awaited.take(number) {
                Some(slot) => slot.arrive(self, &parcel.body),
                None => self.refuse(&scope::held(&parcel.body), &AskError::NoReply),
            },
            Head::Granted(handle, grant) => {
                let actor = self.met.lock().find(&handle);
                actor.inspect(|actor| actor.raise(grant));
            }
            Head::Ended(handle) => {
                let end = postcard::from_bytes(&parcel.body).unwrap_or(End::Stopped);
                self.part(handle, &end.into());
            }
            Head::Watch(handle) => {
                let inlet = self.lent.lock().find(&handle);
                if inlet.is_none() {
                    self.tell_end(handle, StopReason::Stopped);
                }
            }
            Head::Stop(handle, how) => self.stop(&handle, how),
            Head::Returned(handle, counts) => {
                self.lent.lock().take_back(&handle, counts);
                self.close(handle);
            }
            Head::Unread => {
                let body = postcard::from_bytes::<(Answer<()>, Vec<Held>)>(&parcel.body);
                if let Ok((answer, held)) = body {
                    let error = Result::from(answer).err();
                    self.unwrite(&held, error.as_ref());
                }
            }
            // They go other ways.
            Head::Messages { .. } | Head::Part(_) => {}
        }
    }

    /// Ends an actor of this node, if the other one may do that: at once, or after all that it was
    /// sent before.
    fn stop(&self, handle: &Handle, how: Stop) {
        let inlet = self.lent.lock().find(handle);
        // The directory is there for all nodes.
        let may_end = self.terms.is_trusted && *handle != Handle::DIRECTORY;
        let Some(inlet) = inlet.filter(|_| may_end) else {
            return tracing::warn!(node = %self.terms.name, "it may not end that actor");
        };
        match how {
            Stop::Kill => inlet.stop(how),
            Stop::Orderly => {
                let ends = Arc::clone(&inlet);
                inlet.hold(&After::new(move || ends.stop(how)));
            }
        }
    }

    pub(super) fn tell_end(self: &Arc<Self>, handle: Handle, reason: StopReason) {
        let body = postcard::to_stdvec(&End::from(reason)).unwrap_or_default();
        self.send(Parcel::new(Head::Ended(handle), body.into()));
    }

    /// An actor of the other node has ended. Each of its watchers is told after all that has come
    /// from there for it.
    fn part(self: &Arc<Self>, handle: Handle, reason: &StopReason) {
        let actor = self.met.lock().remove(&handle);
        let Some(actor) = actor else { return };
        for (watcher, tell) in actor.end(reason) {
            let terminated = actor.terminated(reason.clone());
            let after = After::new(move || tell(terminated));
            let ways = self.lent.lock().ways_to(watcher);
            ways.iter().for_each(|way| way.hold(&after));
        }
    }

    /// A parcel was not taken, as far as is known.
    pub(super) fn lose(self: &Arc<Self>, parcel: &Parcel, fate: Fate) {
        let error = match fate {
            Fate::Unreachable => AskError::Unreachable,
            Fate::Unknown => AskError::NodeLost,
        };
        self.unwrite(&parcel.held, Some(&error));
        let to = match parcel.head {
            Head::Messages { to, .. } => to,
            Head::Watch(handle) => return self.part(handle, &StopReason::NodeLost),
            _ => return,
        };
        let actor = self.met.lock().find(&to);
        // Else it has ended, and so have the places there.
        let actor = actor.filter(|actor| actor.id.number() == parcel.actor);
        if let Some(actor) = &actor {
            actor.lose(parcel.messages, parcel.size);
        }
        let path = || actor.as_ref().map_or_else(nowhere, |it| it.path.clone());
        let letters = &self.environment.dead_letters;
        let why = match fate {
            Fate::Unreachable => DeadLetterReason::Unreachable,
            Fate::Unknown => DeadLetterReason::NodeLost,
        };
        letters.bury_many(path, &why, parcel.messages.into());
    }

    /// Lets all wait who write there, or go on.
    pub(super) fn hold(&self, is_held: bool) {
        let met = self.met.lock().all();
        met.iter().for_each(|actor| actor.hold(is_held));
    }

    /// The other node may write to nobody any more. Hands out the ways that it had.
    fn end_loans(&self) -> Vec<Arc<dyn Land>> {
        let (loans, ways) = self.lent.lock().end_all();
        loans.iter().for_each(Loan::unwatch);
        ways
    }

    /// The other node is gone, and with it all that was awaited from there or not yet written. If
    /// it `is_lost`, so is what it has not handled.
    pub(super) fn end(self: &Arc<Self>, unwritten: impl Iterator<Item = Parcel>, is_lost: bool) {
        unwritten.for_each(|parcel| self.lose(&parcel, Fate::Unreachable));
        // First: whoever learns of it may look the node up again at once.
        self.askers.lose();
        self.awaited.fail_all(&AskError::NodeLost);
        if is_lost {
            // It counts that itself, if it is still there, and may come back and say more.
            self.end_loans().into_iter().for_each(Land::give_up);
        } else {
            // References in messages that wait still lead home.
            let line = Arc::clone(self);
            let after = After::new(move || drop(line.end_loans()));
            let ways = self.lent.lock().ways();
            ways.iter().for_each(|way| way.hold(&after));
            self.left.lock().extend(ways.iter().map(Arc::downgrade));
        }
        let met = self.met.lock().remove_all();
        let letters = &self.environment.dead_letters;
        for actor in met {
            for (_, tell) in actor.end(&StopReason::NodeLost) {
                tell(actor.terminated(StopReason::NodeLost));
            }
            if is_lost {
                let (path, lost) = (|| actor.path.clone(), DeadLetterReason::NodeLost);
                letters.bury_many(path, &lost, actor.open());
            }
        }
    }
}

/// Stands for the path of an actor that is not known any more.
pub(super) fn nowhere() -> ActorPath {
    ActorPath::root("")
}
