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

use crate::durable::wire::{Demand, Grant, Permit, Report};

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
        let Some(demand) = self.kinds.get_mut(&permit.kind).filter(|it| it.room > 0) else {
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

    fn revoke(&mut self) {
        for Permit { kind, key } in take(&mut self.reserved) {
            if let Some(held) = self
                .kinds
                .get_mut(&kind)
                .and_then(|it| it.held.get_mut(&key))
            {
                *held -= 1;
            }
        }
        self.kinds.values_mut().for_each(|it| it.wanted.clear());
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
        let is_late = self
            .nodes
            .get(&session)
            .is_some_and(|it| it.last_report >= report.number);
        if is_late || report.limiter != Some(self.epoch) {
            return grant;
        }
        let node = self.nodes.entry(session).or_default();
        (node.last_report, node.kinds, node.called_at) = (report.number, report.kinds, None);
        for permit in take(&mut node.reserved) {
            node.reserve(&permit, now);
        }
        for (owner, epoch) in self.shards.iter_mut().zip(report.epochs) {
            *owner = (*owner).max(epoch.map(|epoch| ShardOwner { epoch, session }));
        }
        self.nodes.retain(|session, _| {
            self.shards
                .iter()
                .flatten()
                .any(|it| it.session == *session)
        });
        let is_overdue =
            |it: &&mut ReportingNode| it.called_at.is_some_and(|at| at + RESERVATION <= now);
        self.nodes
            .values_mut()
            .filter(is_overdue)
            .for_each(ReportingNode::revoke);
        grant.unreported_shards = self.shards.iter().filter(|it| it.is_none()).count();
        if grant.unreported_shards == 0 {
            let kinds: BTreeSet<_> = self
                .nodes
                .values()
                .flat_map(|it| it.kinds.keys())
                .cloned()
                .collect();
            grant.held_keys = kinds
                .iter()
                .map(|it| self.distribute(it, now))
                .max()
                .unwrap_or(0);
        }
        if let Some(node) = self.nodes.get_mut(&session) {
            (grant.permits, node.called_at) = (take(&mut node.reserved), None);
        }
        grant
    }

    /// Reserves the free permits of `kind`, and returns the number of keys that hold any.
    fn distribute(&mut self, kind: &Arc<str>, now: Duration) -> usize {
        let demands = self.nodes.values().filter_map(|it| it.kinds.get(kind));
        // While releases differ, the lower limits apply.
        let max_concurrent = demands.clone().filter_map(|it| it.max_concurrent).min();
        let max_per_key = demands.clone().filter_map(|it| it.max_per_key).min();
        let mut held = BTreeMap::<_, usize>::new();
        for (key, count) in demands.clone().flat_map(|it| &it.held) {
            *held.entry(Arc::clone(key)).or_default() += count;
        }
        let mut total = held.values().sum::<usize>();
        let mut wanted: BTreeSet<_> = demands.flat_map(|it| it.wanted.keys()).cloned().collect();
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
            let has_room = max_per_key.is_none_or(|max| held.get(&key).is_none_or(|it| *it < max));
            let mut nodes: Vec<_> = self.nodes.iter_mut().filter(|_| has_room).collect();
            nodes.sort_by_key(|(session, _)| **session <= last);
            match nodes
                .into_iter()
                .find_map(|(session, it)| it.reserve(&permit, now).then_some(*session))
            {
                Some(session) => {
                    total += 1;
                    *held.entry(permit.key).or_default() += 1;
                    turns.push_back((key, session));
                }
                None => passed.push_back((key, last)),
            }
        }
        passed.append(turns);
        *turns = passed;
        held.len()
    }
}
