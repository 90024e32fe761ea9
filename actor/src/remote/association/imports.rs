//! [`ImportTable`]: the peer's actors to which this node has received references.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::batcher::{MessageBatcher, OutgoingMessage};
use super::forwarding::grants::GrantKey;
use super::forwarding::introductions::Origin;
use super::hop::Hop;
use super::remembered::Remembered;
use crate::dead_letters::Recipient;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{RefusalReason, Reservation, Waiters};
use crate::refs::{Watcher, WatcherId};
use crate::remote::flow_control::{CreditGrant, SendWindow};
use crate::remote::wire::{ExportId, Header, Packet, ReleaseCounts};
use crate::signal::{StopReason, Terminated};
use crate::sync::SpinLock;

/// The peer's actors to which this node has received references.
///
/// An actor has one entry for each message type with which it was received, and all of them have
/// the same local ID.
#[derive(Default)]
pub(in crate::remote) struct ImportTable {
    entries: BTreeMap<ExportId, ImportEntry>,
    /// So that a reference which arrives after its actor has terminated equals the earlier ones.
    terminated: Remembered<ExportId, ActorId, Import>,
}

struct ImportEntry {
    actor: Arc<Import>,
    /// The number of live references on this node to the remote actor.
    ref_count: usize,
    /// How many references to the remote actor this node has received from, and sent to, the
    /// actor's node. Reported to that node when the last local reference is dropped.
    release_counts: ReleaseCounts,
}

impl ImportTable {
    pub(in crate::remote) fn get(&self, export_id: &ExportId) -> Option<Arc<Import>> {
        self.entries
            .get(export_id)
            .map(|entry| Arc::clone(&entry.actor))
    }

    /// Returns the entries of the actor `number`. Its export IDs differ only in their keys.
    fn entries_of(&self, number: u64) -> impl Iterator<Item = &ImportEntry> {
        let ids = ExportId::all_with(number);
        self.entries.range(ids).map(|(_, entry)| entry)
    }

    /// Returns the local ID of the actor `number` at `path`, if this node has a reference to it.
    pub(in crate::remote) fn id_of_same_actor(
        &self,
        number: u64,
        path: &ActorPath,
    ) -> Option<ActorId> {
        if let Some((id, _)) = self.terminated.find(ExportId::all_with(number)) {
            return Some(id);
        }

        let entry = self.entries_of(number).next()?;

        // A node of an earlier release can give one number to actors of different systems.
        (entry.actor.recipient.path == *path).then_some(entry.actor.id)
    }

    /// Returns the other imports of the same actor as `import`.
    pub(in crate::remote) fn siblings(&self, import: &Import) -> Vec<Arc<Import>> {
        self.entries_of(import.export_id.number)
            .map(|entry| &entry.actor)
            .filter(|other| other.id == import.id && other.export_id != import.export_id)
            .cloned()
            .collect()
    }

    /// Counts another local reference to the import that is in use with the same grant, if any.
    pub(in crate::remote) fn share(
        &mut self,
        number: u64,
        key: GrantKey,
        fingerprint: u64,
    ) -> Option<Arc<Import>> {
        self.share_if(number, |import| import.is_granted(key, fingerprint))
    }

    /// Like [`share`](Self::share), for the grant of `import` if that has only one reference yet.
    pub(in crate::remote) fn share_older(&mut self, import: &Import) -> Option<Arc<Import>> {
        let origin = import.origin.as_ref()?;
        if self.entries.get(&import.export_id)?.ref_count > 1 {
            return None;
        }

        self.share_if(origin.number, |other| {
            other.export_id != import.export_id && other.is_granted(origin.key, import.fingerprint)
        })
    }

    fn share_if(
        &mut self,
        number: u64,
        is_wanted: impl Fn(&Import) -> bool,
    ) -> Option<Arc<Import>> {
        // The peer may already have removed an export that this node has released.
        let (_, entry) = self
            .entries
            .range_mut(ExportId::all_with(number))
            .find(|(_, entry)| entry.ref_count > 0 && is_wanted(&entry.actor))?;

        entry.ref_count += 1;
        Some(Arc::clone(&entry.actor))
    }

    /// Counts a received reference and returns its import, or `None` if it is not yet imported.
    pub(in crate::remote) fn record_ref_received(
        &mut self,
        export_id: &ExportId,
    ) -> Option<Arc<Import>> {
        let entry = self.entries.get_mut(export_id)?;
        entry.ref_count += 1;
        entry.release_counts.received += 1;
        Some(Arc::clone(&entry.actor))
    }

    /// Counts another local reference to `actor`.
    pub(in crate::remote) fn add_ref(&mut self, actor: &Arc<Import>) {
        if let Some(entry) = self.entry_of(actor) {
            entry.ref_count += 1;
        }
    }

    /// Returns the entry of `actor`, unless it has terminated. A later import can have its ID.
    fn entry_of(&mut self, actor: &Arc<Import>) -> Option<&mut ImportEntry> {
        let entry = self.entries.get_mut(&actor.export_id)?;
        Arc::ptr_eq(&entry.actor, actor).then_some(entry)
    }

    /// Adds an actor whose reference was received for the first time.
    pub(in crate::remote) fn insert(&mut self, actor: &Arc<Import>) {
        debug_assert!(
            !self.entries.contains_key(&actor.export_id),
            "the actor is already imported"
        );

        let entry = ImportEntry {
            actor: Arc::clone(actor),
            ref_count: 1,
            release_counts: ReleaseCounts {
                received: 1,
                sent_back: 0,
            },
        };

        self.entries.insert(actor.export_id, entry);
    }

    /// Records that a message to the peer contains a reference to the peer's own `actor`, and
    /// returns its export ID. Returns `None` if the actor has terminated.
    pub(in crate::remote) fn record_ref_sent_back(
        &mut self,
        actor: &Arc<Import>,
    ) -> Option<ExportId> {
        self.entry_of(actor)?.release_counts.sent_back += 1;
        Some(actor.export_id)
    }

    /// Stops counting one reference to the peer's actor `export_id` as sent to the peer, because
    /// the peer will never decode the message that contains it.
    pub(in crate::remote) fn rollback_sent_ref(&mut self, export_id: &ExportId) {
        if let Some(entry) = self.entries.get_mut(export_id) {
            entry.release_counts.sent_back -= 1;
        }
    }

    /// Decrements an imported actor's count of local references after one is dropped.
    pub(in crate::remote) fn drop_ref(&mut self, actor: &Arc<Import>) {
        if let Some(entry) = self.entry_of(actor) {
            entry.ref_count -= 1;
        }
    }

    /// Takes the numbers of references received and sent for a remote actor that has no local
    /// references left. The peer needs them to decide when to stop exporting the actor.
    ///
    /// The entry stays until the peer confirms that nothing is in flight, so that a reference that
    /// arrives in the meantime continues with the same flow control state.
    pub(in crate::remote) fn take_release_counts(
        &mut self,
        export_id: &ExportId,
    ) -> Option<ReleaseCounts> {
        let entry = self.entries.get_mut(export_id)?;

        // The directory is never released.
        if entry.ref_count > 0 || *export_id == ExportId::DIRECTORY {
            return None;
        }

        let counts = mem::take(&mut entry.release_counts);
        (counts != ReleaseCounts::default()).then_some(counts)
    }

    pub(in crate::remote) fn remove(&mut self, export_id: &ExportId) -> Option<Arc<Import>> {
        self.entries.remove(export_id).map(|entry| entry.actor)
    }

    /// Like [`remove`](Self::remove), and keeps the actor's ID while it has references.
    pub(in crate::remote) fn remove_terminated(
        &mut self,
        export_id: &ExportId,
    ) -> Option<Arc<Import>> {
        let import = self.remove(export_id)?;

        // Only the number of a granted actor is never given to another.
        if import.origin.is_some() {
            self.terminated
                .insert(*export_id, import.id, Arc::downgrade(&import));
        }
        Some(import)
    }

    pub(in crate::remote) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(in crate::remote) fn to_vec(&self) -> Vec<Arc<Import>> {
        self.entries
            .values()
            .map(|entry| Arc::clone(&entry.actor))
            .collect()
    }

    pub(in crate::remote) fn remove_all(&mut self) -> Vec<Arc<Import>> {
        mem::take(&mut self.entries)
            .into_values()
            .map(|entry| entry.actor)
            .collect()
    }
}

/// What a received reference says about its actor.
pub(in crate::remote) struct ActorInfo {
    /// The fingerprint of the message type.
    pub(in crate::remote) fingerprint: u64,
    pub(in crate::remote) recipient: Recipient,
    /// Whether the reference stands for the key of a sharded actor.
    pub(in crate::remote) is_sharded: bool,
}

impl ActorInfo {
    /// Describes an actor whose reference is never sent on.
    pub(in crate::remote) const fn untyped(recipient: Recipient) -> Self {
        Self {
            fingerprint: 0,
            recipient,
            is_sharded: false,
        }
    }
}

/// The local state of an actor on the peer, independent of its message type.
pub(in crate::remote) struct Import {
    /// The ID that the local system assigned to the actor.
    pub(in crate::remote) id: ActorId,
    pub(in crate::remote) export_id: ExportId,
    /// The fingerprint of the message type.
    pub(in crate::remote) fingerprint: u64,
    /// The actor's path on its own node, and its message type.
    pub(in crate::remote) recipient: Arc<Recipient>,
    pub(in crate::remote) is_sharded: bool,
    /// What another node needs to claim the actor, if its host has granted that.
    pub(in crate::remote) origin: Option<Origin>,
    state: SpinLock<ImportState>,
}

type Watchers = BTreeMap<WatcherId, Box<dyn FnOnce(Terminated) + Send>>;

struct ImportState {
    window: SendWindow,
    batcher: MessageBatcher,
    waiters: Waiters,
    watchers: Watchers,
    stop_reason: Option<StopReason>,
    /// Whether senders must wait because the link has too many unacknowledged bytes.
    is_backpressured: bool,
    claim: Option<PendingClaim>,
}

/// A claim that the peer has not answered yet.
struct PendingClaim {
    /// The forwarder's reference keeps the grant alive until then.
    _relay: Option<Arc<Hop>>,
}

impl ImportState {
    fn reserve(&mut self) -> bool {
        !self.is_backpressured && self.window.reserve()
    }
}

impl Import {
    pub(in crate::remote) fn new(
        id: ActorId,
        export_id: ExportId,
        info: ActorInfo,
        origin: Option<Origin>,
    ) -> Self {
        let state = ImportState {
            window: SendWindow::new(),
            batcher: MessageBatcher::default(),
            waiters: Waiters::default(),
            watchers: BTreeMap::new(),
            stop_reason: None,
            is_backpressured: false,
            claim: None,
        };

        Self {
            id,
            export_id,
            fingerprint: info.fingerprint,
            recipient: Arc::new(info.recipient),
            is_sharded: info.is_sharded,
            origin,
            state: SpinLock::new(state),
        }
    }

    /// Creates the import with which to claim the actor at `origin`, to which this one is a relay.
    /// `random` tells its export from all others of that actor.
    pub(in crate::remote) fn behind_relay(
        &self,
        id: ActorId,
        origin: &Origin,
        random: u64,
    ) -> Self {
        let export_id = ExportId {
            number: origin.number,
            key: random,
        };
        Self::new(id, export_id, self.info(), Some(origin.clone()))
    }

    /// Returns an import of the same actor under another ID, which belongs to no association.
    pub(in crate::remote) fn with_id(&self, id: ActorId) -> Self {
        Self::new(id, ExportId::NULL, self.info(), None)
    }

    pub(in crate::remote) fn info(&self) -> ActorInfo {
        ActorInfo {
            fingerprint: self.fingerprint,
            recipient: Recipient::clone(&self.recipient),
            is_sharded: self.is_sharded,
        }
    }

    /// Returns whether a reference with `key` and `fingerprint` allows what this import does.
    pub(in crate::remote) fn is_granted(&self, key: GrantKey, fingerprint: u64) -> bool {
        let matches = |origin: &Origin| origin.key.matches(key, fingerprint);
        self.fingerprint == fingerprint && self.origin.as_ref().is_some_and(matches)
    }

    /// Starts to accept messages, and keeps `relay` until the peer has answered the claim. Senders
    /// that already wait need [`admit_waiters`](Self::admit_waiters).
    pub(in crate::remote) fn start_claim(&self, relay: Option<Arc<Hop>>) {
        let mut state = self.state.lock();
        state.is_backpressured = false;
        state.claim = Some(PendingClaim { _relay: relay });
    }

    pub(in crate::remote) fn finish_claim(&self) {
        let claim = self.state.lock().claim.take();
        drop(claim);
    }

    pub(in crate::remote) fn is_being_claimed(&self) -> bool {
        self.state.lock().claim.is_some()
    }

    /// Reserves credit for `count` senders that had reserved it on a relay.
    pub(in crate::remote) fn take_over_reservations(&self, count: u64) {
        self.state.lock().window.add_reservations(count);
    }

    /// Assigns any available credit to waiting senders.
    pub(in crate::remote) fn admit_waiters(&self) {
        self.update(|_| ());
    }

    /// Makes the waiting senders poll again.
    pub(in crate::remote) fn wake_waiters(&self) {
        let waiting = self.state.lock().waiters.detach_wakers();
        waiting.into_iter().for_each(Waker::wake);
    }

    pub(in crate::remote) fn stop_reason(&self) -> Option<StopReason> {
        self.state.lock().stop_reason.clone()
    }

    pub(in crate::remote) fn is_terminated(&self) -> bool {
        self.state.lock().stop_reason.is_some()
    }

    /// Reserves credit for one message without waiting. Senders that already wait have priority.
    pub(in crate::remote) fn reserve(&self) -> Result<(), RefusalReason> {
        let mut state = self.state.lock();
        if state.stop_reason.is_some() {
            return Err(RefusalReason::Stopped);
        }

        if state.waiters.has_waiting() || !state.reserve() {
            return Err(RefusalReason::Full { may_wait: true });
        }

        Ok(())
    }

    pub(in crate::remote) fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        // Wakers can run user code, so clone before taking the lock and drop after releasing it.
        let mut waker = cx.waker().clone();

        let mut state = self.state.lock();
        if state.stop_reason.is_some() {
            drop(state);
            self.release(reservation);
            return Poll::Ready(Err(RefusalReason::Stopped));
        }

        let has_credit = match *reservation {
            Reservation::Granted => true,
            Reservation::Waiting(waiter_id) => {
                state.waiters.update_waker(waiter_id, &mut waker);
                state.waiters.claim(waiter_id)
            }
            Reservation::Idle | Reservation::AlwaysWait => {
                let has_credit = !state.waiters.has_waiting() && state.reserve();
                if !has_credit {
                    let waker = mem::replace(&mut waker, Waker::noop().clone());
                    *reservation = Reservation::Waiting(state.waiters.enqueue(waker));
                }

                has_credit
            }
        };
        drop(state);

        if !has_credit {
            return Poll::Pending;
        }

        *reservation = Reservation::Granted;
        Poll::Ready(Ok(()))
    }

    /// Returns unused reserved credit to the send window, or cancels the wait for credit.
    pub(in crate::remote) fn release(&self, reservation: &mut Reservation) {
        let removed_waker = self.update(|state| {
            let (is_reserved, waker) = match mem::take(reservation) {
                Reservation::Granted => (true, None),
                Reservation::Waiting(waiter_id) => state.waiters.remove(waiter_id),
                Reservation::Idle | Reservation::AlwaysWait => (false, None),
            };

            if is_reserved {
                state.window.release();
            }

            waker
        });

        // Dropping a waker can run user code, so it happens after the lock is released.
        drop(removed_waker);
    }

    /// Appends `message` to the current batch, consuming reserved credit.
    ///
    /// If the message starts a new batch, calls `notify_link`, which must make the link call
    /// [`take_packet`](Self::take_packet). The call happens under the lock. Otherwise another
    /// sender could append to the batch, and its next packet, such as its termination, could
    /// overtake it.
    pub(in crate::remote) fn enqueue<T>(
        &self,
        message: &OutgoingMessage<'_>,
        notify_link: impl FnOnce() -> T,
    ) -> Option<T> {
        self.update(|state| {
            let starts_batch = state.batcher.push(message, &mut state.window);
            if starts_batch {
                Some(notify_link())
            } else {
                None
            }
        })
    }

    /// Closes the current batch, so that later messages go into a new one.
    pub(in crate::remote) fn seal_batch(&self) {
        self.state.lock().batcher.seal();
    }

    /// Removes the oldest batch and returns it as a packet.
    pub(in crate::remote) fn take_packet(&self) -> Option<Packet> {
        let batch = self.state.lock().batcher.pop()?;
        let header = Header::Messages {
            to: self.export_id,
            credit_state: batch.credit_state,
            queued_micros: 0,
        };

        Some(Packet {
            message_count: batch.message_count,
            descriptors: batch.descriptors.into(),
            recipient: Some(Arc::clone(&self.recipient)),
            is_reliable: batch.is_reliable,
            ..Packet::new(header, batch.body.into())
        })
    }

    /// Refunds the flow control credit of messages that were lost in transit.
    pub(in crate::remote) fn refund(&self, messages: u16, bytes: u32) {
        self.update(|state| state.window.refund(messages.into(), bytes.into()));
    }

    /// Applies a credit grant from the peer.
    pub(in crate::remote) fn apply_grant(&self, grant: CreditGrant) {
        self.update(|state| state.window.apply_grant(grant));
    }

    /// Blocks or unblocks senders, regardless of the available credit.
    pub(in crate::remote) fn set_backpressure(&self, is_backpressured: bool) {
        self.update(|state| state.is_backpressured = is_backpressured);
    }

    /// Applies `f` to the state, then assigns any available credit to waiting senders.
    fn update<T>(&self, f: impl FnOnce(&mut ImportState) -> T) -> T {
        let mut granted = Vec::new();
        let result = {
            let state = &mut *self.state.lock();
            let result = f(state);
            while state.waiters.has_waiting() && state.reserve() {
                granted.extend(state.waiters.grant());
            }

            result
        };

        granted.into_iter().for_each(Waker::wake);
        result
    }

    /// Returns the number of messages that were sent but are not yet reported as handled.
    pub(in crate::remote) fn in_flight(&self) -> u64 {
        // The directory only receives asks, and their callers already get an error.
        if self.export_id == ExportId::DIRECTORY {
            return 0;
        }

        let state = self.state.lock();
        state.window.in_flight().saturating_sub(state.batcher.len())
    }

    /// Marks the actor as terminated or lost and wakes the senders that wait for credit. Returns
    /// the watchers, which the caller must notify.
    pub(in crate::remote) fn terminate(&self, reason: &StopReason) -> Watchers {
        let mut state = self.state.lock();
        state.stop_reason.get_or_insert_with(|| reason.clone());
        let waiting = state.waiters.take_all_wakers();
        let watchers = mem::take(&mut state.watchers);
        let claim = state.claim.take();
        drop(state);

        drop(claim);
        waiting.into_iter().for_each(Waker::wake);
        watchers
    }

    /// Like [`terminate`](Self::terminate), and notifies the watchers at once.
    pub(in crate::remote) fn terminate_now(&self, reason: &StopReason) {
        for notify in self.terminate(reason).into_values() {
            notify(self.terminated_signal(reason.clone()));
        }
    }

    pub(in crate::remote) fn watch(&self, watcher: Watcher) {
        // Callbacks are neither called nor dropped under the lock, because both can run other code.
        let mut state = self.state.lock();
        let Some(reason) = state.stop_reason.clone() else {
            let replaced = state.watchers.insert(watcher.id, watcher.callback);
            drop(state);
            drop(replaced);
            return;
        };

        drop(state);
        (watcher.callback)(self.terminated_signal(reason));
    }

    pub(in crate::remote) fn unwatch(&self, watcher: WatcherId) {
        let removed = self.state.lock().watchers.remove(&watcher);
        drop(removed);
    }

    pub(in crate::remote) fn terminated_signal(&self, reason: StopReason) -> Terminated {
        Terminated {
            id: self.id,
            path: self.recipient.path.clone(),
            reason,
        }
    }
}
