//! [`ExportTable`]: the local actors to which the peer may send messages.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng, SeedableRng};

use super::Association;
use super::any_ref::{AnyRef, Exportable};
use super::drop_barrier::DropBarrier;
use super::forwarding::grants::GrantedActor;
use super::forwarding::introductions::Introduction;
use super::ref_counting::TypedActorId;
use crate::dead_letters::Recipient;
use crate::refs::WatcherId;
use crate::remote::flow_control::{Credit, CreditState, FlowControlError};
use crate::remote::wire::{ExportId, ReleaseCounts, StopMode};

/// The number of terminated actors whose names are kept for dead letters. The peer stops sending to
/// one within a round trip.
const MAX_TERMINATED: usize = 1024;

/// The operations that an association needs on the inbound queue of an exported actor.
pub(in crate::remote) trait AnyInboundQueue: Send + Sync {
    /// Buffers a received batch until it is flushed. Fails if the batch exceeds the granted credit.
    fn push(
        &self,
        batch: Bytes,
        amount: Credit,
        credit_state: CreditState,
        queue_time: Duration,
    ) -> Result<(), FlowControlError>;

    /// Moves buffered messages into the mailbox, as far as its capacity allows.
    fn flush(self: Arc<Self>);

    /// Reports the number of handled messages to the peer, which records all others as dead letters
    /// if this node is lost. Returns `true` once every received message is reported as handled.
    fn report_progress(&self) -> bool;

    /// Drops all messages that are not yet in the mailbox and records them as dead letters.
    fn discard(self: Arc<Self>);

    /// Keeps a clone of `barrier`, which delays its action, until all currently buffered messages
    /// are in the mailbox.
    fn hold_barrier(&self, barrier: &Arc<DropBarrier>);

    /// Returns the actor as its dead letters describe it.
    fn recipient(&self) -> Recipient;

    /// Delivers nothing until the last clone of the result is dropped. Barriers wait for that too.
    fn close_gate(self: Arc<Self>) -> Arc<DropBarrier>;

    fn is_gated(&self) -> bool;

    fn unwatch(&self, watcher: WatcherId);

    fn stop(&self, mode: StopMode);
}

/// The local actors to which the peer may send messages. An entry lasts until the actor terminates
/// or the peer releases its last reference.
pub(in crate::remote) struct ExportTable {
    /// Generates the random part of each export ID, which keeps the peer from guessing IDs. Used
    /// for nothing else, so that no other random value reveals its state.
    key_rng: ChaCha12Rng,
    exports: BTreeMap<ExportId, Export>,
    /// The reverse index, so that an actor that is exported twice keeps one ID.
    ids_by_actor: BTreeMap<TypedActorId, ExportId>,
    /// The inbound queues, by the actor that owns the mailbox. A queue stays here until it is
    /// drained, even after its export is removed.
    queues: BTreeMap<(WatcherId, ExportId), Arc<dyn AnyInboundQueue>>,
    /// Exports that are unreferenced but still have unhandled messages.
    released: BTreeSet<ExportId>,
    /// The actors that have terminated last, newest first.
    terminated: VecDeque<TerminatedExport>,
}

struct TerminatedExport {
    id: ExportId,
    recipient: Arc<Recipient>,
    /// The export of an actor that has terminated already ends before its reference is encoded.
    introduction: Option<Introduction>,
}

/// An exported actor. References to it can be in flight in both directions, so both nodes count
/// them, and the export is removed only when both counts are zero.
pub(in crate::remote) struct Export {
    /// The actor. `None` for the directory, whose reference is never sent.
    actor: Option<AnyRef>,
    /// The actor's grant, if the peer can use one.
    grant: Option<Grant>,
    /// Holds back the messages of a claimed export until the peer opens it.
    gate: Option<Arc<DropBarrier>>,
    owner: WatcherId,
    /// The ID under which the association watches the actor.
    watcher_id: WatcherId,
    queue: Arc<dyn AnyInboundQueue>,
    /// References sent to the peer, minus those that the peer has received and released.
    sent_refs: i64,
    /// The number of references to this local actor that are in flight from the peer: those that
    /// the peer reports having put in messages to this node, minus those received.
    returning_refs: i64,
}

struct Grant {
    granted: Arc<GrantedActor>,
    introduction: Introduction,
}

impl ExportTable {
    pub(in crate::remote) fn new(seed: [u8; 32]) -> Self {
        Self {
            key_rng: ChaCha12Rng::from_seed(seed),
            exports: BTreeMap::new(),
            ids_by_actor: BTreeMap::new(),
            queues: BTreeMap::new(),
            released: BTreeSet::new(),
            terminated: VecDeque::new(),
        }
    }

    /// Counts another sent reference to an actor that is already exported, and returns its ID.
    pub(in crate::remote) fn reexport(&mut self, id: &TypedActorId) -> Option<ExportId> {
        let export_id = *self.ids_by_actor.get(id)?;
        self.exports.get_mut(&export_id)?.sent_refs += 1;
        Some(export_id)
    }

    /// Returns the number of an export of `actor`, with any message type.
    pub(in crate::remote) fn number_of(&self, actor: WatcherId) -> Option<u64> {
        let (_, export_id) = self
            .ids_by_actor
            .range(TypedActorId::all_of(actor))
            .next()?;
        Some(export_id.number)
    }

    /// Returns an ID for another export of the actor `number`.
    pub(in crate::remote) fn new_id(&mut self, number: u64) -> ExportId {
        let key = self.key_rng.next_u64();
        ExportId { number, key }
    }

    /// Adds an export, which is from now on the one that is sent for its actor. An earlier one
    /// exists only if the peer has claimed this one.
    pub(in crate::remote) fn insert(&mut self, export_id: ExportId, export: Export) {
        debug_assert!(!self.exports.contains_key(&export_id), "the ID is in use");

        self.queues
            .insert((export.owner, export_id), Arc::clone(&export.queue));
        if let Some(actor) = &export.actor {
            self.ids_by_actor
                .insert(TypedActorId::of(actor.get()), export_id);
        }
        self.exports.insert(export_id, export);
    }

    /// Exports the directory, which the peer can address without having received a reference.
    pub(in crate::remote) fn insert_directory(
        &mut self,
        id: WatcherId,
        queue: Arc<dyn AnyInboundQueue>,
    ) {
        let export = Export {
            actor: None,
            grant: None,
            gate: None,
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

    pub(in crate::remote) fn actor(&self, export_id: &ExportId) -> Option<AnyRef> {
        self.exports.get(export_id)?.actor.clone()
    }

    pub(in crate::remote) fn introduction(&self, export_id: &ExportId) -> Option<Introduction> {
        match self.exports.get(export_id) {
            Some(export) => export.introduction(),
            None => self.find_terminated(*export_id)?.introduction.clone(),
        }
    }

    fn grants(&self) -> impl Iterator<Item = &Grant> {
        self.exports
            .values()
            .filter_map(|export| export.grant.as_ref())
    }

    pub(in crate::remote) fn granted_actors(&self) -> Vec<Arc<GrantedActor>> {
        self.grants()
            .map(|grant| Arc::clone(&grant.granted))
            .collect()
    }

    /// Returns whether the peer may still reach an actor of another node through this one.
    pub(in crate::remote) fn has_relays(&self) -> bool {
        self.grants()
            .any(|grant| matches!(grant.introduction, Introduction::Forwarded(_)))
    }

    pub(in crate::remote) fn set_gate(&mut self, export_id: &ExportId, gate: Arc<DropBarrier>) {
        if let Some(export) = self.exports.get_mut(export_id) {
            export.gate = Some(gate);
        }
    }

    /// Takes the gate of a claimed export. The caller must drop it after releasing the lock.
    pub(in crate::remote) fn take_gate(
        &mut self,
        export_id: &ExportId,
    ) -> Option<(Arc<DropBarrier>, Arc<GrantedActor>)> {
        let export = self.exports.get_mut(export_id)?;
        let granted = Arc::clone(&export.grant.as_ref()?.granted);
        Some((export.gate.take()?, granted))
    }

    /// Like [`take_gate`](Self::take_gate), for all exports.
    pub(in crate::remote) fn take_gates(&mut self) -> Vec<Arc<DropBarrier>> {
        self.exports
            .values_mut()
            .filter_map(|export| export.gate.take())
            .collect()
    }

    /// Returns the inbound queues of all exports of the same actor as `export_id`.
    pub(in crate::remote) fn queues_of_same_actor(
        &self,
        export_id: ExportId,
    ) -> Vec<Arc<dyn AnyInboundQueue>> {
        self.exports
            .range(ExportId::all_with(export_id.number))
            .map(|(_, export)| Arc::clone(&export.queue))
            .collect()
    }

    /// Returns the inbound queues of all actors.
    pub(in crate::remote) fn queues(&self) -> Vec<Arc<dyn AnyInboundQueue>> {
        self.queues.values().cloned().collect()
    }

    /// Returns all inbound queues that deliver to the mailbox of `owner`.
    pub(in crate::remote) fn queues_for(&self, owner: WatcherId) -> Vec<Arc<dyn AnyInboundQueue>> {
        self.queues
            .range((owner, ExportId::NULL)..)
            .take_while(|((queue_owner, _), _)| *queue_owner == owner)
            .map(|(_, queue)| Arc::clone(queue))
            .collect()
    }

    /// Unregisters and returns the drained inbound queue of an exported actor.
    fn remove_queue(
        &mut self,
        owner: WatcherId,
        export_id: ExportId,
    ) -> Option<Arc<dyn AnyInboundQueue>> {
        self.queues.remove(&(owner, export_id))
    }

    /// Returns the exports that the peer no longer references, which are removed once all their
    /// messages are handled. An actor that is exported again before then keeps its flow control
    /// state.
    pub(in crate::remote) const fn released_mut(&mut self) -> &mut BTreeSet<ExportId> {
        &mut self.released
    }

    /// Records that a message from the peer contained a reference to the local actor `export_id`.
    pub(in crate::remote) fn record_ref_returned(&mut self, export_id: &ExportId) {
        if let Some(export) = self.exports.get_mut(export_id) {
            // Saturating, because the counts come from the peer and are untrusted.
            export.returning_refs = export.returning_refs.saturating_sub(1);
        }
    }

    /// Updates an export's reference counts with the `counts` that the peer reported when it
    /// dropped its last reference to the actor.
    pub(in crate::remote) fn apply_release(&mut self, export_id: &ExportId, counts: ReleaseCounts) {
        if let Some(export) = self.exports.get_mut(export_id) {
            export.sent_refs = export.sent_refs.saturating_sub_unsigned(counts.received);
            export.returning_refs = export.returning_refs.saturating_add(counts.sent_back);
        }
    }

    /// Stops counting one reference to the local actor `export_id` as sent, because the peer will
    /// never decode the message that contains it.
    pub(in crate::remote) fn rollback_sent_ref(&mut self, export_id: &ExportId) {
        if let Some(export) = self.exports.get_mut(export_id) {
            export.sent_refs = export.sent_refs.saturating_sub(1);
        }
    }

    /// Returns `true` if the peer holds no reference to the export and none is in flight.
    pub(in crate::remote) fn is_unreferenced(&self, export_id: &ExportId) -> bool {
        self.exports
            .get(export_id)
            .is_some_and(|export| export.sent_refs == 0 && export.returning_refs == 0)
    }

    /// Removes and returns the export if it is unreferenced.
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

    /// Removes an export. The caller must drop it after releasing the table's lock.
    pub(in crate::remote) fn remove(&mut self, export_id: &ExportId) -> Option<Export> {
        let export = self.exports.remove(export_id)?;
        if let Some(actor) = &export.actor
            && let Entry::Occupied(sent) = self.ids_by_actor.entry(TypedActorId::of(actor.get()))
            && sent.get() == export_id
        {
            sent.remove();
        }

        Some(export)
    }

    /// Like [`remove`](Self::remove), for an actor that has terminated, to which messages may still
    /// be in flight.
    pub(in crate::remote) fn remove_terminated(&mut self, export_id: ExportId) -> Option<Export> {
        let export = self.remove(&export_id)?;

        self.terminated.truncate(MAX_TERMINATED - 1);
        self.terminated.push_front(TerminatedExport {
            id: export_id,
            recipient: Arc::new(export.queue.recipient()),
            introduction: export.introduction(),
        });

        Some(export)
    }

    /// Returns the actor that had the ID `export_id`, if it has terminated recently.
    pub(in crate::remote) fn terminated(&self, export_id: ExportId) -> Option<Arc<Recipient>> {
        Some(Arc::clone(&self.find_terminated(export_id)?.recipient))
    }

    fn find_terminated(&self, export_id: ExportId) -> Option<&TerminatedExport> {
        self.terminated.iter().find(|export| export.id == export_id)
    }

    pub(in crate::remote) fn len(&self) -> usize {
        self.exports.len()
    }

    /// Removes all exports and queues. The caller must drop them after releasing the table's lock.
    pub(in crate::remote) fn remove_all(&mut self) -> (Vec<Export>, Vec<Arc<dyn AnyInboundQueue>>) {
        self.ids_by_actor.clear();
        self.released.clear();

        let exports = std::mem::take(&mut self.exports).into_values().collect();
        let queues = std::mem::take(&mut self.queues).into_values().collect();
        (exports, queues)
    }
}

impl Export {
    /// Creates an export to which the peer has one reference.
    pub(in crate::remote) fn new(
        actor: &dyn Exportable,
        watcher_id: WatcherId,
        queue: Arc<dyn AnyInboundQueue>,
        granted: Option<Arc<GrantedActor>>,
    ) -> Self {
        let grant = granted.map(|granted| {
            granted.add_queue(&queue);
            Grant {
                introduction: Introduction::of(actor, &granted),
                granted,
            }
        });

        let port = actor.port();
        Self {
            actor: Some(actor.to_any_ref()),
            grant,
            gate: None,
            owner: WatcherId::new(port.environment(), port.owner_id()),
            watcher_id,
            queue,
            sent_refs: 1,
            returning_refs: 0,
        }
    }

    fn introduction(&self) -> Option<Introduction> {
        Some(self.grant.as_ref()?.introduction.clone())
    }

    /// Stops watching the actor on behalf of the peer.
    pub(in crate::remote) fn unwatch(&self) {
        self.queue.unwatch(self.watcher_id);
    }

    /// Removes the export's inbound queue from the table once it is drained.
    pub(in crate::remote) fn remove_queue_when_drained(
        &self,
        export_id: ExportId,
        association: &Arc<Association>,
    ) {
        let owner = self.owner;
        let association = Arc::downgrade(association);

        self.queue.hold_barrier(&DropBarrier::new(move || {
            let queue = association
                .upgrade()
                .map(|association| association.exports.lock().remove_queue(owner, export_id));
            // The queue holds the actor and its messages, so it is dropped after the lock is
            // released.
            drop(queue);
        }));
    }
}
