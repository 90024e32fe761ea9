//! The records by which an entity recognizes a repeated message or saga step, and their removal.
//!
//! # Design
//!
//! A record is needed for as long as its sender can repeat what it stands for. No clock can tell
//! that: a saga waits for months, and the shard of a sender can be down for days. But the store
//! can, because the sender has a record of its own until then. That is the message in its queue, or
//! the mark of an unfinished saga.
//!
//! So each record has an entry in the queue of its shard, which is due after the retention. The
//! record is then removed if that of its sender is gone, and is otherwise checked again later.
//!
//! An attempt can still be on its way when its record is removed. It carries the time at which its
//! message was committed or its saga started, and the shard remembers the latest such time of the
//! removed records. An attempt that is no newer, and has no record, takes effect only if its sender
//! still has its own. Each time is compared only with copies of itself or greater ones, so a wrong
//! clock can cause a needless read, but no repeat.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::timeout;

use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::schedule::millis;
use crate::durable::shard::commit::Commit;
use crate::durable::shard::state::{Ownership, Shard};
use crate::durable::store::Scan;
use crate::durable::store::records::{
    Address, Body, Destination, EntityKeys, Inbox, Queued, ShardKey, decode, encode, successor,
};
use crate::durable::wire::{
    Cleanup, DEFAULT_TIMEOUT, Message, Messages, Receipt, Refusal, Request, not_owned,
};

/// The shortest time between two checks of a record, so that a short retention costs little.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// An entity that sends messages, or the one that stands for a partition of sagas.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) entity_type: &'a str,
    pub(crate) key: &'a str,
}

impl<'a> Sender<'a> {
    pub(crate) const fn new(entity_type: &'a str, key: &'a str) -> Self {
        Self { entity_type, key }
    }
}

impl HostedType {
    /// Starts to read the record `key` of an inbox.
    pub(crate) fn read_inbox(
        &self,
        ownership: Ownership,
        key: Vec<u8>,
    ) -> impl Future<Output = Result<Option<Inbox>, Refusal>> + use<> {
        let value = self.get(ownership, key);
        async move { Ok(value.await?.as_deref().map(decode).transpose()?) }
    }

    /// Returns whether an attempt that has found no record must be ignored, because it may have had
    /// one. `record` is what it would store.
    pub(crate) async fn is_obsolete(
        &self,
        ownership: Ownership,
        sender: Sender<'_>,
        record: &Inbox,
    ) -> Result<bool, Refusal> {
        let forgotten_until = self
            .state
            .lock()
            .shards
            .owned(ownership)?
            .feed()
            .forgotten_until();
        if Some(record.since()) > forgotten_until {
            return Ok(false);
        }
        Box::pin(self.has_sender_finished(sender, record)).await
    }

    /// Returns whether `sender` will never repeat what `record` stands for.
    async fn has_sender_finished(
        &self,
        sender: Sender<'_>,
        record: &Inbox,
    ) -> Result<bool, Refusal> {
        let key = record.sender_record(sender.key);
        let scans = vec![Scan {
            shard: self.runtime.sharding().shard_of(sender.key),
            keys: key.clone()..successor(&key),
            limit: 1,
            sequence: None,
            skip: None,
        }];
        let read = self.runtime.read_all(sender.entity_type, scans, 1);
        let cause = match timeout(DEFAULT_TIMEOUT, read).await {
            Ok(Ok(records)) => return Ok(records.iter().all(Vec::is_empty)),
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        Err(Refusal::Unavailable(format!(
            "cannot read the shard of the sender {}/{}: {cause}",
            sender.entity_type, sender.key
        )))
    }

    /// Adds the next check of the record `key` in the inbox of `entity` to `commit`.
    pub(crate) fn schedule_cleanup(
        &self,
        commit: &mut Commit,
        ownership: Ownership,
        entity: &Arc<str>,
        key: &[u8],
    ) {
        let delay = millis(self.config.request_retention.max(MIN_CHECK_INTERVAL));
        let position = self.expiry_position(ownership, self.wall_time().saturating_add(delay));
        let entry = Queued::Message {
            sender: Arc::clone(entity),
            to: Address {
                destination: Destination::Cleanup,
                key: Arc::clone(entity),
            },
            since: position.due,
            body: Arc::new(Body::message(Bytes::copy_from_slice(key))),
        };
        commit.enqueue(position, encode(&entry));
    }

    /// Carries out the checks of the inbox of `entity` that are due. Each channel has one.
    pub(crate) async fn clean_up(
        &self,
        entity: &str,
        channels: Vec<Messages>,
    ) -> Result<Vec<Receipt>, Refusal> {
        let entries = channels.iter().flat_map(|it| &it.messages);
        let checks: Vec<_> = entries.map(|it| self.check_record(entity, it)).collect();
        let results = join_all(checks).await.into_iter();
        let receipt = |()| Receipt {
            handled: 1,
            refusal: None,
        };
        results.map(|it| it.map(receipt)).collect()
    }

    /// Asks the sender's shard outside the actor, which a slow partition must not hold up.
    async fn check_record(&self, entity: &str, entry: &Message) -> Result<(), Refusal> {
        let key = &entry.body.payload;
        let shard = self.runtime.sharding().shard_of(entity);
        // The entry has been removed since it was dispatched.
        if key.is_empty() {
            return Ok(());
        }
        let ownership = self.state.lock().shards.get(shard).map(Shard::ownership);
        let record = self.read_inbox(ownership.ok_or_else(not_owned)?, key.to_vec());
        let retention = millis(self.config.request_retention);
        let is_old = |it: &Inbox| it.since().saturating_add(retention) <= self.wall_time();
        let mut obsolete = record.await?.filter(is_old);
        if let Some(record) = &obsolete {
            let [entity_type, sender] = EntityKeys(entity).decode_sender(key)?;
            let sender = Sender::new(entity_type, sender);
            // After an error it waits for the next check, so that an outage fills no backlog.
            if self.has_sender_finished(sender, record).await != Ok(true) {
                obsolete = None;
            }
        }
        let cleanup = Box::new(Cleanup {
            position: entry.position,
            key: key.clone(),
            obsolete,
        });
        let request = |reply| Request::CleanUp(cleanup, reply);
        let done = self
            .runtime
            .ask(&self.name, entity, DEFAULT_TIMEOUT, request);
        done.await.map_err(|unanswered| unanswered.refusal)
    }

    /// Returns the commit that removes the checked record, or else schedules its next check.
    pub(crate) async fn finish_cleanup(
        &self,
        ownership: Ownership,
        entity: &Arc<str>,
        cleanup: Cleanup,
    ) -> Result<Commit, Refusal> {
        let mut commit = Commit::default();
        let entry = ShardKey::Queue(cleanup.position).encode();
        let record = self.read_inbox(ownership, cleanup.key.to_vec());
        // A repeat must not schedule a second check.
        if self.get(ownership, entry.clone()).await?.is_none() {
            return Ok(commit);
        }
        commit.delete(entry);
        match record.await? {
            Some(record) if Some(&record) == cleanup.obsolete.as_ref() => {
                let mut state = self.state.lock();
                state.shards.feed_mut(ownership)?.forget(record.since());
                commit.delete(cleanup.key.into());
            }
            Some(_) => self.schedule_cleanup(&mut commit, ownership, entity, &cleanup.key),
            None => {}
        }
        Ok(commit)
    }
}
