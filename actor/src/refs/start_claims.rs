//! [`StartClaims`]: the subscriptions and registrations that an actor's `started` hook has made
//! through adapters, and that the hook of its next instance replaces.
//!
//! # Design
//!
//! Each run of `started` creates new adapters, which a topic cannot tell from further subscribers.
//! Removing the old ones with their instance would lose what is published during the restart. So
//! they stay, and the n-th adapter that the next run adds to a roster takes the place of the n-th
//! that the last run added. What is left over ends once the new run has succeeded.
//!
//! A run replaces only the kinds of membership that it makes itself. An actor that registers on
//! its first start alone thus stays registered.

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use super::delivery_traits::WatcherId;
use crate::sync::Mutex;

/// A member's place in a roster. Later members have higher tickets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Ticket(u64);

impl Ticket {
    pub(crate) fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A roster in which places can be claimed. The type itself is in a higher layer.
pub(crate) trait Claimable: Send + Sync {
    /// Removes the member with `ticket`, if it is still one that `started` of `maker` has added.
    fn release(&self, ticket: Ticket, maker: WatcherId);
}

/// The memberships that can take each other's place.
#[derive(Clone)]
pub(crate) struct ClaimScope {
    pub(crate) roster: Weak<dyn Claimable>,
    /// Distinguishes topics, registrations and listings, and their message types.
    pub(crate) kind: TypeId,
    /// The actor whose `started` has made them.
    pub(crate) maker: WatcherId,
    /// The actor that receives the adapters' messages.
    pub(crate) owner: WatcherId,
}

/// The address of a roster, which the weak reference keeps from being reused, and the owner.
type ScopeKey = (usize, WatcherId);

impl ClaimScope {
    fn key(&self) -> ScopeKey {
        (self.roster.as_ptr().addr(), self.owner)
    }
}

/// The claims of one actor. Only its own task uses them.
#[derive(Default)]
pub(crate) struct StartClaims(Mutex<Scopes>);

#[derive(Default)]
struct Scopes {
    /// In the order of their first use, because that of the addresses differs between runs.
    claims: Vec<Claims>,
    indexes: BTreeMap<ScopeKey, usize>,
}

/// The places that are claimed in one scope.
struct Claims {
    scope: ClaimScope,
    /// The places of the current instance, followed by those that earlier ones have left.
    tickets: Vec<Ticket>,
    /// The number of `tickets` that belong to the current instance.
    renewed: usize,
    /// No higher ticket has been claimed, which saves the search for a new one.
    highest: Ticket,
    /// Whether an instance has started successfully since the scope was first used.
    is_established: bool,
}

impl Claims {
    fn renew(&mut self, ticket: Ticket) {
        let (renewed, left) = self.tickets.split_at(self.renewed);
        let is_new = ticket > self.highest;
        let position = if is_new {
            None
        } else {
            left.iter().position(|left| *left == ticket)
        };

        let index = match position {
            Some(position) => self.renewed + position,
            None if !is_new && renewed.contains(&ticket) => return,
            None => {
                self.tickets.push(ticket);
                self.tickets.len() - 1
            }
        };

        self.tickets.swap(self.renewed, index);
        self.renewed += 1;
        self.highest = self.highest.max(ticket);
    }
}

impl StartClaims {
    /// Returns the place of an earlier instance that the next member in `scope` takes.
    pub(crate) fn next_to_replace(&self, scope: &ClaimScope) -> Option<Ticket> {
        let scopes = self.0.lock();
        let claims = &scopes.claims[*scopes.indexes.get(&scope.key())?];
        claims.tickets.get(claims.renewed).copied()
    }

    /// Records that the running `started` has taken the place `ticket`.
    pub(crate) fn record(&self, scope: ClaimScope, ticket: Ticket) {
        let Scopes { claims, indexes } = &mut *self.0.lock();
        let index = *indexes.entry(scope.key()).or_insert(claims.len());
        if index == claims.len() {
            claims.push(Claims {
                scope,
                tickets: Vec::new(),
                renewed: 0,
                highest: Ticket::default(),
                is_established: false,
            });
        }

        claims[index].renew(ticket);
    }

    /// Ends what the `started` that has just succeeded has replaced.
    pub(crate) fn on_started(&self) {
        self.release_leftovers(|_| true);

        for claims in &mut self.0.lock().claims {
            claims.is_established = true;
        }
    }

    /// Leaves the places of an instance to the next one.
    pub(crate) fn on_instance_end(&self) {
        // A `started` that keeps failing must not pile up memberships either.
        self.release_leftovers(|claims| !claims.is_established);

        for claims in &mut self.0.lock().claims {
            claims.renewed = 0;
        }
    }

    /// Releases the places of earlier instances that match `predicate`, and are of a kind that the
    /// current instance has claimed.
    fn release_leftovers(&self, predicate: fn(&Claims) -> bool) {
        let mut leftovers = Vec::new();
        {
            let Scopes { claims, indexes } = &mut *self.0.lock();
            let renewed_kinds: BTreeSet<_> = claims
                .iter()
                .filter(|claims| claims.renewed > 0)
                .map(|claims| claims.scope.kind)
                .collect();

            claims.retain_mut(|claims| {
                if renewed_kinds.contains(&claims.scope.kind) && predicate(claims) {
                    let left = claims.tickets.drain(claims.renewed..);
                    leftovers.extend(left.map(|ticket| (claims.scope.clone(), ticket)));
                }
                !claims.tickets.is_empty()
            });

            let keys = claims.iter().map(|claims| claims.scope.key());
            *indexes = keys.zip(0..).collect();
        }

        for (scope, ticket) in leftovers {
            if let Some(roster) = scope.roster.upgrade() {
                roster.release(ticket, scope.maker);
            }
        }
    }
}
