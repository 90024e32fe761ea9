//! [`Roster`]: the members of a topic or a service key, in the order in which they joined.
//!
//! # Design
//!
//! Joining and leaving take logarithmic time. What a member holds is type-erased, so this code is
//! compiled once instead of once per message type.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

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

/// An ordered set of actors, each of which stays until it leaves or terminates.
pub(super) struct Roster {
    members: Mutex<Members>,
    changes: watch_channel::Sender<()>,
}

#[derive(Default)]
struct Members {
    by_ticket: BTreeMap<Ticket, Member>,
    tickets: BTreeMap<Identity, Ticket>,
    last_ticket: Ticket,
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
}

/// The result of giving a member its place.
struct Placed {
    ticket: Ticket,
    replaced: Option<Member>,
    /// Whether the place was held by an equal reference.
    is_repeated: bool,
    maker: Option<WatcherId>,
}

impl Members {
    /// Puts `member` in the place of the one with its identity, or else in that of `predecessor`,
    /// or else last. Either of those belongs to the same actor, so its watch remains valid.
    fn place(&mut self, mut member: Member, predecessor: Option<Ticket>) -> Placed {
        let has_same_maker = |ticket: &Ticket| {
            let earlier = self.by_ticket.get(ticket);
            earlier.is_some_and(|earlier| earlier.maker == member.maker)
        };
        let same = self.tickets.get(&member.identity).copied();
        let ticket = same.or_else(|| predecessor.filter(has_same_maker));
        let ticket = ticket.unwrap_or_else(|| self.last_ticket.next());
        self.last_ticket = self.last_ticket.max(ticket);

        let replaced = self.remove(ticket);
        let mut is_repeated = false;
        if let Some(replaced) = &replaced {
            member.watch = replaced.watch;
            is_repeated = replaced.actor.id() == member.actor.id();
            if is_repeated {
                member.maker = replaced.maker;
            }
        }

        let maker = member.maker;
        self.tickets.insert(member.identity, ticket);
        self.by_ticket.insert(ticket, member);

        Placed {
            ticket,
            replaced,
            is_repeated,
            maker,
        }
    }

    fn remove(&mut self, ticket: Ticket) -> Option<Member> {
        let member = self.by_ticket.remove(&ticket)?;
        self.tickets.remove(&member.identity);
        Some(member)
    }
}

impl Roster {
    pub(super) fn new() -> Arc<Self> {
        let (changes, _) = watch_channel::channel(());
        Arc::new(Self {
            members: Mutex::default(),
            changes,
        })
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
        let member = Member {
            identity,
            actor: Arc::clone(actor),
            watch,
            maker: claim.as_ref().map(|(_, scope)| scope.maker),
            details,
        };
        let predecessor = claim
            .as_ref()
            .and_then(|(claims, scope)| claims.next_to_replace(scope));
        let placed = self.members.lock().place(member, predecessor);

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

    /// Removes the member that `select` takes, and cancels its watch.
    fn remove(&self, select: impl FnOnce(&mut Members) -> Option<Member>) {
        if let Some(member) = self.take(select) {
            member.actor.unwatch(member.watch);
            suppress_panic(move || drop(member));
        }
    }

    fn take(&self, select: impl FnOnce(&mut Members) -> Option<Member>) -> Option<Member> {
        let member = select(&mut self.members.lock())?;
        self.changes.replace(());
        Some(member)
    }

    pub(super) fn len(&self) -> usize {
        self.members.lock().by_ticket.len()
    }

    /// Returns what `select` makes of each member's details, which must be of type `D`. It runs
    /// under the lock.
    pub(super) fn collect<D: Any, T>(&self, select: impl Fn(Identity, &D) -> T) -> Vec<T> {
        let members = self.members.lock();
        let selected = members.by_ticket.values().map(|member| {
            let details = member.details.downcast_ref();
            select(member.identity, details.expect("all details have one type"))
        });
        selected.collect()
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
