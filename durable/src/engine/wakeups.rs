//! Who is woken after a transition.

use super::Engine;
use crate::effects::{Effects, Wakeup};

impl Engine {
    /// Ends a transition, and returns what must happen now.
    pub(crate) fn take_effects(&mut self) -> Effects {
        let mut effects = std::mem::take(&mut self.effects);
        let mut wake_if = |is_needed, wakeup| {
            if is_needed {
                effects.wake(wakeup);
            }
        };

        let shards = &mut self.shards;
        for partition in 0..self.settings.partitions.count() {
            wake_if(
                shards.take_needs_writer(partition),
                Wakeup::Writer(partition),
            );
            wake_if(
                shards.take_needs_claim(partition),
                Wakeup::Claims(partition),
            );
            wake_if(
                shards.take_needs_reader(partition),
                Wakeup::Reads(partition),
            );

            let wanted = || self.dispatcher.timers_wanted(partition);
            wake_if(
                self.queues.take_needs_reader(partition, wanted),
                Wakeup::Timers(partition),
            );
        }

        wake_if(shards.take_needs_expiry(), Wakeup::Expiry);
        wake_if(self.dispatcher.take_needs_sender(), Wakeup::Sender);
        wake_if(self.tasks.take_needs_runner(), Wakeup::TaskRunner);
        wake_if(self.tasks.take_needs_permits(), Wakeup::Permits);
        wake_if(shards.take_availability_change(), Wakeup::Availability);
        effects
    }

    /// Wakes the projectors that serve `shard`. They are the exception, because their work depends
    /// on three tables.
    pub(super) fn wake_projectors(&mut self, shard: u32) {
        let partition = self.partition_of(shard);
        self.effects.wake(Wakeup::Projectors(partition));
    }
}
