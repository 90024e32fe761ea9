//! How an [`EntityActor`] answers the polls of subscribers.

use std::sync::Arc;

use bytes::Bytes;
use greenroom::Context;

use super::EntityActor;
use crate::entity::activation::run_user_code;
use crate::entity::followers::fit_message;
use crate::handle::OwnedShard;
use crate::store::records::revision::jump_before;
use crate::store::records::{EntityKeys, Marks, StoredEvent, decode, last_number};
use crate::wire::{Follow, Refusal, Response, Updates};

/// The most events in one response to a subscriber.
const MAX_UPDATES: usize = 256;

impl EntityActor {
    pub(super) async fn on_follow(
        &mut self,
        Follow { after, waiter }: Follow,
        reply: Response<Updates>,
        ctx: &mut Context<Self>,
    ) {
        let loaded = match self.enter().await {
            Ok(()) => self.take_activation().await,
            Err(refusal) => Err(refusal),
        };
        let activation = match loaded {
            Ok(activation) => self.activation.insert(activation),
            Err(refusal) => {
                reply.send(Err(refusal));
                return;
            }
        };

        let name = Arc::clone(self.host.name());
        let key = Arc::clone(&self.key);
        let reply = reply.adapt(move |updates: Result<_, _>| fit_message(updates?, &name, &key));

        // Subscribers wait at the floor, so that the next event always follows their revision.
        let last = activation.revision;
        let revision = last.max(self.shard.ownership.revision_floor());
        if let Some(session) = waiter
            && after == Some(revision)
        {
            let polls = self.host.runtime.waiting_polls();
            activation.followers.add(polls, session, reply);
            return;
        }

        let since_deletion = activation.marks.deleted..last;
        let updates = match after {
            Some(after) if after == revision => Ok(Updates::Events(Vec::new())),
            Some(after) if after == last => Ok(Updates::Jump(revision)),
            Some(after) if since_deletion.contains(&after) && activation.instance.has_events() => {
                self.send_events(after, last, reply, ctx);
                return;
            }
            _ => {
                let state = run_user_code(|| activation.instance.encode_state());
                state.map(|state| Updates::State(revision, state.into()))
            }
        };
        self.respond(reply, updates);
    }

    /// Replies with the next events from `after` up to `last`. A task reads them, so that the
    /// entity can handle other requests meanwhile.
    fn send_events(
        &self,
        after: u64,
        last: u64,
        reply: Response<Updates>,
        ctx: &mut Context<Self>,
    ) {
        let shard = self.shard.clone();
        let key = Arc::clone(&self.key);
        let last_write = self.last_write;
        let send = async move {
            let read = async {
                shard.flush(last_write).await?;
                read_events(&shard, &key, after, last).await
            };
            reply.send(read.await);
        };

        // If no task can start, the subscriber gets no reply and asks again.
        drop(ctx.spawn_task(send));
    }
}

/// Reads the next durable events of the entity `key`, from `after` up to `last`.
async fn read_events(
    shard: &OwnedShard,
    key: &str,
    after: u64,
    last: u64,
) -> Result<Updates, Refusal> {
    /// Well below the limit of a remote message.
    const MAX_SIZE: usize = 1 << 20;

    let keys = EntityKeys(key).events(after + 1..last + 1);
    let page = shard.scan(keys, MAX_UPDATES).await?;

    let Some((first, _)) = page.records.first() else {
        return Ok(Updates::Missed);
    };
    let first = last_number(first)?;
    if first != after + 1 {
        return Ok(match jump_before(first) {
            Some(floor) if read_jump(shard, key, floor).await? == after => Updates::Jump(floor),
            _ => Updates::Missed,
        });
    }

    let mut events = Vec::new();
    let mut size = 0;
    for (number, (record, value)) in (after + 1..).zip(page.records) {
        // A jump follows, or a later trim has run before an earlier one.
        if last_number(&record)? != number {
            break;
        }

        events.push(Bytes::copy_from_slice(StoredEvent::decode(&value)?.event));
        size += value.len();
        if size >= MAX_SIZE {
            break;
        }
    }

    Ok(Updates::Events(events))
}

/// Returns the revision from which the entity `key` has jumped to `floor`.
async fn read_jump(shard: &OwnedShard, key: &str, floor: u64) -> Result<u64, Refusal> {
    let keys = EntityKeys(key);
    if let Some(revision) = shard.get(keys.jump(floor)).await? {
        return Ok(decode(&revision)?);
    }

    // These are read second, so they show a deletion that has just removed that record.
    let marks = shard.get(keys.marks()).await?;
    let marks: Option<Marks> = marks.as_deref().map(decode).transpose()?;
    Ok(marks.unwrap_or_default().deleted)
}
