//! [`Mover`]: what the instances of sharded actors report to the router of their type.

use std::any::Any;
use std::sync::Arc;

use super::cell::AnyCell;
use super::cell_header::CellHeader;

/// Moves the children of one supervisor between nodes. Each child calls it from its own task.
pub(crate) trait Mover: Send + Sync {
    /// Returns whether the actors take their state along.
    fn moves_state(&self) -> bool;

    /// Gives a new instance the state that an earlier one has left, if any. Runs user code.
    fn restore(&self, actor: &CellHeader, instance: &mut dyn Any);

    /// Keeps the state of an instance that has stopped for a move.
    fn save(self: Arc<Self>, actor: &CellHeader, instance: &mut dyn Any);

    /// Tells the watchers of `actor` that its state is lost.
    fn lose(&self, actor: &CellHeader);

    /// Takes back the `VecDeque` of envelopes that `actor` had stashed, to deliver them again.
    fn take_back(self: Arc<Self>, actor: &Arc<dyn AnyCell>, envelopes: Box<dyn Any + Send>);
}

impl CellHeader {
    /// Makes `mover` responsible for the children of this actor.
    #[cfg(feature = "remote")]
    pub(crate) fn set_mover(&self, mover: std::sync::Weak<dyn Mover>) {
        let is_first = self.links().mover.set(Box::new(mover)).is_ok();
        debug_assert!(is_first, "a set of keyed actors has one router");
    }

    /// Returns what moves this actor, if it is sharded.
    pub(crate) fn mover(&self) -> Option<Arc<dyn Mover>> {
        let parent = self.parent.as_ref().filter(|_| self.is_keyed)?;
        parent.header().used_links()?.mover.get()?.upgrade()
    }

    /// Returns what moves this actor, if it is sharded and takes its state along.
    pub(crate) fn state_mover(&self) -> Option<Arc<dyn Mover>> {
        self.mover().filter(|mover| mover.moves_state())
    }
}
