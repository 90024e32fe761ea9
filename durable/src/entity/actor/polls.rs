//! How an [`EntityActor`] answers the polls of subscribers.

use std::sync::Arc;

use bytes::Bytes;
use greenroom::Context;

use super::EntityActor;
use crate::entity::activation::run_user_code;
use crate::entity::followers::fit_message;
use crate::handle::OwnedShard;
use crate::store::records::{EntityKeys, StoredEvent, last_number};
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

        let revision = activation.revision;
        if let Some(session) = waiter
            && after == Some(revision)
        {
            let polls = self.host.runtime.waiting_polls();
            activation.followers.add(polls, session, reply);
            return;
        }

        let since_deletion = activation.marks.deleted..revision;
        let updates = match after {
            Some(after) if after == revision => Ok(Updates::Events(Vec::new())),
            Some(after) if since_deletion.contains(&after) && activation.instance.has_events() => {
                self.send_events(after, revision, reply, ctx);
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
    let page = shard.scan(keys.clone(), MAX_UPDATES).await?;

    let first = page.records.first();
    if first.is_none_or(|(record, _)| *record != keys.start) {
        return Ok(Updates::Missed);
    }

    let mut events = Vec::new();
    let mut size = 0;
    for (number, (record, value)) in (after + 1..).zip(page.records) {
        // A later trim can run before an earlier one.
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
