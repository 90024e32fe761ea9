//! [`Limiter`]: grants the permits of one entity type's tasks to the nodes. It does no I/O.
//!
//! # Design
//!
//! The limiter stores nothing, and no permit has a timeout. Each node reports the permits that it
//! holds and the shards on which it has the lease, and an attempt runs only under that lease. So a
//! node's permits are free once others have reported all of its shards. A new limiter grants
//! nothing until it has a report for each shard that was made after its own start.
//!
//! A permit is handed over only in the answer to a report, of which a node has one at a time. Until
//! then it is *reserved*, and can be taken back from a node that does not come for it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use crate::wire::{Demand, Grant, Permit, Report};

/// For how long a permit is reserved.
pub(crate) const RESERVATION: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Limiter {
    /// The epoch of the lease under which it runs.
    pub(crate) epoch: u64,
    /// The latest owner that has reported each shard.
    shards: Vec<Option<ShardOwner>>,
    /// By session.
    nodes: BTreeMap<u64, ReportingNode>,
    /// The wanted keys of each kind in the order of their turns, each with its last node.
    turns: BTreeMap<Arc<str>, VecDeque<(Arc<str>, u64)>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ShardOwner {
    epoch: u64,
    session: u64,
}

#[derive(Default)]
struct ReportingNode {
    last_report: u64,
    /// The reserved permits count as held.
    kinds: BTreeMap<Arc<str>, Demand>,
    reserved: Vec<Permit>,
    /// Since when it should report again.
    called_at: Option<Duration>,
}

impl ReportingNode {
    /// Returns whether it wants `permit`, which it then gets.
    fn reserve(&mut self, permit: &Permit, now: Duration) -> bool {
        let demand = self.kinds.get_mut(&permit.kind);
        let Some(demand) = demand.filter(|demand| demand.room > 0) else {
            return false;
        };
        let Some(wanted @ 1..) = demand.wanted.get_mut(&permit.key) else {
            return false;
        };

        *wanted -= 1;
        demand.room -= 1;
        *demand.held.entry(Arc::clone(&permit.key)).or_default() += 1;

        self.reserved.push(permit.clone());
        self.called_at.get_or_insert(now);
        true
    }

    /// Takes back its reserved permits, and gives it no others until it reports again.
    fn revoke(&mut self) {
        for Permit { kind, key } in take(&mut self.reserved) {
            if let Some(demand) = self.kinds.get_mut(&kind)
                && let Some(held) = demand.held.get_mut(&key)
            {
                *held -= 1;
            }
        }

        for demand in self.kinds.values_mut() {
            demand.wanted.clear();
        }
    }
}

impl Limiter {
    pub(crate) fn new(epoch: u64, shard_count: u32) -> Self {
        Self {
            epoch,
            shards: vec![None; shard_count as usize],
            ..Self::default()
        }
    }

    /// Returns whether the node with `session` should report again, or `None` if it has no shard.
    pub(crate) fn is_called(&self, session: u64) -> Option<bool> {
        Some(self.nodes.get(&session)?.called_at.is_some())
    }

    pub(crate) fn report(&mut self, report: Report, now: Duration) -> Grant {
        let session = report.session;
        let mut grant = Grant {
            limiter: self.epoch,
            ..Grant::default()
        };

        let known = self.nodes.get(&session);
        let is_late = known.is_some_and(|node| node.last_report >= report.number);
        if is_late || report.limiter != Some(self.epoch) {
            return grant;
        }

        let node = self.nodes.entry(session).or_default();
        node.last_report = report.number;
        node.kinds = report.kinds;
        node.called_at = None;

        // The report does not count the reserved permits. The node keeps those that it still wants.
        for permit in take(&mut node.reserved) {
            node.reserve(&permit, now);
        }

        for (owner, epoch) in self.shards.iter_mut().zip(report.epochs) {
            let reported = epoch.map(|epoch| ShardOwner { epoch, session });
            *owner = (*owner).max(reported);
        }
        self.reclaim_permits(now);

        grant.unreported_shards = self.shards.iter().filter(|owner| owner.is_none()).count();
        if grant.unreported_shards == 0 {
            grant.held_keys = self.distribute_all(now);
        }

        if let Some(node) = self.nodes.get_mut(&session) {
            grant.permits = take(&mut node.reserved);
            node.called_at = None;
        }
        grant
    }

    /// Frees the permits of the nodes that have no shard left, and the overdue reservations.
    fn reclaim_permits(&mut self, now: Duration) {
        self.nodes.retain(|session, _| {
            let mut owners = self.shards.iter().flatten();
            owners.any(|owner| owner.session == *session)
        });

        for node in self.nodes.values_mut() {
            let is_overdue = node.called_at.is_some_and(|at| at + RESERVATION <= now);
            if is_overdue {
                node.revoke();
            }
        }
    }

    /// Reserves the free permits of all kinds, and returns the most keys that hold any of one kind.
    fn distribute_all(&mut self, now: Duration) -> usize {
        let kinds = self.nodes.values().flat_map(|node| node.kinds.keys());
        let kinds: BTreeSet<_> = kinds.cloned().collect();

        let mut most_keys = 0;
        for kind in &kinds {
            let held_keys = self.distribute(kind, now);
            most_keys = most_keys.max(held_keys);
        }
        most_keys
    }

    /// Reserves the free permits of `kind`, and returns the number of keys that hold any.
    fn distribute(&mut self, kind: &Arc<str>, now: Duration) -> usize {
        let demands = self.nodes.values().filter_map(|node| node.kinds.get(kind));

        // While releases differ, the lower limits apply.
        let max_concurrent = demands
            .clone()
            .filter_map(|demand| demand.max_concurrent)
            .min();
        let max_per_key = demands
            .clone()
            .filter_map(|demand| demand.max_per_key)
            .min();

        let mut held = BTreeMap::<_, usize>::new();
        for (key, count) in demands.clone().flat_map(|demand| &demand.held) {
            *held.entry(Arc::clone(key)).or_default() += count;
        }
        let mut total = held.values().sum::<usize>();

        // The keys that are still wanted keep their places, and new ones go last.
        let wanted = demands.flat_map(|demand| demand.wanted.keys());
        let mut wanted: BTreeSet<_> = wanted.cloned().collect();
        let turns = self.turns.entry(Arc::clone(kind)).or_default();
        turns.retain(|(key, _)| wanted.remove(key));
        turns.extend(wanted.into_iter().map(|key| (key, 0)));

        let mut passed = VecDeque::new();
        while max_concurrent.is_none_or(|max| total < max)
            && let Some((key, last)) = turns.pop_front()
        {
            let permit = Permit {
                kind: Arc::clone(kind),
                key: Arc::clone(&key),
            };
            let held_by_key = held.get(&key);
            let has_room = max_per_key.is_none_or(|max| held_by_key.is_none_or(|held| *held < max));
            if !has_room {
                passed.push_back((key, last));
                continue;
            }

            match reserve_for_next_node(&mut self.nodes, &permit, last, now) {
                Some(session) => {
                    total += 1;
                    *held.entry(permit.key).or_default() += 1;
                    turns.push_back((key, session));
                }
                None => passed.push_back((key, last)),
            }
        }

        // The keys that got no permit in their turn stay ahead of the others.
        passed.append(turns);
        *turns = passed;

        held.len()
    }
}

/// Reserves `permit` for the first node that wants it, and returns the session of that node. The
/// search begins after the session `last` and wraps around, so the nodes take turns.
fn reserve_for_next_node(
    nodes: &mut BTreeMap<u64, ReportingNode>,
    permit: &Permit,
    last: u64,
    now: Duration,
) -> Option<u64> {
    let mut nodes: Vec<_> = nodes.iter_mut().collect();
    nodes.sort_by_key(|(session, _)| **session <= last);

    for (session, node) in nodes {
        let is_reserved = node.reserve(permit, now);
        if is_reserved {
            return Some(*session);
        }
    }
    None
}
