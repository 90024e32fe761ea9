//! How an [`EntityActor`] handles delivered messages and timers, and cleans up their records.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;

use super::EntityActor;
use super::execution::accept;
use crate::entity::activation::KnownSender;
use crate::entity::activation::handler::Origin;
use crate::entity::definition::Output;
use crate::shard::commit::Commit;
use crate::store::records::{DedupRecord, EntityKeys, Timer, encode};
use crate::wire::{Cleanup, Delivery, Message, Messages, Receipt, Refusal, not_owned};
use crate::workers::dedup::{SenderId, finish_cleanup, is_obsolete, read_dedup};

/// The time after which an entity returns the rest of a delivery, to serve its other requests.
const DELIVERY_TIME_SLICE: Duration = Duration::from_millis(100);

impl EntityActor {
    pub(super) async fn on_delivery(
        &mut self,
        delivery: &Delivery,
    ) -> Result<Vec<Receipt>, Refusal> {
        self.enter().await?;

        let Delivery {
            sender_type,
            channels,
            timeout,
            timer_owner,
        } = delivery;
        if timer_owner.is_some_and(|owner| owner != self.shard.ownership.owner) {
            return Err(not_owned());
        }

        let reads = self.read_senders(delivery);
        let limit = Duration::from_millis(*timeout);
        let mut receipts = Vec::new();
        let mut slice_end = None;
        for (Messages { sender, messages }, read) in channels.iter().zip(reads) {
            let sender_id = SenderId::new(sender_type, sender);
            let mut dedup = read.await?;
            let mut receipt = Receipt::default();

            for message in messages {
                if slice_end.is_some_and(|end| Instant::now() >= end) {
                    if receipt.handled > 0 {
                        receipts.push(receipt);
                    }
                    return Ok(receipts);
                }

                let id = message.position.id;
                let command = &message.body.payload;
                let is_repeat =
                    matches!(dedup, Some(DedupRecord::Messages { last, .. }) if id <= last);
                if is_repeat {
                    self.host.log_repeated_message(&self.key, command);
                } else {
                    // The slice begins with the first handler, so each delivery makes progress.
                    slice_end.get_or_insert_with(|| Instant::now() + DELIVERY_TIME_SLICE);

                    let handled = if message.position.is_timer() {
                        self.on_timer(message, limit).await
                    } else {
                        self.on_message(sender_id, message, &mut dedup, limit).await
                    };
                    if let Err(refusal) = handled {
                        let refusal = self.host.registered.defer_stranded(command, refusal);
                        receipt.refusal = Some(refusal);
                    }
                }

                match receipt.refusal {
                    None => receipt.handled += 1,
                    Some(refusal @ Refusal::Unavailable(_)) => return Err(refusal),
                    Some(_) => break,
                }
            }

            if receipt.refusal.is_none() {
                self.remember_sender(sender_type, sender, dedup);
            }
            receipts.push(receipt);
        }

        Ok(receipts)
    }

    /// Starts to read the record of each channel's sender, so that all share a call to the store.
    fn read_senders(
        &mut self,
        delivery: &Delivery,
    ) -> Vec<impl Future<Output = Result<Option<DedupRecord>, Refusal>> + use<>> {
        // It is gone until a channel has ended well, so no error can leave an outdated copy.
        let mut known = self.forget_sender();

        let sender_type = &delivery.sender_type;
        let read = |Messages { sender, messages }: &Messages| {
            if messages.iter().all(|message| message.position.is_timer()) {
                return ready(Ok(None)).left_future();
            }

            let is_same = |known: &mut Box<KnownSender>| {
                known.entity_type == *sender_type && known.key == *sender
            };
            if let Some(known) = known.take_if(is_same) {
                return ready(Ok(Some(known.record))).left_future();
            }

            let key = EntityKeys(&self.key).dedup(sender_type, sender);
            read_dedup(&self.shard, key).right_future()
        };
        delivery.channels.iter().map(read).collect()
    }

    fn remember_sender(
        &mut self,
        entity_type: &Arc<str>,
        key: &Arc<str>,
        record: Option<DedupRecord>,
    ) {
        if let Some((activation, record)) = self.activation.as_mut().zip(record) {
            activation.last_sender = Some(Box::new(KnownSender {
                entity_type: Arc::clone(entity_type),
                key: Arc::clone(key),
                record,
            }));
        }
    }

    fn forget_sender(&mut self) -> Option<Box<KnownSender>> {
        self.activation.as_mut()?.last_sender.take()
    }

    /// Handles a message that `dedup`, the record of its sender, does not include.
    async fn on_message(
        &mut self,
        sender: SenderId<'_>,
        message: &Message,
        dedup: &mut Option<DedupRecord>,
        limit: Duration,
    ) -> Result<(), Refusal> {
        let last = message.position.id;
        let since = match dedup {
            Some(record) => record.since().max(message.since),
            None => message.since,
        };
        let record = DedupRecord::Messages { last, since };

        let is_new = dedup.is_none();
        if is_new && is_obsolete(&self.shard, sender, &record).await? {
            self.host
                .log_repeated_message(&self.key, &message.body.payload);
            return Ok(());
        }

        let consume = |this: &Self, commit: &mut Commit| {
            let key = EntityKeys(&this.key).dedup(sender.entity_type, sender.key);
            if is_new {
                this.shard
                    .context()
                    .schedule_cleanup(commit, &this.key, &key);
            }
            commit.put(key, encode(&record));
            Ok(())
        };

        let body = &*message.body;
        if body.is_discarded() {
            self.commit_records(|this, commit| {
                this.answer(commit, sender, body, None)?;
                consume(this, commit)
            })?;
        } else if body.outcome.is_none() {
            let is_own = *sender.entity_type == **self.host.name() && *sender.key == *self.key;
            let origin = Origin::Message {
                body,
                seed: message.seed(sender.entity_type, sender.key),
                own_work: is_own.then_some(last),
                timeout: limit,
            };
            let finish = |this: &Self, commit: &mut Commit, output: &Output| {
                this.answer(commit, sender, body, Some(output))?;
                consume(this, commit)
            };
            self.execute(&body.payload, origin, finish).await?;
        } else {
            let has_committed = self.try_outcome(body, limit, consume).await?;
            if !has_committed {
                self.postpone(Arc::clone(&message.body), consume)?;
            }
        }

        *dedup = Some(record);
        Ok(())
    }

    async fn on_timer(&mut self, tick: &Message, limit: Duration) -> Result<(), Refusal> {
        if tick.body.outcome.is_some() {
            return self.on_postponed(tick, limit).await;
        }

        let activation = self.take_activation().await?;
        let activation = self.activation.insert(activation);

        let body = &*tick.body;
        let timers = &activation.instance.scope().timers;
        let is_set = |timer: &&Timer| timers.get(&timer.name) == Some(&tick.position);
        let Some(timer) = body.timer.as_deref().filter(is_set) else {
            // The timer has fired already, or was cancelled or replaced.
            return Ok(());
        };

        let origin = Origin::Timer {
            timer,
            body,
            seed: tick.seed(self.host.name(), &self.key),
            timeout: limit,
        };
        let handled = self.execute(&body.payload, origin, |_, _, output| accept(output));
        handled.await.map(drop)
    }

    /// Runs in the actor, so that no message or step changes the record meanwhile.
    pub(super) async fn on_cleanup(&mut self, cleanup: Cleanup) -> Result<(), Refusal> {
        self.enter().await?;
        if cleanup.key == EntityKeys(&self.key).snapshot() {
            return self.on_snapshot_due(cleanup.position).await;
        }

        self.forget_sender();
        let commit = finish_cleanup(&self.shard, &self.key, cleanup).await?;
        self.commit_records(|_, records| {
            *records = commit;
            Ok(())
        })
    }
}
