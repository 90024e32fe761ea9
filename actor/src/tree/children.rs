//! The children of one actor: unique names, in the order in which they were started.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};

use super::cell::AnyCell;
use super::group_restart::GroupRestart;
use super::header::CellHeader;
use crate::failure::Failure;
use crate::id::ActorId;
use crate::signal::Signal;
use crate::supervision::{RestartHistory, Scope, Strategy};

/// One child, and how often it was restarted.
pub(crate) struct Child {
    pub(crate) cell: Arc<dyn AnyCell>,
    pub(crate) history: Option<Box<RestartHistory>>,
}

/// The children of one actor and how they are supervised.
///
/// The table is for look-up alone: whenever order matters, children are sorted by id, which grows
/// with each start.
pub(crate) struct Children {
    table: HashTable<Child>,
    hasher: DefaultHashBuilder,
    pub(crate) strategy: Arc<Strategy>,
    /// The restarts of all together, where they are restarted together.
    pub(crate) shared_history: RestartHistory,
    /// Where the history of a child goes that ended in the meantime.
    scratch_history: RestartHistory,
    pub(crate) group_restart: Option<Box<GroupRestart>>,
    /// Failures that wait for the group to be done.
    pub(crate) deferred_failures: VecDeque<PendingFailure>,
    /// What the hook has not been told yet: no more than one end of each child that was started,
    /// and one count of restarts.
    pub(crate) signals: VecDeque<Signal>,
    /// The failure for which the actor itself has to fail.
    pub(crate) escalated: Option<Failure>,
    /// The instance is ending: nobody is told of its children any more.
    closed: bool,
}

/// What a family does not need any more. Failures hold errors of the user's, and cells closures of
/// theirs, so it is handed out to be dropped after the lock.
#[must_use = "it is dropped after the family's lock"]
#[expect(dead_code, reason = "it is held to be dropped")]
pub(crate) struct DeferredDrop {
    group_restart: Option<Box<GroupRestart>>,
    deferred_failures: VecDeque<PendingFailure>,
    signals: VecDeque<Signal>,
    escalated: Option<Failure>,
}

/// A failure of a child that is not decided yet.
pub(crate) struct PendingFailure {
    pub(crate) child: ActorId,
    pub(crate) name: Box<str>,
    pub(crate) failure: Failure,
    pub(crate) resumable: bool,
    /// Whether it is to end anyway.
    pub(crate) stopping: bool,
}

impl Children {
    pub(crate) fn new(strategy: Strategy) -> Self {
        Self {
            table: HashTable::new(),
            hasher: DefaultHashBuilder::default(),
            strategy: Arc::new(strategy),
            shared_history: RestartHistory::default(),
            scratch_history: RestartHistory::default(),
            group_restart: None,
            deferred_failures: VecDeque::new(),
            signals: VecDeque::new(),
            escalated: None,
            closed: false,
        }
    }

    /// Adds a child, unless its name is taken.
    pub(crate) fn insert(&mut self, cell: &Arc<dyn AnyCell>) -> bool {
        let hash = self.hasher.hash_one(&*cell.header().name);
        let has_same_name = |existing: &Child| existing.cell.header().name == cell.header().name;
        let rehash = |existing: &Child| self.hasher.hash_one(&*existing.cell.header().name);
        match self.table.entry(hash, has_same_name, rehash) {
            Entry::Occupied(_) => false,
            Entry::Vacant(vacant) => {
                vacant.insert(Child {
                    cell: Arc::clone(cell),
                    history: None,
                });
                true
            }
        }
    }

    pub(crate) fn remove(&mut self, name: &str, id: ActorId) -> Option<Child> {
        let hash = self.hasher.hash_one(name);
        let found = self
            .table
            .find_entry(hash, |existing| existing.cell.header().id == id);
        let (child, _) = found.ok()?.remove();
        self.shrink();
        Some(child)
    }

    /// Gives back the memory of many that were there once.
    fn shrink(&mut self) {
        if self.table.capacity() > 64 && self.table.len() < self.table.capacity() / 8 {
            let hasher = &self.hasher;
            self.table
                .shrink_to_fit(|existing| hasher.hash_one(&*existing.cell.header().name));
        }
    }

    /// Takes out those of which `is_gone` is true; their names are free.
    #[must_use = "they are ended and dropped after the family's lock"]
    pub(crate) fn extract_if(
        &mut self,
        mut predicate: impl FnMut(&Arc<dyn AnyCell>) -> bool,
    ) -> Vec<Arc<dyn AnyCell>> {
        let removed = self.table.extract_if(|child| predicate(&child.cell));
        let removed = removed.map(|child| child.cell).collect();
        self.shrink();
        removed
    }

    pub(crate) fn find(&self, name: &str) -> Option<Arc<dyn AnyCell>> {
        let hash = self.hasher.hash_one(name);
        let found = self
            .table
            .find(hash, |existing| *existing.cell.header().name == *name);
        found.map(|child| Arc::clone(&child.cell))
    }

    /// The restarts by which a child is judged: its own, or those of all together. None, if it is
    /// gone.
    pub(crate) fn history_mut(&mut self, child: &CellHeader) -> &mut RestartHistory {
        if self.strategy.scope() != Scope::OneForOne {
            return &mut self.shared_history;
        }
        let hash = self.hasher.hash_one(&*child.name);
        match self
            .table
            .find_mut(hash, |existing| existing.cell.header().id == child.id)
        {
            Some(child) => child.history.get_or_insert_default(),
            None => &mut self.scratch_history,
        }
    }

    /// All children, in the order in which they were started.
    pub(crate) fn in_start_order(&self) -> Vec<Arc<dyn AnyCell>> {
        let mut children = self.unordered();
        children.sort_unstable_by_key(|child| child.header().id);
        children
    }

    /// All children, in any order.
    pub(crate) fn unordered(&self) -> Vec<Arc<dyn AnyCell>> {
        let children = self.table.iter();
        children.map(|child| Arc::clone(&child.cell)).collect()
    }

    /// The instance ends: what was going on among its children does not matter any more, and no
    /// instance is told of it.
    pub(crate) fn close(&mut self) -> DeferredDrop {
        self.closed = true;
        DeferredDrop {
            group_restart: self.group_restart.take(),
            deferred_failures: std::mem::take(&mut self.deferred_failures),
            signals: std::mem::take(&mut self.signals),
            escalated: self.escalated.take(),
        }
    }

    /// A new instance begins; it is not told of the last one's children.
    pub(crate) fn reopen(&mut self) {
        // A group that fails while all are stopped is done when the last of them has ended.
        debug_assert!(
            self.group_restart.is_none() && self.deferred_failures.is_empty(),
            "it was closed"
        );
        debug_assert!(
            self.signals.is_empty() && self.escalated.is_none(),
            "it was closed"
        );
        self.closed = false;
        self.shared_history = RestartHistory::default();
    }

    pub(crate) fn contains(&self, name: &str, id: ActorId) -> bool {
        self.find(name)
            .is_some_and(|existing| existing.header().id == id)
    }

    /// Notes that the actor has to fail for this; what comes back is not needed any more.
    #[must_use = "it is dropped after the family's lock"]
    pub(crate) fn escalate(&mut self, failure: Failure) -> Option<Failure> {
        if self.closed {
            return Some(failure);
        }
        self.escalated.replace(failure)
    }

    /// Keeps a signal for the hook. Restarts of one child are told once, with their number. What
    /// comes back is not needed any more.
    #[must_use = "it is dropped after the family's lock"]
    pub(crate) fn push_signal(&mut self, mut signal: Signal) -> Option<Signal> {
        if self.closed {
            return Some(signal);
        }
        if let Signal::ChildRestarted { path, failure, .. } = &mut signal {
            // Not beyond the end of an earlier child of that name.
            let pending = self.signals.iter_mut().rev().find(|existing| {
                matches!(existing, Signal::ChildRestarted { path: other_path, .. }
                    | Signal::ChildStopped { path: other_path, .. } if other_path == path)
            });
            if let Some(Signal::ChildRestarted {
                failure: last_failure,
                count: times,
                ..
            }) = pending
            {
                *times += 1;
                std::mem::swap(last_failure, failure);
                return Some(signal);
            }
        }
        self.signals.push_back(signal);
        None
    }
}
