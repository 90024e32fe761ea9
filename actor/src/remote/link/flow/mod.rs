//! Backpressure over a link: [`Window`] at the sender, [`Landing`] at the receiver.
//!
//! What comes for an actor of this node waits in a buffer of its own until the mailbox has room.
//! Its senders know how much that buffer takes, and wait where it is full: so a slow actor costs as
//! much memory as it was granted, and holds up nobody else on the link.

use std::collections::VecDeque;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// The places of a buffer when it is used first: a round trip of a slow sender.
pub(in crate::remote) const FIRST: u64 = 32;
/// The most places that a buffer grows to, but for those of control. With as many as a mailbox has,
/// the sender of a quick actor waited half of its time: they are used up before the first grant is
/// back.
pub(in crate::remote) const MOST: u64 = 4_096;
/// Places that were used so often grow also if nobody waits for them. With the first ones every
/// fourth ask costs a grant, which was a seventh of its time.
const ROUNDS: u64 = 16;
/// The bytes that a buffer takes, or one message that is larger.
const BYTES: u64 = 1 << 20;

/// The most bytes of one message or answer.
pub(in crate::remote) const BODY: u64 = 4 << 20;
/// The most bytes of a message for control, and of several that leave together: those of one TLS
/// record. More would hold up the next.
pub(in crate::remote) const SHORT: u64 = 16 << 10;
/// What a place is taken to need until its message is written.
const RESERVED: u64 = 64 << 10;
/// The bytes by which a buffer may grow beyond what was granted: as many places as fit can be
/// reserved when one of them turns out to be for a long message, and so can the others.
const SPARE: u64 = BYTES / RESERVED * BODY;

/// How many messages and bytes, counted since the two nodes know each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct Amount {
    pub(in crate::remote) messages: u64,
    pub(in crate::remote) bytes: u64,
}

impl Amount {
    pub(in crate::remote) const NONE: Self = Self {
        messages: 0,
        bytes: 0,
    };

    const fn is_below(self, limit: Self) -> bool {
        self.messages < limit.messages && self.bytes < limit.bytes
    }

    pub(in crate::remote) const fn add(&mut self, bytes: u64) {
        self.messages += 1;
        self.bytes += bytes;
    }
}

impl AddAssign for Amount {
    fn add_assign(&mut self, more: Self) {
        self.messages += more.messages;
        self.bytes += more.bytes;
    }
}

/// What the other side says of one of its actors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) struct Grant {
    /// How much may be written to it.
    pub(in crate::remote) limit: Amount,
    /// How many messages it has handled, at least.
    pub(in crate::remote) handled: u64,
}

/// A place in the buffer at the other side.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::remote) enum Place {
    #[default]
    One,
    /// The sender has no other, and waits until it is told of more.
    Last,
}

/// What may be written to one actor of the other node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Window {
    written: Amount,
    /// Places of senders that have not written yet.
    reserved: u64,
    granted: Grant,
}

impl Window {
    /// That of an actor to which nothing was written yet.
    pub(in crate::remote) const fn first() -> Self {
        Self {
            written: Amount::NONE,
            reserved: 0,
            granted: Grant {
                limit: Amount {
                    messages: FIRST,
                    bytes: BYTES,
                },
                handled: 0,
            },
        }
    }

    /// How many messages were written of which nobody has said that they are handled.
    pub(in crate::remote) const fn open(&self) -> u64 {
        self.written.messages.saturating_sub(self.granted.handled)
    }

    /// Reserves a place for a message of whatever size, if there is one.
    pub(in crate::remote) fn reserve(&mut self) -> bool {
        let taken = Amount {
            messages: self.written.messages + self.reserved,
            bytes: self.written.bytes + self.reserved * RESERVED,
        };
        let has_room = taken.is_below(self.granted.limit);
        self.reserved += u64::from(has_room);
        has_room
    }

    /// Gives a reserved place back.
    pub(in crate::remote) const fn release(&mut self) {
        self.reserved -= 1;
    }

    /// Takes a reserved place for a message of so many bytes. What it is is written with it.
    pub(in crate::remote) const fn take(&mut self, bytes: u64) -> Place {
        self.reserved -= 1;
        self.written.add(bytes);
        match self.written.is_below(self.granted.limit) {
            true => Place::One,
            false => Place::Last,
        }
    }

    /// So many messages were lost on their way, with so many bytes: their places are still free.
    pub(in crate::remote) const fn lose(&mut self, messages: u64, bytes: u64) {
        self.written.messages -= messages;
        self.written.bytes -= bytes;
    }

    /// The other side takes more.
    pub(in crate::remote) fn raise(&mut self, to: Grant) {
        let Grant { limit, handled } = &mut self.granted;
        limit.messages = limit.messages.max(to.limit.messages);
        limit.bytes = limit.bytes.max(to.limit.bytes);
        *handled = to.handled.max(*handled);
    }
}

/// The other side has written more than it was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::remote) struct Overrun;

impl From<Overrun> for &'static str {
    fn from(_: Overrun) -> Self {
        "it sends more than it was granted"
    }
}

/// What has come for one actor of this node, and waits for room in its mailbox.
#[derive(Debug, Clone)]
pub(in crate::remote) struct Landing<T> {
    queue: VecDeque<T>,
    places: u64,
    /// How many there can be.
    most: u64,
    came: Amount,
    /// What of that the mailbox has taken.
    moved: Amount,
    /// What the other side was told.
    told: Grant,
    /// How many the mailbox had taken of these, and of all, when it was last looked at.
    mark: (u64, u64),
    /// Whether the other side had no place left since the mailbox has last taken all.
    was_used_up: bool,
}

impl<T> Landing<T> {
    pub(in crate::remote) const fn new(most: u64) -> Self {
        Self {
            queue: VecDeque::new(),
            places: FIRST,
            most,
            came: Amount::NONE,
            moved: Amount::NONE,
            told: Window::first().granted,
            mark: (0, 0),
            was_used_up: false,
        }
    }

    /// Messages have come, which are so much.
    pub(in crate::remote) fn land(
        &mut self,
        messages: T,
        amount: Amount,
        place: Place,
    ) -> Result<(), Overrun> {
        let limit = self.told.limit;
        let has_places = self.came.messages + amount.messages <= limit.messages;
        if !has_places || self.came.bytes >= limit.bytes + SPARE {
            return Err(Overrun);
        }
        self.was_used_up |= place == Place::Last;
        self.came += amount;
        self.queue.push_back(messages);
        Ok(())
    }

    /// Puts something that is no message behind all that waits, if anything does.
    pub(in crate::remote) fn put_behind(&mut self, it: T) {
        if self.is_waiting() {
            self.queue.push_back(it);
        }
    }

    /// Whether the mailbox has not taken all that has come.
    pub(in crate::remote) fn is_waiting(&self) -> bool {
        self.moved != self.came
    }

    /// Hands out all that waits, in place of a queue that is empty.
    pub(in crate::remote) fn take(&mut self, empty: &mut VecDeque<T>) {
        std::mem::swap(&mut self.queue, empty);
    }

    /// The mailbox has taken so much. Whether it is worth a frame to tell the other side: an eighth
    /// of the places or bytes is free again, or it waits for the first.
    pub(in crate::remote) fn free(&mut self, moved: Amount) -> bool {
        self.moved += moved;
        let is_busy = self.moved.messages >= self.places * ROUNDS;
        if !self.is_waiting() && (std::mem::take(&mut self.was_used_up) || is_busy) {
            // The mailbox is faster than the link.
            self.places = self.most.min(self.places * 2);
        }
        let room = Amount {
            messages: self.moved.messages + self.places,
            bytes: self.came.bytes.max(self.moved.bytes + BYTES),
        };
        let told = self.told.limit;
        let is_much = room.messages - told.messages >= self.places / 8
            || room.bytes - told.bytes >= BYTES / 8;
        let is_awaited = !self.came.is_below(told);
        let is_worth_it = is_much || (is_awaited && self.came.is_below(room));
        if is_worth_it {
            self.told.limit = room;
        }
        is_worth_it
    }

    /// How many messages the mailbox has taken.
    pub(in crate::remote) const fn moved(&self) -> u64 {
        self.moved.messages
    }

    /// How many are handled, at least. The mailbox has taken `moved` of these, had been sent
    /// `queued` messages by then or later, if they leave in that order, and has `open` ones that
    /// are not handled.
    pub(in crate::remote) fn handled(&mut self, moved: u64, queued: Option<u64>, open: u64) -> u64 {
        // All that are open may be of these; unless it is past all that it had the last time.
        let mut handled = moved.saturating_sub(open);
        if let Some(queued) = queued
            && queued.saturating_sub(open) >= self.mark.1
        {
            handled = handled.max(self.mark.0);
            self.mark = (moved, queued);
        }
        handled
    }

    /// What to tell the other side, of whose messages at least so many are handled.
    pub(in crate::remote) fn grant(&mut self, handled: u64) -> Grant {
        self.told.handled = handled.max(self.told.handled);
        self.told
    }

    /// How many the other side knows to be handled, and whether that is all that have come.
    pub(in crate::remote) const fn settled(&self) -> (u64, bool) {
        let told = self.told.handled;
        (told, told == self.came.messages)
    }
}

#[cfg(test)]
mod tests;
