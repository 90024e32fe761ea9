//! [`Roster`]: the members of a topic, a service key or a group, in the order in which they joined.
//!
//! # Design
//!
//! Joining and leaving take logarithmic time. What a member holds is type-erased, so this code is
//! compiled once instead of once per message type.
//!
//! Several nodes can add the same actor. It is one member, which stays while it has a [`Source`].
//! What this node has added is also in a journal, from which its peers learn of each change.

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, OnceLock, Weak};

use tokio::sync::mpsc::UnboundedSender;

use super::journal::{EntryId, Journal, Reader};
use crate::failure::suppress_panic;
use crate::refs::{AnyActor, ClaimScope, Claimable, Ticket, Watcher, WatcherId, current_actor};
use crate::sync::Mutex;
use crate::watch_channel;

/// What a topic or a key stores for a member, such as its typed reference.
pub(super) type Details = Box<dyn Any + Send + Sync>;

/// What makes two members the same, so that the later one replaces the earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Identity {
    /// Their references are equal.
    Reference(WatcherId),
    /// They are adapters of this actor, which nobody else has a reference to.
    AdapterOf(WatcherId),
}

impl Identity {
    pub(super) fn of(actor: &dyn AnyActor) -> Self {
        Self::Reference(WatcherId::new(actor.environment(), actor.id()))
    }

    pub(super) fn of_owner(adapter: &dyn AnyActor) -> Self {
        Self::AdapterOf(owner_of(adapter))
    }
}

fn owner_of(actor: &dyn AnyActor) -> WatcherId {
    WatcherId::new(actor.environment(), actor.owner_id())
}

/// The node that has added a member.
pub(crate) enum Source {
    ThisNode,
    #[cfg_attr(
        not(feature = "remote"),
        expect(dead_code, reason = "there are no peers")
    )]
    Peer(PeerEntry),
}

/// A member's entry in the journal of a peer.
pub(crate) struct PeerEntry {
    pub(crate) entry: EntryId,
    /// Takes the entries that the peer is asked to remove. It also identifies the peer.
    pub(crate) evictions: UnboundedSender<EntryId>,
}

/// The result of [`Roster::retract`].
#[cfg(feature = "remote")]
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retracted {
    /// The member was gone or had been evicted.
    Nothing,
    /// Some peer is still a source of the member.
    OneOfSeveral,
    /// No peer is a source any longer.
    LastPeer,
}

/// What a journal stores for a member.
#[derive(Clone)]
pub(crate) struct MemberKey {
    roster: Weak<Roster>,
    identity: Identity,
}

impl MemberKey {
    /// Like [`Roster::select`].
    pub(super) fn select<D: Any, T>(&self, select: impl FnOnce(&D) -> T) -> Option<T> {
        self.roster.upgrade()?.select(self.identity, select)
    }
}

/// An ordered set of actors, each of which stays until it leaves or terminates.
pub(super) struct Roster {
    members: Mutex<Members>,
    /// Records the members that this node has added. Several rosters can share it.
    journal: Option<Arc<Journal<MemberKey>>>,
    /// Records all members, from the first call of `follow`.
    followed: OnceLock<Arc<Journal<MemberKey>>>,
    changes: watch_channel::Sender<()>,
}

#[derive(Default)]
struct Members {
    by_ticket: BTreeMap<Ticket, Box<Member>>,
    tickets: BTreeMap<Identity, Ticket>,
    last_ticket: Ticket,
    /// The member whose turn it was last.
    last_in_turn: Ticket,
    /// The result of [`Roster::snapshot`], until the next change. The members hold all that it
    /// holds, so dropping it runs no user code.
    snapshot: Option<Arc<dyn Any + Send + Sync>>,
}

/// A member. It must be dropped outside the lock, because the last reference to an adapter also
/// drops a user's closure.
struct Member {
    identity: Identity,
    actor: Arc<dyn AnyActor>,
    /// The ID of the watch that removes the member when its actor terminates.
    watch: WatcherId,
    /// The actor whose `started` has added this member, if it is an adapter.
    maker: Option<WatcherId>,
    details: Details,
    sources: Sources,
    /// The entry in the journal of all members, if there is one.
    followed_as: Option<EntryId>,
}

impl Member {
    fn details<D: Any>(&self) -> &D {
        let details = self.details.downcast_ref();
        details.expect("all details have one type")
    }
}

/// The nodes that have added a member.
#[derive(Default)]
struct Sources {
    /// The entry in the roster's journal, if this node is one of them.
    entry: Option<EntryId>,
    peers: Vec<PeerEntry>,
}

/// The result of giving a member its place.
struct Placed {
    ticket: Ticket,
    replaced: Option<Box<Member>>,
    /// Whether the place was held by an equal reference.
    is_repeated: bool,
    maker: Option<WatcherId>,
}

impl Members {
    /// Puts `member` in the place of the one with its identity, or else in that of `predecessor`,
    /// or else last. Either of those belongs to the same actor, so its watch remains valid.
    fn place(&mut self, mut member: Box<Member>, predecessor: Option<Ticket>) -> Placed {
        let has_same_maker = |ticket: &Ticket| {
            let earlier = self.by_ticket.get(ticket);
            earlier.is_some_and(|earlier| earlier.maker == member.maker)
        };
        let same = self.tickets.get(&member.identity).copied();
        let ticket = same.or_else(|| predecessor.filter(has_same_maker));
        let ticket = ticket.unwrap_or_else(|| self.last_ticket.next());
        self.last_ticket = self.last_ticket.max(ticket);

        let mut replaced = self.remove(ticket);
        let mut is_repeated = false;
        if let Some(replaced) = &mut replaced {
            member.watch = replaced.watch;
            is_repeated = replaced.actor.id() == member.actor.id();
            if is_repeated {
                member.maker = replaced.maker;
                member.sources = std::mem::take(&mut replaced.sources);
                member.followed_as = replaced.followed_as.take();
            }
        }

        let maker = member.maker;
        self.snapshot = None;
        self.tickets.insert(member.identity, ticket);
        self.by_ticket.insert(ticket, member);

        Placed {
            ticket,
            replaced,
            is_repeated,
            maker,
        }
    }

    fn collect<D: Any, T>(&self, select: impl Fn(Identity, &D) -> T) -> Vec<T> {
        let members = self.by_ticket.values();
        let selected = members.map(|member| select(member.identity, member.details()));
        selected.collect()
    }

    fn find(&mut self, identity: Identity) -> Option<(Ticket, &mut Member)> {
        let ticket = *self.tickets.get(&identity)?;
        Some((ticket, self.by_ticket.get_mut(&ticket)?))
    }

    fn remove(&mut self, ticket: Ticket) -> Option<Box<Member>> {
        let member = self.by_ticket.remove(&ticket)?;
        self.tickets.remove(&member.identity);
        self.snapshot = None;
        Some(member)
    }
}

impl Roster {
    pub(super) fn new() -> Arc<Self> {
        Self::create(None)
    }

    pub(super) fn with_journal(journal: Arc<Journal<MemberKey>>) -> Arc<Self> {
        Self::create(Some(journal))
    }

    fn create(journal: Option<Arc<Journal<MemberKey>>>) -> Arc<Self> {
        let (changes, _) = watch_channel::channel(());
        Arc::new(Self {
            members: Mutex::default(),
            journal,
            followed: OnceLock::new(),
            changes,
        })
    }

    #[cfg(feature = "remote")]
    pub(super) fn journal(&self) -> Option<&Arc<Journal<MemberKey>>> {
        self.journal.as_ref()
    }

    /// Adds `actor`, and returns the details of the member that it replaces. That happens in one
    /// step, so no message is missed or delivered twice.
    ///
    /// It replaces the member with its `identity`. An adapter that is added by a `started` hook
    /// otherwise replaces one that the hook of an earlier instance has added.
    pub(super) fn join(
        self: &Arc<Self>,
        identity: Identity,
        actor: &Arc<dyn AnyActor>,
        details: Details,
    ) -> Option<Details> {
        self.join_for(Source::ThisNode, identity, actor, details)
    }

    /// Like [`join`](Self::join), on behalf of `source`.
    pub(super) fn join_for(
        self: &Arc<Self>,
        source: Source,
        identity: Identity,
        actor: &Arc<dyn AnyActor>,
        details: Details,
    ) -> Option<Details> {
        let is_adapter = actor.id() != actor.owner_id();
        let caller = is_adapter.then(current_actor::get).flatten();
        let claim = caller.as_deref().and_then(|caller| {
            let claims = caller.claims_while_starting()?;
            let scope = ClaimScope {
                roster: Arc::downgrade(self) as _,
                kind: (*details).type_id(),
                maker: owner_of(caller),
                owner: owner_of(&**actor),
            };
            Some((claims, scope))
        });

        let environment = actor.environment();
        let watch = WatcherId::new(environment, environment.next_id());
        let member = Box::new(Member {
            identity,
            actor: Arc::clone(actor),
            watch,
            maker: claim.as_ref().map(|(_, scope)| scope.maker),
            details,
            sources: Sources::default(),
            followed_as: None,
        });
        let predecessor = claim
            .as_ref()
            .and_then(|(claims, scope)| claims.next_to_replace(scope));
        let placed = self.place(member, predecessor, source);

        if let Some((claims, scope)) = claim
            && placed.maker == Some(scope.maker)
        {
            claims.record(scope, placed.ticket);
        }

        if !placed.is_repeated {
            self.changes.replace(());
        }

        if placed.replaced.is_none() {
            self.remove_on_termination(&**actor, placed.ticket, watch);
        }

        placed.replaced.map(|replaced| replaced.details)
    }

    /// Gives `member` its place, and records that `source` has added it.
    fn place(
        self: &Arc<Self>,
        member: Box<Member>,
        predecessor: Option<Ticket>,
        source: Source,
    ) -> Placed {
        let identity = member.identity;
        let mut members = self.members.lock();
        let placed = members.place(member, predecessor);

        let (_, member) = members.find(identity).expect("the member was placed");
        let sources = &mut member.sources;
        match (source, &self.journal) {
            (Source::ThisNode, None) => {}
            (Source::ThisNode, Some(journal)) => {
                let add = || journal.add(self.key(identity));
                sources.entry.get_or_insert_with(add);
            }
            (Source::Peer(peer), _) => sources.peers.push(peer),
        }

        if let Some(followed) = self.followed.get() {
            let add = || followed.add(self.key(identity));
            member.followed_as.get_or_insert_with(add);
        }

        // After the addition, so that the readers of the journals see no gap.
        if let Some(replaced) = &placed.replaced {
            self.record_removal(replaced);
        }
        drop(members);

        self.wake_readers();
        placed
    }

    fn key(self: &Arc<Self>, identity: Identity) -> MemberKey {
        let roster = Arc::downgrade(self);
        MemberKey { roster, identity }
    }

    /// Removes `member` from the journals. The caller holds the lock, which keeps changes in order.
    fn record_removal(&self, member: &Member) {
        if let Some((journal, entry)) = self.journal.as_ref().zip(member.sources.entry) {
            journal.remove(entry);
        }
        if let Some((followed, entry)) = self.followed.get().zip(member.followed_as) {
            followed.remove(entry);
        }
    }

    fn wake_readers(&self) {
        for journal in self.journal.iter().chain(self.followed.get()) {
            journal.wake();
        }
    }

    fn remove_on_termination(
        self: &Arc<Self>,
        actor: &dyn AnyActor,
        ticket: Ticket,
        watch: WatcherId,
    ) {
        let roster = Arc::downgrade(self);
        let on_terminated = move |_| {
            if let Some(roster) = roster.upgrade() {
                drop(roster.take(|members| members.remove(ticket)));
            }
        };
        actor.watch(Watcher {
            id: watch,
            callback: Box::new(on_terminated),
        });

        // Another thread may have removed the member before the watch was installed.
        let is_member = self.members.lock().by_ticket.contains_key(&ticket);
        if !is_member {
            actor.unwatch(watch);
        }
    }

    /// Removes the member with `identity`, if there is one.
    pub(super) fn leave(&self, identity: Identity) {
        self.remove(|members| {
            let ticket = *members.tickets.get(&identity)?;
            members.remove(ticket)
        });
    }

    /// Like [`leave`](Self::leave), and asks the peers that have added the member to remove it too.
    pub(super) fn evict(&self, identity: Identity) {
        let mut peers = Vec::new();
        self.remove(|members| {
            let (ticket, member) = members.find(identity)?;
            peers = std::mem::take(&mut member.sources.peers);
            members.remove(ticket)
        });

        for peer in peers {
            // A peer that is gone has no members left.
            let _ = peer.evictions.send(peer.entry);
        }
    }

    /// Removes `source` from the sources of a member, and the member with its last source.
    #[cfg(feature = "remote")]
    pub(super) fn retract(&self, identity: Identity, source: &Source) -> Retracted {
        let mut retracted = Retracted::Nothing;
        self.remove(|members| {
            let (ticket, member) = members.find(identity)?;
            let Sources { entry, peers } = &mut member.sources;
            match source {
                Source::ThisNode => self.journal.as_ref()?.remove(entry.take()?),
                Source::Peer(peer) => {
                    let index = peers.iter().position(|other| {
                        other.entry == peer.entry && other.evictions.same_channel(&peer.evictions)
                    });
                    peers.remove(index?);
                }
            }

            if !peers.is_empty() {
                retracted = Retracted::OneOfSeveral;
                return None;
            }

            retracted = Retracted::LastPeer;
            entry.is_none().then(|| members.remove(ticket))?
        });

        self.wake_readers();
        retracted
    }

    /// Removes the member that `select` takes, and cancels its watch.
    fn remove(&self, select: impl FnOnce(&mut Members) -> Option<Box<Member>>) {
        if let Some(member) = self.take(select) {
            member.actor.unwatch(member.watch);
            suppress_panic(move || drop(member));
        }
    }

    fn take(
        &self,
        select: impl FnOnce(&mut Members) -> Option<Box<Member>>,
    ) -> Option<Box<Member>> {
        let mut members = self.members.lock();
        let member = select(&mut members)?;
        self.record_removal(&member);
        drop(members);

        self.changes.replace(());
        self.wake_readers();
        Some(member)
    }

    pub(super) fn len(&self) -> usize {
        self.members.lock().by_ticket.len()
    }

    /// Returns what `select` makes of each member's details, which must be of type `D`. It runs
    /// under the lock.
    pub(super) fn collect<D: Any, T>(&self, select: impl Fn(Identity, &D) -> T) -> Vec<T> {
        self.members.lock().collect(select)
    }

    /// Like [`collect`](Self::collect), but shares the result until the members change. All calls
    /// must pass the same `select`.
    pub(super) fn snapshot<D: Any, T: Any + Send + Sync>(
        &self,
        select: impl Fn(Identity, &D) -> T,
    ) -> Arc<Vec<T>> {
        let mut members = self.members.lock();
        if let Some(snapshot) = members.snapshot.clone() {
            return snapshot.downcast().expect("all snapshots have one type");
        }

        let snapshot = Arc::new(members.collect(select));
        members.snapshot = Some(Arc::clone(&snapshot) as _);
        snapshot
    }

    /// Like [`collect`](Self::collect), for the member with `identity`.
    pub(super) fn select<D: Any, T>(
        &self,
        identity: Identity,
        select: impl FnOnce(&D) -> T,
    ) -> Option<T> {
        let mut members = self.members.lock();
        let (_, member) = members.find(identity)?;
        Some(select(member.details()))
    }

    /// Like [`select`](Self::select), for the member after the one of the previous call.
    pub(super) fn next_in_turn<D: Any, T>(&self, select: impl FnOnce(&D) -> T) -> Option<T> {
        let members = &mut *self.members.lock();
        let later = (Bound::Excluded(members.last_in_turn), Bound::Unbounded);
        let next = members.by_ticket.range(later).next();
        let (ticket, member) = next.or_else(|| members.by_ticket.first_key_value())?;

        members.last_in_turn = *ticket;
        Some(select(member.details()))
    }

    /// Returns a reader of the current members, and of each change.
    pub(super) fn follow(self: &Arc<Self>) -> Reader<MemberKey> {
        let mut members = self.members.lock();
        let followed = self.followed.get_or_init(|| {
            let followed = Journal::new();
            for member in members.by_ticket.values_mut() {
                member.followed_as = Some(followed.add(self.key(member.identity)));
            }
            followed
        });

        followed.reader()
    }

    /// Returns a receiver that is notified after each change of the members.
    pub(super) fn changes(&self) -> watch_channel::Receiver<()> {
        self.changes.subscribe()
    }
}

impl Claimable for Roster {
    fn release(&self, ticket: Ticket, maker: WatcherId) {
        self.remove(|members| {
            let is_claimed = members.by_ticket.get(&ticket)?.maker == Some(maker);
            is_claimed.then(|| members.remove(ticket))?
        });
    }
}
