//! What a link sends, as far as the other side takes it.

use std::sync::Arc;

use greenroom_machine::Machine;

use super::Link;
use crate::remote::landing::after::After;
use crate::remote::link::happens::Happens;
use crate::remote::session::Input;
use crate::remote::wire::{Head, Parcel};

impl Link {
    pub(super) fn send(&mut self, mut parcel: Parcel) {
        if matches!(parcel.head, Head::Ended(_)) && !self.long.is_empty() {
            // It comes after all that the actor has said.
            let line = Arc::clone(&self.line);
            let after = After::new(move || drop(line.tell(Happens::Behind(parcel))));
            return self.long.hold(&after);
        }
        if matches!(parcel.head, Head::Answer(_)) && self.untaken() > self.settings.most / 2 {
            tracing::warn!(
                node = %self.line.terms.name,
                "answers are dropped: it asks for more than its connection carries"
            );
            self.line.unwrite(&parcel.held, None);
            parcel = self.line.no_answer(parcel.head);
        }
        parcel.taken = self.now.as_micros() as u64;
        if let Some(parcel) = self.long.keep(parcel) {
            self.session.handle(self.now, Input::Send(parcel));
        }
    }

    /// Writes the next part of a long body, if there is one and room for it.
    pub(super) fn write_part(&mut self) -> bool {
        let has_room = self.connection.as_ref().is_some_and(|it| it.has_room());
        let part = if has_room { self.long.pop() } else { None };
        let part = part.map(|part| self.session.handle(self.now, Input::Send(part)));
        part.is_some()
    }

    /// The bytes that wait here until the other side has taken them.
    fn untaken(&self) -> u64 {
        let told = self.told.len() as u64 * size_of::<Happens>() as u64;
        self.session.untaken() + self.long.bytes() + told
    }

    /// Lets senders wait where the other side takes less than they write, and gives it up where it
    /// asks for ever more and takes nothing.
    pub(super) fn weigh(&mut self) {
        let untaken = self.untaken();
        let behind = self.settings.behind;
        let is_behind = untaken > if self.is_behind { behind / 2 } else { behind };
        if is_behind != self.is_behind {
            self.is_behind = is_behind;
            self.line.hold(is_behind);
        }
        if untaken > self.settings.most {
            let how = "it does not take what it asks for";
            self.session.handle(self.now, Input::Broken(how));
        }
    }
}
