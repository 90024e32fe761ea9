//! [`Inlet`]: the way from another node into the mailbox of an actor of this one.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::time::Instant;

use super::after::After;
use crate::codec::{self, CodecError};
use crate::dead_letters::DeadLetterReason;
use crate::mailbox::{Attachment, Envelope, Refusal, Refused, Ticket};
use crate::refs::{ActorRef, Subject, Undelivered, WatcherId};
use crate::remote::line::Line;
use crate::remote::link::flow::{Amount, Landing, Overrun, Place};
use crate::remote::messages::message::Message;
use crate::remote::messages::scope::Scope;
use crate::remote::messages::trace::Traced;
use crate::remote::wire::{Handle, Head, Packed, Parcel, Stop, unpack};
use crate::sync::Mutex;

/// Where messages of another node wait for room in a mailbox.
pub(in crate::remote) struct Inlet {
    handle: Handle,
    line: Arc<Line>,
    actor: Box<dyn Destination>,
    landing: Mutex<Landing<Landed>>,
    hand: Mutex<Hand>,
    /// How often the other node had been lost before it had this.
    losses: u64,
    /// How often it was told to look for room since somebody began to.
    calls: AtomicUsize,
    is_given_up: AtomicBool,
}

/// What is on its way from the buffer into the mailbox.
#[derive(Default)]
struct Hand {
    moving: VecDeque<Landed>,
    /// The place in the mailbox for the next of them, or in the line before that.
    ticket: Ticket,
}

enum Landed {
    Messages(Unread),
    /// What is done once all before it are in the mailbox.
    After(#[expect(dead_code, reason = "it is done when this is dropped")] Arc<After>),
}

/// Messages as they came. Each is read once there is room for it.
struct Unread {
    /// What is left of it.
    bundle: Bytes,
    /// When they were sent, but for their time on the wire, which nobody knows.
    sent: Instant,
    /// How often their node had been lost when they came.
    losses: u64,
}

/// The interface of an inlet to its line.
pub(in crate::remote) trait Land: Send + Sync {
    /// Messages have come for the actor. They wait here until they are moved on.
    fn land(
        &self,
        bundle: Bytes,
        amount: Amount,
        place: Place,
        waited: Duration,
    ) -> Result<(), Overrun>;

    /// Moves what has landed into the mailbox, as far as there is room.
    fn move_in(self: Arc<Self>);

    /// Tells the other side how many messages are handled, since each other one is a dead letter
    /// there when this node is lost. False until that is all that have come.
    fn settle(&self) -> bool;

    /// Drops all that is not in the mailbox yet, and counts it.
    fn give_up(self: Arc<Self>);

    /// Holds something until all that has landed is in the mailbox.
    fn hold(&self, after: &Arc<After>);

    /// The actor, as an `ActorRef<M>`.
    fn actor(&self) -> Box<dyn std::any::Any>;

    fn unwatch(&self, watcher: WatcherId);

    fn stop(&self, how: Stop);
}

impl Inlet {
    pub(in crate::remote) fn new<M: Message>(
        line: &Arc<Line>,
        handle: Handle,
        actor: &ActorRef<M>,
    ) -> Arc<Self> {
        // What goes on to a third node is not lost with a connection to that.
        let reliable = actor.port().reliable();
        let actor = reliable.map_or_else(|| actor.clone(), ActorRef::new);
        Self::with_destination(line, handle, Box::new(actor))
    }

    fn with_destination(
        line: &Arc<Line>,
        handle: Handle,
        actor: Box<dyn Destination>,
    ) -> Arc<Self> {
        Arc::new(Self {
            handle,
            line: Arc::clone(line),
            actor,
            landing: Mutex::new(Landing::new(line.terms.places())),
            hand: Mutex::default(),
            losses: line.askers.losses(),
            calls: AtomicUsize::new(0),
            is_given_up: AtomicBool::new(false),
        })
    }

    /// Moves into the mailbox all that there is room for. Who comes while another one is at it
    /// leaves it to that one.
    fn move_all(self: &Arc<Self>) {
        if self.calls.fetch_add(1, Ordering::AcqRel) > 0 {
            return;
        }
        // It is called again when there is room.
        let waker = Waker::from(Arc::clone(self));
        let cx = &mut Context::from_waker(&waker);
        loop {
            let mut hand = std::mem::take(&mut *self.hand.lock());
            while self.move_some(&mut hand, cx) {}
            *self.hand.lock() = hand;
            if self.calls.fetch_sub(1, Ordering::AcqRel) == 1 {
                return;
            }
        }
    }

    /// Moves those that are in hand, or else have landed, as far as there is room. False when none
    /// are left, or there is no more room.
    fn move_some(&self, hand: &mut Hand, cx: &mut Context<'_>) -> bool {
        if hand.moving.is_empty() {
            self.landing.lock().take(&mut hand.moving);
        }
        if self.is_given_up.load(Ordering::Relaxed) {
            return self.drop_some(hand);
        }
        let mut moved = Amount::NONE;
        while let Some(landed) = hand.moving.front_mut() {
            if let Landed::Messages(unread) = landed {
                moved += self.move_bundle(unread, &mut hand.ticket, cx);
                if !unread.bundle.is_empty() {
                    break;
                }
            }
            hand.moving.pop_front();
        }
        if moved == Amount::NONE {
            return false;
        }
        let is_worth_it = self.landing.lock().free(moved);
        if is_worth_it {
            self.grant(self.handled());
        }
        hand.moving.is_empty()
    }

    /// Moves the messages of a bundle that there is room for, and says how much that was.
    fn move_bundle(
        &self,
        unread: &mut Unread,
        ticket: &mut Ticket,
        cx: &mut Context<'_>,
    ) -> Amount {
        let mut moved = Amount::NONE;
        for (message, size) in unpack(&unread.bundle) {
            let Poll::Ready(reserved) = self.reserve(ticket, cx) else {
                break;
            };
            self.actor.deliver(self, message, unread, ticket, reserved);
            moved.add(size);
        }
        unread.bundle.advance(moved.bytes as usize);
        moved
    }

    /// Reserves a place in the mailbox. One that refuses what it has no room for has this wait all
    /// the same, so that nothing is lost, and its senders as soon as their places are taken.
    fn reserve(&self, ticket: &mut Ticket, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        let reserved = self.actor.poll_reserve(ticket, cx);
        if let Poll::Ready(Err(Refusal::Full { .. })) = reserved {
            *ticket = Ticket::Patient;
            return self.actor.poll_reserve(ticket, cx);
        }
        reserved
    }

    /// Drops those that are in hand. False when there were none.
    fn drop_some(&self, hand: &mut Hand) -> bool {
        let is_empty = hand.moving.is_empty();
        self.actor.release(&mut hand.ticket);
        let dropped = hand.moving.drain(..).map(|landed| match landed {
            Landed::Messages(unread) => unpack(&unread.bundle).count() as u64,
            Landed::After(_) => 0,
        });
        let count = dropped.sum();
        let letters = &self.line.environment.dead_letters;
        letters.bury_many(
            || self.actor.subject().path(),
            &DeadLetterReason::NodeLost,
            count,
        );
        !is_empty
    }

    /// How many messages are handled, at least: others may have put theirs into the mailbox too.
    fn handled(&self) -> u64 {
        // In this order, so that none is counted that comes meanwhile.
        let moved = self.landing.lock().moved();
        let (queued, open) = self.actor.subject().progress();
        self.landing.lock().handled(moved, queued, open as u64)
    }

    fn grant(&self, handled: u64) {
        if self.line.askers.losses() != self.losses {
            // The other node counts anew.
            return;
        }
        let grant = self.landing.lock().grant(handled);
        let head = Head::Granted(self.handle, grant);
        self.line.send(Parcel::new(head, Bytes::new()));
    }

    /// Decodes a message with `decode` and returns its attachment. A message that cannot be decoded
    /// is counted as a dead letter.
    fn read(
        &self,
        Packed { beside, body }: Packed<'_>,
        of: &Unread,
        decode: &mut dyn FnMut(&[u8]) -> Result<(), CodecError>,
    ) -> Option<Arc<dyn Attachment>> {
        let mut scope = Scope::new(&self.line);
        scope.asked = beside.and_then(|beside| beside.reply).map(NonZeroU64::get);
        scope.losses = of.losses;
        let (message, mut scope) = scope.read_with(body, decode);
        let inner = beside.map(|beside| beside.attach(of.sent, scope.attachment.take()));
        let attachment = match scope.trace {
            Some(trace) => Some(Arc::new(Traced {
                trace,
                traces: self.line.terms.traces.clone(),
                inner,
            }) as _),
            None => inner,
        };
        match message {
            Ok(()) => attachment,
            Err(error) => {
                let target = self.actor.subject().path();
                tracing::error!(%target, %error, "a message from another node can't be read");
                None
            }
        }
    }

    /// The mailbox does not take it, and its sender is told if it asks.
    fn bury<M: Message>(&self, refused: Refused<M>) {
        let Refused { envelope, why } = refused;
        if let Some(attachment) = &envelope.attachment {
            attachment.refuse(why);
        }
        let letters = &self.line.environment.dead_letters;
        let (path, variant) = (|| self.actor.subject().path(), std::any::type_name::<M>());
        letters.bury(path, variant, why.reason(), Some(envelope.message));
    }
}

impl Land for Inlet {
    fn land(
        &self,
        bundle: Bytes,
        amount: Amount,
        place: Place,
        waited: Duration,
    ) -> Result<(), Overrun> {
        let now = Instant::now();
        let landed = Landed::Messages(Unread {
            bundle,
            sent: now.checked_sub(waited).unwrap_or(now),
            losses: self.line.askers.losses(),
        });
        self.landing.lock().land(landed, amount, place)
    }

    fn move_in(self: Arc<Self>) {
        self.move_all();
    }

    fn give_up(self: Arc<Self>) {
        self.is_given_up.store(true, Ordering::Relaxed);
        self.move_all();
    }

    fn settle(&self) -> bool {
        let handled = self.handled();
        if handled > self.landing.lock().settled().0 {
            self.grant(handled);
        }
        self.landing.lock().settled().1
    }

    fn hold(&self, after: &Arc<After>) {
        let after = Landed::After(Arc::clone(after));
        self.landing.lock().put_behind(after);
    }

    fn actor(&self) -> Box<dyn std::any::Any> {
        self.actor.any_ref()
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.actor.subject().unwatch(watcher);
    }

    fn stop(&self, how: Stop) {
        // Who may end actors here may not end those of others by way of this node.
        if self.actor.is_distant() {
            return;
        }
        match how {
            Stop::Orderly => self.actor.subject().stop(),
            Stop::Kill => self.actor.subject().kill(),
        }
    }
}

impl Wake for Inlet {
    fn wake(self: Arc<Self>) {
        self.move_all();
    }
}

/// An `ActorRef` with its message type erased, so that [`Inlet`] is compiled only once.
trait Destination: Send + Sync {
    /// Decodes a message and queues it, or makes it a dead letter if `reserved` is an error.
    fn deliver(
        &self,
        inlet: &Inlet,
        packed: Packed<'_>,
        of: &Unread,
        ticket: &mut Ticket,
        reserved: Result<(), Refusal>,
    );

    fn poll_reserve(&self, ticket: &mut Ticket, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>>;

    fn release(&self, ticket: &mut Ticket);

    fn is_distant(&self) -> bool;

    fn subject(&self) -> Arc<dyn Subject>;

    fn any_ref(&self) -> Box<dyn std::any::Any>;
}

impl<M: Message> Destination for ActorRef<M> {
    fn deliver(
        &self,
        inlet: &Inlet,
        packed: Packed<'_>,
        of: &Unread,
        ticket: &mut Ticket,
        reserved: Result<(), Refusal>,
    ) {
        let mut message = None;
        let attachment = inlet.read(packed, of, &mut |bytes| {
            message = Some(codec::read(bytes)?);
            Ok(())
        });
        let Some(message) = message else {
            let (letters, path) = (&inlet.line.environment.dead_letters, || self.path());
            letters.bury::<M>(path, "", DeadLetterReason::Lost, None);
            return self.port().release(ticket);
        };
        let envelope = Envelope {
            message,
            attachment,
        };
        let pushed = match reserved {
            Ok(()) => self.port().push_reserved(ticket, envelope),
            Err(why) => Err(Refused { envelope, why }.into()),
        };
        if let Err(Undelivered::Refused(refused)) = pushed {
            inlet.bury(refused);
        }
    }

    fn poll_reserve(&self, ticket: &mut Ticket, cx: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
        self.port().poll_reserve(ticket, cx)
    }

    fn release(&self, ticket: &mut Ticket) {
        self.port().release(ticket);
    }

    fn is_distant(&self) -> bool {
        self.port().is_distant()
    }

    fn subject(&self) -> Arc<dyn Subject> {
        Arc::clone(self.port()) as _
    }

    fn any_ref(&self) -> Box<dyn std::any::Any> {
        Box::new(self.clone())
    }
}
