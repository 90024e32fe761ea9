//! [`Losses`]: members that went together are told together.

use std::sync::Arc;
use std::time::Duration;

use super::machine::{Event, Gossip, Timer};
use super::member::Member;

/// Members that are down and that the node has not told of yet. When a rack or a network goes, what
/// stands on membership (who leads, what lies where) is to be planned once, and not for each of its
/// nodes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct DownEventBatch<A>(Vec<Arc<Member<A>>>);

impl<A> Default for DownEventBatch<A> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<A> DownEventBatch<A> {
    pub(super) fn push(&mut self, member: Arc<Member<A>>) {
        self.0.push(member);
    }
}

impl<A: Clone + Eq> Gossip<A> {
    /// Tells who is down. As long as others are suspected it waits for what becomes of them: two
    /// periods, and then no more.
    pub(super) fn flush_down_events(&mut self, now: Duration, force: bool) {
        if self.pending_down.0.is_empty() {
            return;
        }
        if !force && self.table.suspect_count() > 0 {
            if self.timers.get(&Timer::FlushDownEvents).is_none() {
                self.timers
                    .set(Timer::FlushDownEvents, now + self.config.probe_interval * 2);
            }
            return;
        }
        self.timers.cancel(&Timer::FlushDownEvents);
        let members = std::mem::take(&mut self.pending_down.0);
        self.emit(Event::Down(members));
    }
}
