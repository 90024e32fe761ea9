//! The router as a [`Mover`]: takes what the instances of its actors leave behind.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::Arc;

use super::host::with_key;
use super::router::Router;
use crate::keyed::unescape_key;
use crate::mailbox::{Envelope, RefusalReason};
use crate::tree::{AnyCell, CellHeader, Mover, flag};

impl Mover for Router {
    fn moves_state(&self) -> bool {
        self.states.is_some()
    }

    fn restore(&self, actor: &CellHeader, instance: &mut dyn Any) {
        self.restore_state(actor, instance);
    }

    fn save(self: Arc<Self>, actor: &CellHeader, instance: &mut dyn Any) {
        self.save_state(actor, instance);
    }

    fn lose(&self, actor: &CellHeader) {
        self.lose_state(&unescape_key(&actor.name));
    }

    fn take_back(self: Arc<Self>, actor: &Arc<dyn AnyCell>, envelopes: Box<dyn Any + Send>) {
        let key = unescape_key(&actor.header().name);
        let (mut refused, stashed): (VecDeque<_>, _) = (self.messages.erase_all)(envelopes)
            .into_iter()
            .partition(Envelope::is_for_instance);

        let mut shard = self.shards[self.shard_of(&key) as usize].lock();
        match &mut shard.host {
            // A killed actor may belong to an earlier epoch, whose messages must not be overtaken.
            Some(host) if !actor.header().has_flag(flag::KILL) => {
                // The stashed messages are older than any in the mailbox.
                host.recall(&self, &key, actor);
                host.hold_first(&key, stashed);
            }
            _ => refused.extend(stashed),
        }

        shard.wake_pump(&self);
        drop(shard);

        for envelope in refused {
            self.refuse(with_key(&key, envelope), RefusalReason::Stopped);
        }
    }
}
