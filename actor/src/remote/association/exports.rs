//! [`Lent`]: actors of this node that the other one may write to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng, SeedableRng};

use super::Association;
use super::barrier::DropBarrier;
use super::references::TypedActorId;
use crate::refs::WatcherId;
use crate::remote::flow_control::{Credit, CreditState, FlowControlError};
use crate::remote::wire::{ExportId, ReleaseCounts, StopMode};

/// The interface of an inlet to its line.
pub(in crate::remote) trait AnyInboundQueue: Send + Sync {
    /// Messages have come for the actor. They wait here until they are moved on.
    fn push(
        &self,
        batch: Bytes,
        amount: Credit,
        credit_state: CreditState,
        queue_time: Duration,
    ) -> Result<(), FlowControlError>;

    /// Moves what has landed into the mailbox, as far as there is room.
    fn flush(self: Arc<Self>);

    /// Tells the other side how many messages are handled, since each other one is a dead letter
    /// there when this node is lost. False until that is all that have come.
    fn report_progress(&self) -> bool;

    /// Drops all that is not in the mailbox yet, and counts it.
    fn discard(self: Arc<Self>);

    /// Holds something until all that has landed is in the mailbox.
    fn hold_barrier(&self, barrier: &Arc<DropBarrier>);

    /// The actor, as an `ActorRef<M>`.
    fn actor(&self) -> Box<dyn std::any::Any>;

    fn unwatch(&self, watcher: WatcherId);

    fn stop(&self, mode: StopMode);
}

/// Actors of this node that the other one may write to: until they end, or it has no reference to
/// them any more.
pub(in crate::remote) struct ExportTable {
    /// A stream of its own, from which nobody is told anything else.
    key_rng: ChaCha12Rng,
    exports: BTreeMap<ExportId, Export>,
    /// So that one that is sent twice is one.
    ids_by_actor: BTreeMap<TypedActorId, ExportId>,
    /// The ways into mailboxes, by the actors that have these. Each is here until all that has come
    /// that way is there, also when its loan is over.
    queues: BTreeMap<(WatcherId, ExportId), Arc<dyn AnyInboundQueue>>,
    /// Those of which no reference is left, and some messages are not handled.
    released: BTreeSet<ExportId>,
}

/// An actor that was lent. References to it may be under way in both directions, so both sides
/// count them, and it is given back when nothing is left on the way.
pub(in crate::remote) struct Export {
    /// Which actor it is, of whatever system; nobody asks that of the directory.
    actor_id: Option<TypedActorId>,
    owner: WatcherId,
    /// Who is told of its end.
    watcher_id: WatcherId,
    queue: Arc<dyn AnyInboundQueue>,
    /// How often it was written, less how often the other side has read and dropped it.
    sent_refs: i64,
    /// How often the other side has written it, less how often that was read here.
    returning_refs: i64,
}

impl ExportTable {
    pub(in crate::remote) fn new(seed: [u8; 32]) -> Self {
        Self {
            key_rng: ChaCha12Rng::from_seed(seed),
            exports: BTreeMap::new(),
            ids_by_actor: BTreeMap::new(),
            queues: BTreeMap::new(),
            released: BTreeSet::new(),
        }
    }

    /// The handle of an actor that is lent already, which is written once more.
    pub(in crate::remote) fn reexport(&mut self, id: &TypedActorId) -> Option<ExportId> {
        let export_id = *self.ids_by_actor.get(id)?;
        self.exports.get_mut(&export_id)?.sent_refs += 1;
        Some(export_id)
    }

    /// Lends an actor, which is written for the first time.
    pub(in crate::remote) fn insert(
        &mut self,
        id: TypedActorId,
        [owner, watcher_id]: [WatcherId; 2],
        number: u64,
        make_queue: impl FnOnce(ExportId) -> Arc<dyn AnyInboundQueue>,
    ) -> ExportId {
        let key = self.key_rng.next_u64();
        let export_id = ExportId { number, key };
        let queue = make_queue(export_id);
        self.queues.insert((owner, export_id), Arc::clone(&queue));
        let export = Export {
            actor_id: Some(id),
            owner,
            watcher_id,
            queue,
            sent_refs: 1,
            returning_refs: 0,
        };
        self.ids_by_actor.insert(id, export_id);
        self.exports.insert(export_id, export);
        export_id
    }

    /// Lends the actor that is known without having been written.
    pub(in crate::remote) fn insert_directory(
        &mut self,
        id: WatcherId,
        queue: Arc<dyn AnyInboundQueue>,
    ) {
        let export = Export {
            actor_id: None,
            owner: id,
            watcher_id: id,
            queue,
            sent_refs: 1,
            returning_refs: 0,
        };
        self.exports.insert(ExportId::DIRECTORY, export);
    }

    pub(in crate::remote) fn queue(
        &self,
        export_id: &ExportId,
    ) -> Option<Arc<dyn AnyInboundQueue>> {
        self.exports
            .get(export_id)
            .map(|export| Arc::clone(&export.queue))
    }

    /// The ways to all actors.
    pub(in crate::remote) fn queues(&self) -> Vec<Arc<dyn AnyInboundQueue>> {
        self.queues.values().cloned().collect()
    }

    /// All ways to an actor.
    pub(in crate::remote) fn queues_for(&self, owner: WatcherId) -> Vec<Arc<dyn AnyInboundQueue>> {
        let queues = self.queues.range((owner, ExportId::NULL)..);
        let queues = queues.take_while(|((queue_owner, _), _)| *queue_owner == owner);
        queues.map(|(_, queue)| Arc::clone(queue)).collect()
    }

    /// All that came by that way is in the mailbox.
    fn remove_queue(
        &mut self,
        owner: WatcherId,
        export_id: ExportId,
    ) -> Option<Arc<dyn AnyInboundQueue>> {
        self.queues.remove(&(owner, export_id))
    }

    /// Of which no reference is left. They are ended when all their messages are handled: one that
    /// is lent again before goes on in its places.
    pub(in crate::remote) const fn released_mut(&mut self) -> &mut BTreeSet<ExportId> {
        &mut self.released
    }

    /// A reference has come home.
    pub(in crate::remote) fn record_ref_returned(&mut self, export_id: &ExportId) {
        if let Some(export) = self.exports.get_mut(export_id) {
            // The other side can say any number.
            export.returning_refs = export.returning_refs.saturating_sub(1);
        }
    }

    /// The other side has no reference any more.
    pub(in crate::remote) fn apply_release(&mut self, export_id: &ExportId, counts: ReleaseCounts) {
        if let Some(export) = self.exports.get_mut(export_id) {
            export.sent_refs = export.sent_refs.saturating_sub_unsigned(counts.received);
            export.returning_refs = export.returning_refs.saturating_add(counts.sent_back);
        }
    }

    /// A reference was written that nobody reads.
    pub(in crate::remote) fn rollback_sent_ref(&mut self, export_id: &ExportId) {
        if let Some(export) = self.exports.get_mut(export_id) {
            export.sent_refs = export.sent_refs.saturating_sub(1);
        }
    }

    /// Whether a loan has no reference left on either side, or under way.
    pub(in crate::remote) fn is_unreferenced(&self, export_id: &ExportId) -> bool {
        let export = self.exports.get(export_id);
        export.is_some_and(|export| (export.sent_refs, export.returning_refs) == (0, 0))
    }

    /// Ends a loan if it is over.
    pub(in crate::remote) fn remove_if_unreferenced(
        &mut self,
        export_id: &ExportId,
    ) -> Option<Export> {
        if self.is_unreferenced(export_id) {
            self.remove(export_id)
        } else {
            None
        }
    }

    /// Ends a loan, which is to be dropped after the lock.
    pub(in crate::remote) fn remove(&mut self, export_id: &ExportId) -> Option<Export> {
        let export = self.exports.remove(export_id)?;
        export.actor_id.and_then(|id| self.ids_by_actor.remove(&id));
        Some(export)
    }

    pub(in crate::remote) fn len(&self) -> usize {
        self.exports.len()
    }

    /// Ends all of them, and hands out the ways there. Both are to be dropped after the lock.
    pub(in crate::remote) fn remove_all(&mut self) -> (Vec<Export>, Vec<Arc<dyn AnyInboundQueue>>) {
        self.ids_by_actor.clear();
        self.released.clear();
        let exports = std::mem::take(&mut self.exports).into_values().collect();
        let queues = std::mem::take(&mut self.queues).into_values();
        (exports, queues.collect())
    }
}

impl Export {
    /// Nobody there wants to know of its end any more.
    pub(in crate::remote) fn unwatch(&self) {
        self.queue.unwatch(self.watcher_id);
    }

    /// Forgets the way, once nothing is on it any more.
    pub(in crate::remote) fn remove_queue_when_drained(
        &self,
        export_id: ExportId,
        association: &Arc<Association>,
    ) {
        let (owner, association) = (self.owner, Arc::downgrade(association));
        self.queue.hold_barrier(&DropBarrier::new(move || {
            let queue = association
                .upgrade()
                .map(|association| association.exports.lock().remove_queue(owner, export_id));
            drop(queue);
        }));
    }
}
