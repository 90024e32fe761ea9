//! [`Replica`]: this node's copy of the members that one peer has added.
//!
//! # Design
//!
//! Each node announces only what it has added itself, and an actor is listed while any node does.
//! So connected nodes agree, in whichever order the changes of different peers arrive.
//!
//! Two rules keep the membership of a group independent of the node that asked for it. The actor's
//! own node adopts it, so that it outlasts the other node. And a node on which an actor leaves asks
//! all nodes that announce the actor to stop.
//!
//! A sharded actor is at home on no node. Each node that routes to it adopts it, but only once the
//! announcing node is gone. If they did so at once, they would keep announcing it to each other
//! after it has left.

use std::collections::BTreeMap;
use std::sync::Arc;

use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::sync::mpsc::UnboundedSender;

use super::protocol::MemberChange;
use crate::discovery::group::Groups;
use crate::discovery::journal::{EntryId, Journal};
use crate::discovery::roster::{MemberKey, PeerEntry, Retracted, Source};
use crate::discovery::service::{Registration, Service};
use crate::discovery::{GroupError, is_sharded};
use crate::refs::ActorRef;
use crate::remote::messages::remote_message::RemoteMessage;
use crate::sync::Mutex;
use crate::watch_channel;

/// The listings that one share covers.
pub(super) enum Scope<M> {
    Key(Arc<Service<M>>),
    Groups(Arc<Groups<M>>),
}

impl<M: Send + 'static> Scope<M> {
    pub(super) fn journal(&self) -> &Arc<Journal<MemberKey>> {
        match self {
            Self::Key(service) => service.journal(),
            Self::Groups(groups) => &groups.journal,
        }
    }

    fn open(&self, name: &str) -> Result<Arc<Service<M>>, GroupError> {
        match self {
            Self::Key(service) => Ok(Arc::clone(service)),
            Self::Groups(groups) => groups.open(name),
        }
    }

    /// Returns whether this node adopts the memberships of `actor`.
    fn adopts(&self, actor: &ActorRef<M>) -> bool {
        self.can_adopt(actor) && !is_sharded(actor)
    }

    /// Returns whether this node reaches `actor`, a member of a group, without a certain peer.
    fn can_adopt(&self, actor: &ActorRef<M>) -> bool {
        matches!(self, Self::Groups(_)) && !actor.inner().is_remote()
    }
}

impl<M> Clone for Scope<M> {
    fn clone(&self) -> Self {
        match self {
            Self::Key(service) => Self::Key(Arc::clone(service)),
            Self::Groups(groups) => Self::Groups(Arc::clone(groups)),
        }
    }
}

/// The members that one peer has added.
pub(super) struct Replica<M> {
    peer: String,
    pub(super) scope: Scope<M>,
    /// By their entries in the peer's journal. `None` once the exchange has ended.
    members: Mutex<Option<BTreeMap<EntryId, Member<M>>>>,
    evictions: UnboundedSender<EntryId>,
    is_synced: watch_channel::Sender<bool>,
    warnings: Mutex<WarningLimiter>,
}

struct Member<M> {
    actor: ActorRef<M>,
    service: Arc<Service<M>>,
}

impl<M: RemoteMessage> Replica<M> {
    pub(super) fn new(peer: &str, scope: Scope<M>, evictions: UnboundedSender<EntryId>) -> Self {
        let (is_synced, _) = watch_channel::channel(false);
        Self {
            peer: peer.to_owned(),
            scope,
            members: Mutex::new(Some(BTreeMap::new())),
            evictions,
            is_synced,
            warnings: Mutex::new(WarningLimiter::per_second(1)),
        }
    }

    /// Waits until the members that the peer had at the start are listed.
    pub(super) async fn synced(&self) {
        let mut is_synced = self.is_synced.subscribe();
        let _ = is_synced.wait_for(|is_synced| *is_synced).await;
    }

    pub(super) fn apply(&self, change: MemberChange<M>) {
        match change {
            MemberChange::Add(entry, name, actor) => match self.scope.open(&name) {
                Ok(service) => self.add(entry, Member { actor, service }),
                Err(error) => self.report_unlisted(&error),
            },
            MemberChange::Remove(entry) => self.remove(entry),
            MemberChange::Evict(entry) => self.evict(entry),
            MemberChange::Synced => {
                self.is_synced.replace(true);
            }
        }
    }

    /// Removes all members for good. Those that this node has adopted stay listed.
    pub(super) fn clear(&self) {
        let members = self.members.lock().take();
        for (entry, Member { actor, service }) in members.into_iter().flatten() {
            // It is not listed if it has left here, and the peer has not heard of that.
            if is_sharded(&actor) && self.scope.can_adopt(&actor) && service.lists(&actor) {
                service.register(&actor, Source::ThisNode);
            }
            service.retract(&actor, &self.source(entry));
        }
    }

    fn add(&self, entry: EntryId, member: Member<M>) {
        // Only a faulty peer uses a number twice.
        self.remove(entry);

        let Member { actor, service } = &member;
        service.register(actor, self.source(entry));
        if self.scope.adopts(actor) {
            service.register(actor, Source::ThisNode);
        }

        let mut members = self.members.lock();
        if let Some(members) = &mut *members {
            members.insert(entry, member);
            return;
        }

        drop(members);
        service.retract(actor, &self.source(entry));
    }

    fn remove(&self, entry: EntryId) {
        let mut members = self.members.lock();
        let member = members.as_mut().and_then(|members| members.remove(&entry));
        drop(members);

        let Some(Member { actor, service }) = member else {
            return;
        };

        // The actor may have left on the peer before that has heard of the adoption.
        let retracted = service.retract(&actor, &self.source(entry));
        if retracted == Retracted::LastPeer && self.scope.adopts(&actor) {
            service.evict(&actor);
        }
    }

    /// Stops announcing the member at `entry` of this node's journal, which has left on the peer.
    fn evict(&self, entry: EntryId) {
        let Scope::Groups(groups) = &self.scope else {
            return;
        };

        let key = groups.journal.get(entry);
        let Some(member) = key.and_then(|key| Registration::<M>::find(&key)) else {
            return;
        };

        if self.scope.adopts(&member.actor) {
            // The peer may not know of all the nodes that announce the actor.
            member.service.evict(&member.actor);
        } else {
            member.service.retract(&member.actor, &Source::ThisNode);
        }
    }

    fn source(&self, entry: EntryId) -> Source {
        let evictions = self.evictions.clone();
        Source::Peer(PeerEntry { entry, evictions })
    }

    fn report_unlisted(&self, error: &GroupError) {
        let admitted = self.warnings.lock().admit();
        if let Some(suppressed) = admitted {
            let peer = self.peer.as_str();
            logging::error!(peer, %error, suppressed, "failed to list a member of a peer's group");
        }
    }
}
