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

use futures::future::join_all;
use tokio::time::timeout;

use crate::handle::{NodeContext, OwnedShard, SharedEngine};
use crate::router::Router;
use crate::shard::commit::Commit;
use crate::store::Scan;
use crate::store::records::{DedupRecord, EntityKeys, ShardKey, decode};
use crate::wire::{Cleanup, DEFAULT_TIMEOUT, Message, Messages, Receipt, Refusal, Request};

/// An entity that sends messages, or the one that stands for a bucket of sagas.
#[derive(Clone, Copy)]
pub(crate) struct SenderId<'a> {
    pub(crate) entity_type: &'a str,
    pub(crate) key: &'a str,
}

impl<'a> SenderId<'a> {
    pub(crate) const fn new(entity_type: &'a str, key: &'a str) -> Self {
        Self { entity_type, key }
    }

    /// Returns whether it will never repeat what `record` stands for.
    async fn has_finished(self, node: &NodeContext, record: &DedupRecord) -> Result<bool, Refusal> {
        let shard = node.sharding.shard_of(self.key);
        let scan = Scan::of_key(shard, record.sender_record(self.key));
        let read = node.read_all(self.entity_type, vec![scan], 1);

        let cause = match timeout(DEFAULT_TIMEOUT, read).await {
            Ok(Ok(records)) => return Ok(records.iter().all(Vec::is_empty)),
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        Err(Refusal::Unavailable(format!(
            "cannot read the shard of the sender {}/{}: {cause}",
            self.entity_type, self.key
        )))
    }
}

/// Starts to read the dedup record `key`.
pub(crate) fn read_dedup(
    shard: &OwnedShard,
    key: Vec<u8>,
) -> impl Future<Output = Result<Option<DedupRecord>, Refusal>> + use<> {
    let value = shard.get(key);
    async move { Ok(value.await?.as_deref().map(decode).transpose()?) }
}

/// Returns whether an attempt that has found no record must be ignored, because it may have had
/// one. `record` is what it would store.
pub(crate) async fn is_obsolete(
    shard: &OwnedShard,
    sender: SenderId<'_>,
    record: &DedupRecord,
) -> Result<bool, Refusal> {
    let forgotten_until = shard
        .engine
        .read(|engine| engine.forgotten_until(shard.ownership))?;
    if Some(record.since()) > forgotten_until {
        return Ok(false);
    }

    // Boxed, because it is rare and its future is large.
    Box::pin(sender.has_finished(&shard.engine.node, record)).await
}

/// Carries out the checks of the dedup records of `entity` that are due. Each channel has one.
pub(super) async fn clean_up(
    engine: &Arc<SharedEngine>,
    router: &Router,
    entity: &str,
    channels: Vec<Messages>,
) -> Result<Vec<Receipt>, Refusal> {
    let entries = channels.iter().flat_map(|channel| &channel.messages);
    let checks = entries.map(|entry| check_record(engine, router, entity, entry));
    let results = join_all(checks.collect::<Vec<_>>()).await;

    let receipt = |()| Receipt {
        handled: 1,
        refusal: None,
    };
    results
        .into_iter()
        .map(|result| result.map(receipt))
        .collect()
}

/// Asks the sender's shard outside the actor, which a slow bucket must not hold up.
async fn check_record(
    engine: &Arc<SharedEngine>,
    router: &Router,
    entity: &str,
    entry: &Message,
) -> Result<(), Refusal> {
    let key = &entry.body.payload;
    // The entry has been removed since it was dispatched.
    if key.is_empty() {
        return Ok(());
    }

    let shard = OwnedShard::current(engine, engine.node.sharding.shard_of(entity))?;
    let record = if *key == EntityKeys(entity).snapshot() {
        None
    } else {
        read_dedup(&shard, key.to_vec()).await?
    };

    let retention = engine.config().request_retention;
    let is_old = |record: &DedupRecord| record.since() + retention <= engine.wall_time();
    let mut obsolete = record.filter(is_old);
    if let Some(record) = &obsolete {
        let [entity_type, sender] = EntityKeys(entity).decode_sender(key)?;
        let sender = SenderId::new(entity_type, sender);
        // After an error it waits for the next check, so that an outage fills no backlog.
        if sender.has_finished(&engine.node, record).await != Ok(true) {
            obsolete = None;
        }
    }

    let cleanup = Box::new(Cleanup {
        position: entry.position,
        key: key.clone(),
        obsolete,
    });
    let request = |reply| Request::CleanUp(cleanup, reply);
    let done = router.ask(engine.name(), entity, DEFAULT_TIMEOUT, request);
    done.await.map_err(|unanswered| unanswered.refusal)
}

/// Returns the commit that removes the checked record, or else schedules its next check.
pub(crate) async fn finish_cleanup(
    shard: &OwnedShard,
    entity: &Arc<str>,
    cleanup: Cleanup,
) -> Result<Commit, Refusal> {
    let mut commit = Commit::default();
    let entry = ShardKey::Queue(cleanup.position).encode();
    let record = read_dedup(shard, cleanup.key.to_vec());

    // A repeat must not schedule a second check.
    if shard.get(entry.clone()).await?.is_none() {
        return Ok(commit);
    }
    commit.delete(entry);

    match record.await? {
        Some(record) if Some(&record) == cleanup.obsolete.as_ref() => {
            let since = record.since();
            shard
                .engine
                .update(|engine| engine.forget_until(shard.ownership, since))?;
            commit.delete(cleanup.key.into());
        }
        Some(_) => shard
            .context()
            .schedule_cleanup(&mut commit, entity, &cleanup.key),
        None => {}
    }
    Ok(commit)
}
