//! [`Abroad`]: an actor of the other node, and who waits here for a place there, or for its end.

use std::collections::BTreeMap;
use std::mem;
use std::task::{Context, Poll, Waker};

use super::outbox::{Outbox, Outgoing};
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{Refusal, Ticket, Waiters};
use crate::refs::{Watcher, WatcherId};
use crate::remote::link::flow::{Grant, Window};
use crate::remote::wire::{Handle, Head, Parcel};
use crate::signal::{StopReason, Terminated};
use crate::sync::Mutex;

/// An actor of the other node, whatever its messages are.
pub(in crate::remote) struct Abroad {
    /// As this node numbers it.
    pub(in crate::remote) id: ActorId,
    pub(in crate::remote) handle: Handle,
    /// Where it stands in the tree of its node.
    pub(in crate::remote) path: ActorPath,
    state: Mutex<State>,
}

type Watchers = BTreeMap<WatcherId, Box<dyn FnOnce(Terminated) + Send>>;

struct State {
    window: Window,
    outbox: Outbox,
    waiters: Waiters,
    watchers: Watchers,
    ended: Option<StopReason>,
    /// Whether senders wait, since its node takes less than is written to it.
    is_held: bool,
}

impl State {
    fn reserve(&mut self) -> bool {
        !self.is_held && self.window.reserve()
    }
}

impl Abroad {
    pub(in crate::remote) fn new(id: ActorId, handle: Handle, path: ActorPath) -> Self {
        let state = State {
            window: Window::first(),
            outbox: Outbox::default(),
            waiters: Waiters::default(),
            watchers: BTreeMap::new(),
            ended: None,
            is_held: false,
        };
        Self {
            id,
            handle,
            path,
            state: Mutex::new(state),
        }
    }

    pub(in crate::remote) fn is_ended(&self) -> bool {
        self.state.lock().ended.is_some()
    }

    /// Reserves a place now or not at all; who waits for one goes first.
    pub(in crate::remote) fn reserve(&self) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        if state.ended.is_some() {
            return Err(Refusal::Stopped);
        }
        match !state.waiters.has_waiting() && state.reserve() {
            true => Ok(()),
            false => Err(Refusal::Full { may_wait: true }),
        }
    }

    pub(in crate::remote) fn poll_reserve(
        &self,
        ticket: &mut Ticket,
        cx: &Context<'_>,
    ) -> Poll<Result<(), Refusal>> {
        // Wakers can be the user's code: cloned before the lock, dropped after it.
        let mut waker = cx.waker().clone();
        let mut state = self.state.lock();
        if state.ended.is_some() {
            drop(state);
            self.release(ticket);
            return Poll::Ready(Err(Refusal::Stopped));
        }
        let has_place = match *ticket {
            Ticket::Granted => true,
            Ticket::Waiting(number) => {
                state.waiters.update(number, &mut waker);
                state.waiters.claim(number)
            }
            Ticket::Idle | Ticket::Patient => {
                let has_place = !state.waiters.has_waiting() && state.reserve();
                if !has_place {
                    let waker = mem::replace(&mut waker, Waker::noop().clone());
                    *ticket = Ticket::Waiting(state.waiters.join(waker));
                }
                has_place
            }
        };
        drop(state);
        if !has_place {
            return Poll::Pending;
        }
        *ticket = Ticket::Granted;
        Poll::Ready(Ok(()))
    }

    /// Gives back a place, or the wait for one.
    pub(in crate::remote) fn release(&self, ticket: &mut Ticket) {
        let left = self.change(|state| {
            let (is_reserved, waker) = match mem::take(ticket) {
                Ticket::Granted => (true, None),
                Ticket::Waiting(number) => state.waiters.leave(number),
                Ticket::Idle | Ticket::Patient => (false, None),
            };
            if is_reserved {
                state.window.release();
            }
            waker
        });
        drop(left);
    }

    /// Writes a message in a reserved place. Where it begins a bundle, `announce` has to tell the
    /// link to [take](Self::take) one. That is done under the lock: else another sender could add
    /// to the bundle, and what it says next, such as that it has ended, would leave first.
    pub(super) fn write<T>(
        &self,
        message: &Outgoing<'_>,
        announce: impl FnOnce() -> T,
    ) -> Option<T> {
        self.change(|state| state.outbox.add(message, &mut state.window).then(announce))
    }

    /// Lets nothing that is written from now on leave with what was before.
    pub(in crate::remote) fn seal(&self) {
        self.state.lock().outbox.seal();
    }

    /// The next messages that are to leave, if they have not left.
    pub(in crate::remote) fn take(&self) -> Option<Parcel> {
        let bundle = self.state.lock().outbox.take()?;
        let head = Head::Messages {
            to: self.handle,
            place: bundle.place,
            waited: 0,
        };
        Some(Parcel {
            messages: bundle.messages,
            held: bundle.held.into(),
            actor: self.id.number(),
            is_kept: bundle.is_kept,
            ..Parcel::new(head, bundle.body.into())
        })
    }

    /// So many messages were lost on their way, with so many bytes.
    pub(in crate::remote) fn lose(&self, messages: u16, bytes: u32) {
        self.change(|state| state.window.lose(messages.into(), bytes.into()));
    }

    /// There is room for more at the other side.
    pub(in crate::remote) fn raise(&self, to: Grant) {
        self.change(|state| state.window.raise(to));
    }

    /// Lets its senders wait, or go on.
    pub(in crate::remote) fn hold(&self, is_held: bool) {
        self.change(|state| state.is_held = is_held);
    }

    /// Changes something, and gives the places that are free then to those who wait.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut granted = Vec::new();
        let result = {
            let state = &mut *self.state.lock();
            let result = change(state);
            while state.waiters.has_waiting() && state.reserve() {
                granted.extend(state.waiters.grant());
            }
            result
        };
        granted.into_iter().for_each(Waker::wake);
        result
    }

    /// How many messages have left for it that it is not known to have handled.
    pub(in crate::remote) fn open(&self) -> u64 {
        match self.handle {
            // Who has asked it knows.
            Handle::DIRECTORY => 0,
            _ => {
                let state = self.state.lock();
                state.window.open().saturating_sub(state.outbox.len())
            }
        }
    }

    /// It has ended, or nothing is known of it any more: who waits for a place is told, and who
    /// watches it is to be told.
    pub(in crate::remote) fn end(&self, reason: &StopReason) -> Watchers {
        let (waiting, watchers) = {
            let mut state = self.state.lock();
            state.ended.get_or_insert_with(|| reason.clone());
            (state.waiters.dismiss(), mem::take(&mut state.watchers))
        };
        waiting.into_iter().for_each(Waker::wake);
        watchers
    }

    pub(in crate::remote) fn watch(&self, watcher: Watcher) {
        let mut state = self.state.lock();
        let Some(reason) = state.ended.clone() else {
            let replaced = state.watchers.insert(watcher.id, watcher.tell);
            drop(state);
            return drop(replaced);
        };
        drop(state);
        (watcher.tell)(self.terminated(reason));
    }

    pub(in crate::remote) fn unwatch(&self, watcher: WatcherId) {
        let removed = self.state.lock().watchers.remove(&watcher);
        drop(removed);
    }

    pub(in crate::remote) fn terminated(&self, reason: StopReason) -> Terminated {
        Terminated {
            id: self.id,
            path: self.path.clone(),
            reason,
        }
    }
}
