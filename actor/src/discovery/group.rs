//! Groups of actors, whose names are made at run time.
//!
//! A group is a service of the receptionist, and sends to its members as a topic does. The groups
//! of one message type have a common journal, so that a node can share them all at once.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use thiserror::Error;
use tokio::task::coop::consume_budget;

use super::fan_out::{FanOut, PublishReport, Recipient, SlowSubscriber};
use super::journal::{Change, Journal};
use super::roster::{Identity, MemberKey, Source};
use super::service::{Registration, Service};
use crate::environment::Environment;
use crate::mailbox::Envelope;
use crate::refs::{ActorRef, Permit};
use crate::system::System;

/// The maximum length of a group's name, in bytes. Each change of a shared group carries it.
const MAX_NAME_LEN: usize = 1_024;

/// The error returned by [`System::group`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The system has reached its limit of a million groups in use, including those of its peers.
    /// A group is freed when it has no handle, member or watcher.
    #[error("cannot create the group: the limit of 1,000,000 groups is reached")]
    TooManyGroups,
    /// The name has this many bytes, which is more than 1,024.
    #[error("cannot create the group: its name has {0} bytes, and the limit is 1,024")]
    NameTooLong(usize),
}

/// A change of a group's members. See [`Group::watch`].
pub enum GroupEvent<M> {
    /// The actor has joined, or was a member when the watch began.
    Joined(ActorRef<M>),
    /// The actor has left or terminated, or its node is lost.
    Left(ActorRef<M>),
}

/// A handle to a named set of actors. See [`System::group`].
///
/// The handle is cheap to clone. A group exists for as long as it has a handle, a member or a
/// watcher. Members and watches survive restarts, like those of the
/// [receptionist](crate::Receptionist).
#[doc(alias = "pg", alias = "room")]
pub struct Group<M> {
    service: Arc<Service<M>>,
    /// The system's shared state. The reference is weak because that state may own this handle.
    environment: Weak<Environment>,
}

impl<M: Send + 'static> Group<M> {
    /// Returns the group's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.service.name()
    }

    /// Makes `actor` a member until it leaves or terminates. It may run on any node. Joining again
    /// has no effect.
    pub fn join(&self, actor: &ActorRef<M>) {
        self.service.register(actor, Source::ThisNode);
    }

    /// Removes `actor`, whichever node has added it. Does nothing if it is not a member.
    pub fn leave(&self, actor: &ActorRef<M>) {
        self.service.evict(actor);
    }

    /// Returns the members, in the order in which this node has learned of them.
    #[must_use]
    pub fn members(&self) -> Vec<ActorRef<M>> {
        self.service.actors()
    }

    /// Returns one member to send to or to ask, or `None` if there is none. Successive calls on one
    /// node return the members in turn, and skip those that are stopping.
    #[must_use]
    pub fn pick(&self) -> Option<ActorRef<M>> {
        let members = &self.service.registrations;
        let actor_of = |member: &Registration<M>| member.actor.clone();
        let mut candidates = (0..members.len()).map_while(|_| members.next_in_turn(actor_of));
        candidates.find(|actor| !actor.is_stopped())
    }

    /// Sends a message to every member. `make_message` is called once for each, so the message need
    /// not be `Clone`.
    ///
    /// Members with mailbox capacity receive it immediately. The call then waits concurrently for
    /// the others, as with [`SlowSubscriber::Wait`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped while it waits for slow members, only those miss the message. The
    /// future may also yield before it sends anything.
    pub async fn broadcast(&self, make_message: impl FnMut() -> M) -> PublishReport {
        // Without this, a loop that never waits for a member would never yield.
        consume_budget().await;

        let mut fan_out = self.start_broadcast(SlowSubscriber::Wait, make_message);
        fan_out.finish().await;
        fan_out.report
    }

    /// Like [`broadcast`](Self::broadcast), but never waits. A member whose mailbox is full misses
    /// the message, as with [`SlowSubscriber::Miss`].
    pub fn try_broadcast(&self, make_message: impl FnMut() -> M) -> PublishReport {
        self.start_broadcast(SlowSubscriber::Miss, make_message)
            .report
    }

    fn start_broadcast(
        &self,
        on_slow: SlowSubscriber,
        mut make_message: impl FnMut() -> M,
    ) -> FanOut<'_, M> {
        let to_recipient = |identity, member: &Registration<M>| Recipient {
            identity: Some(identity),
            destination: member.destination.clone(),
        };

        let mut fan_out = FanOut::new(&self.environment);
        for member in self.service.registrations.snapshot(to_recipient).iter() {
            fan_out.offer(member, on_slow, make_message());
        }
        fan_out
    }

    /// Sends `watcher` a [`GroupEvent::Joined`] for each member, and then an event for each change,
    /// until it terminates or [unwatches](Self::unwatch).
    ///
    /// Events wait for mailbox capacity regardless of the overflow policy. The watcher may hear
    /// nothing of a member that has left again before its event could be sent. Watching again, for
    /// example in `started` after a restart, begins anew with the current members.
    #[doc(alias = "monitor")]
    pub fn watch(&self, watcher: &ActorRef<GroupEvent<M>>) {
        let events = Box::pin(forward_events(Arc::clone(&self.service), watcher.clone()));
        let watcher = watcher.to_any_actor();

        // A system without a runtime has no running actor that could miss an event.
        let _ = self
            .service
            .subscribe(watcher.environment(), &watcher, events);
    }

    /// Stops sending events to `watcher`.
    pub fn unwatch(&self, watcher: &ActorRef<GroupEvent<M>>) {
        let identity = Identity::of(&**watcher.inner());
        self.service.subscriptions.leave(identity);
    }
}

/// Sends `watcher` the changes of the members, until it stops.
async fn forward_events<M: Send + 'static>(
    service: Arc<Service<M>>,
    watcher: ActorRef<GroupEvent<M>>,
) {
    let mut changes = service.registrations.follow();
    let mut reported = BTreeMap::new();
    loop {
        consume_budget().await;
        let event = match changes.next().await {
            Change::Added(entry, key) => Registration::<M>::find(&key).map(|member| {
                reported.insert(entry, member.actor.clone());
                GroupEvent::Joined(member.actor)
            }),
            Change::Removed(entry) => reported.remove(&entry).map(GroupEvent::Left),
        };
        let Some(event) = event else { continue };

        let mut permit = Permit::new(&**watcher.inner());
        if permit.reserve().await.is_err() {
            return;
        }

        // No retry: an adapter that failed to convert this event would fail again.
        drop(permit.push(Envelope::new(event)));
    }
}

/// The groups of one system whose members accept `M`.
pub(crate) struct Groups<M> {
    /// What this node has added to any of them.
    pub(crate) journal: Arc<Journal<MemberKey>>,
    environment: Weak<Environment>,
    _message: PhantomData<fn(M)>,
}

impl<M: Send + 'static> Groups<M> {
    pub(crate) fn of(environment: &Arc<Environment>) -> Arc<Self> {
        environment.groups.of_type(|| Self {
            journal: Journal::new(),
            environment: Arc::downgrade(environment),
            _message: PhantomData,
        })
    }

    /// Returns the members of the group `name`, and creates it if necessary.
    pub(crate) fn open(&self, name: &str) -> Result<Arc<Service<M>>, GroupError> {
        if name.len() > MAX_NAME_LEN {
            return Err(GroupError::NameTooLong(name.len()));
        }

        let environment = self.environment.upgrade();
        let environment = environment.expect("the caller holds the system");
        let create = |name| Service::new(name, Arc::clone(&self.journal));
        let service = environment.groups.open(name, create);
        service.ok_or(GroupError::TooManyGroups)
    }
}

impl System {
    /// Returns the group with this `name` and message type. A new group has no members.
    ///
    /// Groups with the same name but different message types are independent. With the feature
    /// `remote`, `Node::share_groups` extends the groups of a message type to other nodes.
    ///
    /// # Errors
    ///
    /// Returns [`GroupError`] if `name` has more than 1,024 bytes, or the system already has a
    /// million groups in use.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Player;
    /// # #[actor] impl Player { #[message] fn chat(&mut self, _line: String) {} }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let (system, id) = (System::new("demo"), 7);
    /// let player = system.spawn("ann", || Player).await?;
    /// let room = system.group::<PlayerMsg>(format!("room:{id}"))?;
    /// room.join(&player);
    /// assert_eq!(room.members(), [player]);
    /// # Ok(()) }
    /// ```
    pub fn group<M: Send + 'static>(&self, name: impl AsRef<str>) -> Result<Group<M>, GroupError> {
        let environment = self.environment();
        Ok(Group {
            service: Groups::of(environment).open(name.as_ref())?,
            environment: Arc::downgrade(environment),
        })
    }
}

impl<M> Clone for Group<M> {
    fn clone(&self) -> Self {
        Self {
            service: Arc::clone(&self.service),
            environment: Weak::clone(&self.environment),
        }
    }
}

impl<M> fmt::Debug for Group<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Group({})", self.service.name())
    }
}

impl<M> Clone for GroupEvent<M> {
    fn clone(&self) -> Self {
        match self {
            Self::Joined(actor) => Self::Joined(actor.clone()),
            Self::Left(actor) => Self::Left(actor.clone()),
        }
    }
}

impl<M> fmt::Debug for GroupEvent<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Joined(actor) => f.debug_tuple("Joined").field(actor).finish(),
            Self::Left(actor) => f.debug_tuple("Left").field(actor).finish(),
        }
    }
}
