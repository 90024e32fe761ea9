//! Batching of concurrent member failures into one event.

use std::sync::Arc;
use std::time::Duration;

use super::machine::{Gossip, MembershipEvent, Timer};
use super::member::Member;

/// Down members that have not been reported yet. Batching lets leader election and shard placement
/// react once to a rack or network failure, instead of once per node.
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
    /// Reports the pending down members, but first waits up to two probe intervals for outstanding
    /// suspicions to resolve.
    pub(super) fn flush_or_defer_down_events(&mut self, now: Duration) {
        if self.pending_down.0.is_empty() {
            return;
        }

        if self.table.suspect_count() == 0 {
            self.flush_down_events();
        } else if self.timers.get(&Timer::FlushDownEvents).is_none() {
            let deadline = now + self.config.probe_interval * 2;
            self.timers.set(Timer::FlushDownEvents, deadline);
        }
    }

    /// Emits the down members that have not been reported yet as one `MembershipEvent::Down`.
    pub(super) fn flush_down_events(&mut self) {
        if self.pending_down.0.is_empty() {
            return;
        }

        self.timers.cancel(&Timer::FlushDownEvents);
        let members = std::mem::take(&mut self.pending_down.0);
        self.emit(MembershipEvent::Down(members));
    }
}
