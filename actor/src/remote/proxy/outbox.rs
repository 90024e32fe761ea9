//! [`Outbox`]: what is written to one actor until the link takes it.

use std::collections::VecDeque;

use crate::remote::link::flow::{MOST, Place, SHORT, Window};
use crate::remote::wire::{Held, Packed};

/// What is written to one actor until the link takes it. All that is written meanwhile leaves in
/// one parcel, whose way to the other node costs more than a short message does.
#[derive(Default)]
pub(super) struct Outbox {
    /// Those that take no more messages.
    sealed: VecDeque<Bundle>,
    /// The one behind them.
    open: Option<Bundle>,
}

/// Messages that leave together.
#[derive(Default)]
pub(super) struct Bundle {
    pub(super) body: Vec<u8>,
    pub(super) messages: u16,
    /// What is in them.
    pub(super) held: Vec<Held>,
    pub(super) place: Place,
    /// Whether one of them outlasts a connection, and with it the others.
    pub(super) is_kept: bool,
}

/// A message that is to leave.
pub(super) struct Outgoing<'a> {
    pub(super) packed: Packed<'a>,
    pub(super) held: &'a VecDeque<Held>,
    pub(super) is_kept: bool,
}

impl Outbox {
    /// Adds a message, in a place that is reserved. True if it begins a bundle.
    pub(super) fn add(&mut self, message: &Outgoing<'_>, window: &mut Window) -> bool {
        let length = message.packed.body.len();
        if self.open.as_ref().is_some_and(|it| !it.has_room(length)) {
            self.seal();
        }
        let bundle = self.open.get_or_insert_default();
        let size = message.packed.pack(&mut bundle.body);
        if window.take(size) == Place::Last {
            bundle.place = Place::Last;
        }
        bundle.held.extend(message.held);
        bundle.is_kept |= message.is_kept;
        bundle.messages += 1;
        bundle.messages == 1
    }

    /// The oldest bundle.
    pub(super) fn take(&mut self) -> Option<Bundle> {
        self.sealed.pop_front().or_else(|| self.open.take())
    }

    /// What is added from now on does not leave with what was before.
    pub(super) fn seal(&mut self) {
        self.sealed.extend(self.open.take());
    }

    /// How many messages wait.
    pub(super) fn len(&self) -> u64 {
        let bundles = self.sealed.iter().chain(&self.open);
        bundles.map(|bundle| u64::from(bundle.messages)).sum()
    }
}

impl Bundle {
    fn has_room(&self, length: usize) -> bool {
        self.body.len() + length <= SHORT as usize && u64::from(self.messages) < MOST
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::link::flow::{Amount, Grant};
    use crate::remote::wire::measure;

    /// How many messages of these lengths are in each bundle.
    fn bundles(lengths: &[usize]) -> Vec<u64> {
        let (mut outbox, mut window) = (Outbox::default(), Window::first());
        // As only a node grants it that does not keep to the rules.
        let limit = Amount {
            messages: u64::MAX,
            bytes: u64::MAX,
        };
        window.raise(Grant { limit, handled: 0 });
        let begins = lengths.iter().filter(|length| {
            let body = &vec![0; **length];
            let message = Outgoing {
                packed: Packed { beside: None, body },
                held: &VecDeque::new(),
                is_kept: false,
            };
            window.reserve() && outbox.add(&message, &mut window)
        });
        let announced = begins.count();
        assert_eq!(outbox.len(), lengths.len() as u64);
        let taken = (0..announced).filter_map(|_| measure(&outbox.take()?.body));
        taken.map(|amount| amount.messages).collect()
    }

    #[test]
    fn short_messages_leave_together_and_long_ones_alone() {
        assert_eq!(bundles(&[9, 9, 9, SHORT as usize, 9, 9]), [3, 1, 2]);
        assert_eq!(bundles(&[1; MOST as usize + 1]), [MOST, 1]);
    }
}
