//! [`ImportTable`]: actors of the other node of which this one knows.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::references::TypedActorId;
use super::send_buffer::{OutgoingMessage, SendBuffer};
use crate::dead_letters::Recipient;
use crate::id::ActorId;
use crate::mailbox::{RefusalReason, Reservation, Waiters};
use crate::refs::{Watcher, WatcherId};
use crate::remote::flow_control::{CreditGrant, SendWindow};
use crate::remote::wire::{ExportId, Header, Packet, ReleaseCounts};
use crate::signal::{StopReason, Terminated};
use crate::sync::Mutex;

/// Actors of the other node of which this one knows.
#[derive(Default)]
pub(in crate::remote) struct ImportTable {
    entries: BTreeMap<ExportId, ImportEntry>,
    ids_by_actor: BTreeMap<TypedActorId, ExportId>,
}

struct ImportEntry {
    id: TypedActorId,
    actor: Arc<Import>,
    /// How many references there are.
    ref_count: usize,
    /// What the other side is to be told when the last one is gone.
    release_counts: ReleaseCounts,
}

impl ImportTable {
    pub(in crate::remote) fn get(&self, export_id: &ExportId) -> Option<Arc<Import>> {
        self.entries
            .get(export_id)
            .map(|entry| Arc::clone(&entry.actor))
    }

    /// The actor of a reference that has come in, if it is known.
    pub(in crate::remote) fn record_ref_received(
        &mut self,
        export_id: &ExportId,
    ) -> Option<Arc<Import>> {
        let entry = self.entries.get_mut(export_id)?;
        entry.ref_count += 1;
        entry.release_counts.received += 1;
        Some(Arc::clone(&entry.actor))
    }

    /// There is one more reference to an actor.
    pub(in crate::remote) fn add_ref(&mut self, actor: &Import) {
        if let Some(entry) = self.entries.get_mut(&actor.export_id) {
            entry.ref_count += 1;
        }
    }

    /// One that was not known.
    pub(in crate::remote) fn insert(&mut self, id: TypedActorId, actor: &Arc<Import>) {
        let entry = ImportEntry {
            id,
            actor: Arc::clone(actor),
            ref_count: 1,
            release_counts: ReleaseCounts {
                received: 1,
                sent_back: 0,
            },
        };
        self.ids_by_actor.insert(id, actor.export_id);
        self.entries.insert(actor.export_id, entry);
    }

    /// The handle of an actor whose reference is written home.
    pub(in crate::remote) fn record_ref_sent_back(
        &mut self,
        id: &TypedActorId,
    ) -> Option<ExportId> {
        let export_id = *self.ids_by_actor.get(id)?;
        self.entries.get_mut(&export_id)?.release_counts.sent_back += 1;
        Some(export_id)
    }

    /// A reference was written home that nobody reads.
    pub(in crate::remote) fn rollback_sent_ref(&mut self, export_id: &ExportId) {
        if let Some(entry) = self.entries.get_mut(export_id) {
            entry.release_counts.sent_back -= 1;
        }
    }

    /// A reference was dropped.
    pub(in crate::remote) fn drop_ref(&mut self, actor: &Arc<Import>) {
        let entry = self.entries.get_mut(&actor.export_id);
        if let Some(entry) = entry.filter(|entry| Arc::ptr_eq(&entry.actor, actor)) {
            entry.ref_count -= 1;
        }
    }

    /// What the other side is to be told of an actor to which there is no reference any more. It is
    /// known until that side says that nothing is left on the way: with another reference that
    /// comes meanwhile its places go on where they were.
    pub(in crate::remote) fn take_release_counts(
        &mut self,
        export_id: &ExportId,
    ) -> Option<ReleaseCounts> {
        let entry = self.entries.get_mut(export_id)?;
        // The directory is always there.
        let is_unreferenced = entry.ref_count == 0 && *export_id != ExportId::DIRECTORY;
        let counts = is_unreferenced.then(|| mem::take(&mut entry.release_counts))?;
        (counts != ReleaseCounts::default()).then_some(counts)
    }

    pub(in crate::remote) fn remove(&mut self, export_id: &ExportId) -> Option<Arc<Import>> {
        let entry = self.entries.remove(export_id)?;
        self.ids_by_actor.remove(&entry.id);
        Some(entry.actor)
    }

    pub(in crate::remote) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(in crate::remote) fn to_vec(&self) -> Vec<Arc<Import>> {
        let entries = self.entries.values();
        entries.map(|entry| Arc::clone(&entry.actor)).collect()
    }

    pub(in crate::remote) fn remove_all(&mut self) -> Vec<Arc<Import>> {
        self.ids_by_actor.clear();
        let entries = mem::take(&mut self.entries).into_values();
        entries.map(|entry| entry.actor).collect()
    }
}

/// An actor of the other node, whatever its messages are.
pub(in crate::remote) struct Import {
    /// As this node numbers it.
    pub(in crate::remote) id: ActorId,
    pub(in crate::remote) export_id: ExportId,
    /// Its path on its own node, and its message type.
    pub(in crate::remote) recipient: Arc<Recipient>,
    state: Mutex<ImportState>,
}

type Watchers = BTreeMap<WatcherId, Box<dyn FnOnce(Terminated) + Send>>;

struct ImportState {
    window: SendWindow,
    send_buffer: SendBuffer,
    waiters: Waiters,
    watchers: Watchers,
    stop_reason: Option<StopReason>,
    /// Whether senders wait, since its node takes less than is written to it.
    is_backpressured: bool,
}

impl ImportState {
    fn reserve(&mut self) -> bool {
        !self.is_backpressured && self.window.reserve()
    }
}

impl Import {
    pub(in crate::remote) fn new(id: ActorId, export_id: ExportId, recipient: Recipient) -> Self {
        let state = ImportState {
            window: SendWindow::new(),
            send_buffer: SendBuffer::default(),
            waiters: Waiters::default(),
            watchers: BTreeMap::new(),
            stop_reason: None,
            is_backpressured: false,
        };
        Self {
            id,
            export_id,
            recipient: Arc::new(recipient),
            state: Mutex::new(state),
        }
    }

    pub(in crate::remote) fn is_terminated(&self) -> bool {
        self.state.lock().stop_reason.is_some()
    }

    /// Reserves a place now or not at all; who waits for one goes first.
    pub(in crate::remote) fn reserve(&self) -> Result<(), RefusalReason> {
        let mut state = self.state.lock();
        if state.stop_reason.is_some() {
            return Err(RefusalReason::Stopped);
        }
        match !state.waiters.has_waiting() && state.reserve() {
            true => Ok(()),
            false => Err(RefusalReason::Full { may_wait: true }),
        }
    }

    pub(in crate::remote) fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        // Wakers can be the user's code: cloned before the lock, dropped after it.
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

    /// Gives back a place, or the wait for one.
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
        drop(removed_waker);
    }

    /// Writes a message in a reserved place. Where it begins a bundle, `announce` has to tell the
    /// link to [take](Self::take) one. That is done under the lock: else another sender could add
    /// to the bundle, and what it says next, such as that it has ended, would leave first.
    pub(in crate::remote) fn enqueue<T>(
        &self,
        message: &OutgoingMessage<'_>,
        notify_link: impl FnOnce() -> T,
    ) -> Option<T> {
        self.update(|state| {
            state
                .send_buffer
                .push(message, &mut state.window)
                .then(notify_link)
        })
    }

    /// Lets nothing that is written from now on leave with what was before.
    pub(in crate::remote) fn seal_batch(&self) {
        self.state.lock().send_buffer.seal();
    }

    /// The next messages that are to leave, if they have not left.
    pub(in crate::remote) fn take_packet(&self) -> Option<Packet> {
        let batch = self.state.lock().send_buffer.pop()?;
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

    /// So many messages were lost on their way, with so many bytes.
    pub(in crate::remote) fn refund(&self, messages: u16, bytes: u32) {
        self.update(|state| state.window.refund(messages.into(), bytes.into()));
    }

    /// There is room for more at the other side.
    pub(in crate::remote) fn apply_grant(&self, grant: CreditGrant) {
        self.update(|state| state.window.apply_grant(grant));
    }

    /// Lets its senders wait, or go on.
    pub(in crate::remote) fn set_backpressure(&self, is_backpressured: bool) {
        self.update(|state| state.is_backpressured = is_backpressured);
    }

    /// Changes something, and gives the places that are free then to those who wait.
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

    /// How many messages have left for it that it is not known to have handled.
    pub(in crate::remote) fn in_flight(&self) -> u64 {
        match self.export_id {
            // Who has asked it knows.
            ExportId::DIRECTORY => 0,
            _ => {
                let state = self.state.lock();
                state
                    .window
                    .in_flight()
                    .saturating_sub(state.send_buffer.len())
            }
        }
    }

    /// It has ended, or nothing is known of it any more: who waits for a place is told, and who
    /// watches it is to be told.
    pub(in crate::remote) fn terminate(&self, reason: &StopReason) -> Watchers {
        let (waiting, watchers) = {
            let mut state = self.state.lock();
            state.stop_reason.get_or_insert_with(|| reason.clone());
            (
                state.waiters.take_all_wakers(),
                mem::take(&mut state.watchers),
            )
        };
        waiting.into_iter().for_each(Waker::wake);
        watchers
    }

    pub(in crate::remote) fn watch(&self, watcher: Watcher) {
        let mut state = self.state.lock();
        let Some(reason) = state.stop_reason.clone() else {
            let replaced = state.watchers.insert(watcher.id, watcher.callback);
            drop(state);
            return drop(replaced);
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
