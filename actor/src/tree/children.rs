//! The children of one actor, with unique names and a defined start order.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};

use super::cell::AnyCell;
use super::cell_header::CellHeader;
use super::group_restart::GroupRestart;
use crate::failure::Failure;
use crate::id::ActorId;
use crate::mailbox::SupersededFlag;
use crate::signal::Signal;
use crate::supervision::{RestartHistory, Scope, Strategy};

type Child = Arc<dyn AnyCell>;

/// The children of one actor, and their supervision state.
///
/// The table is used only for lookups. Where order matters, children are sorted by ID, which
/// increases with each spawn.
pub(crate) struct Children {
    table: HashTable<Child>,
    /// The restart history of each child that has failed.
    histories: BTreeMap<ActorId, RestartHistory>,
    hasher: DefaultHashBuilder,
    pub(crate) strategy: Arc<Strategy>,
    /// The restart history of all children, for strategies that restart them as a group.
    pub(crate) shared_history: RestartHistory,
    /// A throwaway restart history, used in place of that of a child that has already terminated.
    scratch_history: RestartHistory,
    pub(crate) group_restart: Option<Box<GroupRestart>>,
    /// The `ChildRestarted` signals whose places are queued in the mailbox, by child.
    pub(crate) signals: BTreeMap<ActorId, Signal>,
    /// Suppresses the `ChildStopped` signals in the mailbox once their instance has stopped.
    pub(super) superseded: SupersededFlag,
    /// A child failure that was escalated, and that this actor must now fail with.
    pub(crate) escalated: Option<Failure>,
    /// Whether the instance is stopping, in which case signals and escalations are discarded.
    closed: bool,
    /// The children that have yet to be asked to stop, in start order.
    to_stop: Vec<Child>,
    /// The children that were asked last, all of which must terminate before the next are asked.
    stopping: Vec<Child>,
}

/// State removed from [`Children`] that must be dropped after the lock is released, because
/// failures contain user errors and cells contain user closures.
#[must_use = "drop this after releasing the `children` lock"]
pub(crate) struct DeferredDrop {
    _signals: BTreeMap<ActorId, Signal>,
    _escalated: Option<Failure>,
}

impl Children {
    pub(crate) fn new(strategy: Strategy) -> Self {
        Self {
            table: HashTable::new(),
            histories: BTreeMap::new(),
            hasher: DefaultHashBuilder::default(),
            strategy: Arc::new(strategy),
            shared_history: RestartHistory::default(),
            scratch_history: RestartHistory::default(),
            group_restart: None,
            signals: BTreeMap::new(),
            superseded: SupersededFlag::default(),
            escalated: None,
            closed: false,
            to_stop: Vec::new(),
            stopping: Vec::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Adds a child. Returns `false` if its name is already in use.
    pub(crate) fn insert(&mut self, cell: &Arc<dyn AnyCell>) -> bool {
        let hash = self.hasher.hash_one(&*cell.header().name);
        let has_same_name = |existing: &Child| existing.header().name == cell.header().name;
        let rehash = |existing: &Child| self.hasher.hash_one(&*existing.header().name);
        match self.table.entry(hash, has_same_name, rehash) {
            Entry::Occupied(_) => false,
            Entry::Vacant(vacant) => {
                vacant.insert(Arc::clone(cell));
                true
            }
        }
    }

    pub(crate) fn remove(&mut self, name: &str, id: ActorId) -> Option<Child> {
        let hash = self.hasher.hash_one(name);
        let entry = self
            .table
            .find_entry(hash, |existing| existing.header().id == id)
            .ok()?;

        let (child, _) = entry.remove();
        self.histories.remove(&id);
        self.shrink();

        Some(child)
    }

    /// Frees excess table capacity after many children have been removed.
    fn shrink(&mut self) {
        if self.table.capacity() > 64 && self.table.len() < self.table.capacity() / 8 {
            let hasher = &self.hasher;
            self.table
                .shrink_to_fit(|existing| hasher.hash_one(&*existing.header().name));
        }
    }

    /// Removes and returns the children that match `predicate`, in start order. This frees their
    /// names.
    #[must_use = "stop and drop these children after releasing the `children` lock"]
    pub(crate) fn extract_if(
        &mut self,
        mut predicate: impl FnMut(&Arc<dyn AnyCell>) -> bool,
    ) -> Vec<Arc<dyn AnyCell>> {
        let mut removed: Vec<_> = self.table.extract_if(|child| predicate(child)).collect();
        for child in &removed {
            self.histories.remove(&child.header().id);
        }

        removed.sort_unstable_by_key(|child| child.header().id);
        self.shrink();
        removed
    }

    pub(crate) fn find(&self, name: &str) -> Option<Arc<dyn AnyCell>> {
        let hash = self.hasher.hash_one(name);
        self.table
            .find(hash, |existing| *existing.header().name == *name)
            .cloned()
    }

    /// Returns the restart history that applies to `child`: the shared one if the children restart
    /// together and it has no intensity of its own. Returns a placeholder if it has been removed.
    pub(crate) fn history_mut(&mut self, child: &CellHeader) -> &mut RestartHistory {
        let own_intensity = child
            .settings()
            .and_then(|settings| settings.restarts.intensity);
        if self.strategy.scope() != Scope::OneForOne && own_intensity.is_none() {
            return &mut self.shared_history;
        }

        if self.contains(&child.name, child.id) {
            self.histories.entry(child.id).or_default()
        } else {
            &mut self.scratch_history
        }
    }

    /// Returns all children in start order.
    pub(crate) fn in_start_order(&self) -> Vec<Arc<dyn AnyCell>> {
        let mut children = self.unordered();
        children.sort_unstable_by_key(|child| child.header().id);
        children
    }

    /// Returns all children in arbitrary order.
    pub(crate) fn unordered(&self) -> Vec<Arc<dyn AnyCell>> {
        self.table.iter().cloned().collect()
    }

    /// Discards the pending escalation and signals because the instance is stopping. They are not
    /// delivered to a later instance.
    pub(crate) fn close(&mut self) -> DeferredDrop {
        self.closed = true;
        DeferredDrop {
            _signals: std::mem::take(&mut self.signals),
            _escalated: self.escalated.take(),
        }
    }

    /// Resets the supervision state for a new instance.
    pub(crate) fn reopen(&mut self) {
        debug_assert!(
            self.group_restart.is_none() || self.strategy.keeps_children,
            "no group restart may begin while the children are being stopped"
        );
        debug_assert!(
            self.signals.is_empty() && self.escalated.is_none(),
            "no signal or escalation may remain after `close`"
        );

        self.closed = false;
        self.histories.clear();
        self.shared_history = RestartHistory::default();
        std::mem::take(&mut self.superseded).store(true, Ordering::Release);
    }

    /// Queues all children for [`next_to_stop`](Self::next_to_stop).
    pub(super) fn plan_stop(&mut self) {
        debug_assert!(self.to_stop.is_empty(), "the last stop must have ended");
        self.to_stop = self.in_start_order();
    }

    /// Returns the children to stop now, which are none while earlier ones are still stopping.
    /// Moves those that have terminated to `terminated`, to be dropped outside the lock.
    pub(super) fn next_to_stop(&mut self, terminated: &mut Vec<Child>) -> Vec<Child> {
        loop {
            while let Some(last) = self.stopping.last() {
                if self.contains(&last.header().name, last.header().id) {
                    return Vec::new();
                }
                terminated.extend(self.stopping.pop());
            }

            let group_start = self.last_group_start();
            self.stopping = self.to_stop.split_off(group_start);

            let is_alive = |child: &Child| self.contains(&child.header().name, child.header().id);
            if self.stopping.is_empty() || self.stopping.iter().any(is_alive) {
                return self.stopping.clone();
            }
        }
    }

    /// Returns the index in `to_stop` of the first child that stops together with the last one.
    fn last_group_start(&self) -> usize {
        if self.strategy.stops_concurrently {
            return 0;
        }

        // Actors from values, such as connections, are many and rarely depend on each other.
        let trailing_values = self
            .to_stop
            .iter()
            .rev()
            .take_while(|child| child.header().is_value)
            .count();
        self.to_stop.len().saturating_sub(trailing_values.max(1))
    }

    pub(crate) fn contains(&self, name: &str, id: ActorId) -> bool {
        self.find(name)
            .is_some_and(|existing| existing.header().id == id)
    }

    /// Records an escalated failure. Returns the failure that was replaced or discarded, if any.
    #[must_use = "drop this after releasing the `children` lock"]
    pub(crate) fn escalate(&mut self, failure: Failure) -> Option<Failure> {
        if self.closed {
            return Some(failure);
        }
        self.escalated.replace(failure)
    }

    /// Queues the `ChildRestarted` signal of `child`, or merges it into one that is queued. Returns
    /// the signal if it was merged or discarded.
    #[must_use = "drop this after releasing the `children` lock"]
    pub(crate) fn push_signal(&mut self, child: ActorId, mut signal: Signal) -> Option<Signal> {
        if self.closed {
            return Some(signal);
        }

        if let Signal::ChildRestarted { failure, .. } = &mut signal
            && let Some(Signal::ChildRestarted {
                failure: last_failure,
                count,
                ..
            }) = self.signals.get_mut(&child)
        {
            *count += 1;
            std::mem::swap(last_failure, failure);
            return Some(signal);
        }

        self.signals.insert(child, signal);
        None
    }
}
