//! How an [`EntityActor`] handles a call, and answers a repeat of it with the stored reply.

use std::time::Duration;

use bytes::Bytes;
use futures::future::OptionFuture;
use tokio::time::Instant;

use super::EntityActor;
use crate::engine::Counter;
use crate::entity::activation::handler::Origin;
use crate::entity::activation::request_filter::RequestFilter;
use crate::entity::activation::request_use::RequestUse;
use crate::entity::activation::run_user_code;
use crate::entity::definition::Output;
use crate::shard::commit::Commit;
use crate::shard::state::{StoredReply, find_reply};
use crate::store::Page;
use crate::store::records::{CallId, EntityKeys, ShardKey, StoredRequest, decode, encode};
use crate::wire::{Command, Identity, Refusal, Response, caller_left};

/// How much longer than its timeout a long call is stored, because the wall clocks can differ.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);

impl EntityActor {
    /// Drops `command` if its caller leaves before the load of the entity or the handler begins.
    pub(super) async fn on_command(
        &mut self,
        command: &Command,
        reply: &mut Response<Bytes>,
    ) -> Result<Bytes, Refusal> {
        tokio::select! {
            biased;
            entered = self.enter() => entered?,
            () = async { reply.closed().await } => return Err(caller_left()),
        }
        if !reply.is_awaited() {
            return Err(caller_left());
        }

        if self.activation.is_none() {
            let remaining = Duration::from_millis(command.remaining);
            self.load_deadline = Instant::now().checked_add(remaining);
        }

        let keys = EntityKeys(&self.key);
        let epoch = self.shard.ownership.owner.epoch;
        let key = match &command.identity {
            Identity::Step(step, action) => {
                let outcome = Box::pin(self.on_step(step, *action, &command.payload)).await?;
                return Ok(encode(&outcome).into());
            }
            Identity::Read => return Box::pin(self.on_read(&command.payload)).await,
            Identity::Request(id) => Some(keys.request(id.as_bytes())),
            Identity::Call(known) if *known < epoch => return Err(Refusal::Outdated(epoch)),
            Identity::Call(_) if command.is_long => {
                // No text starts with this byte.
                Some(keys.request(&[&[0xff][..], &encode(&command.id)].concat()))
            }
            Identity::Call(_) => None,
        };

        let mut request_use = None;
        let stored = self
            .stored_reply(command, key.as_ref(), &mut request_use)
            .await;
        self.host.log_lookup(&self.key, command, &stored);
        if let Some(reply) = stored? {
            self.host
                .engine
                .update(|engine| engine.count(Counter::Duplicate));
            return Ok(reply);
        }

        self.activation = Some(self.take_activation().await?);
        if !reply.is_awaited() {
            return Err(caller_left());
        }

        let store_reply = |this: &Self, commit: &mut Commit, output: &Output| {
            this.store_reply(commit, command, key, &output.reply);
            Ok(())
        };
        let origin = Origin::Call {
            request_id: command.request_id(),
            request_use,
        };
        let output = self.execute(&command.payload, origin, store_reply);
        Ok(output.await?.reply.into())
    }

    /// Handles a call from the handler of another entity, whose own commit may yet fail.
    async fn on_read(&mut self, command: &[u8]) -> Result<Bytes, Refusal> {
        let forbid_changes = |this: &Self, commit: &mut Commit, _: &Output| {
            if commit.size == 0 {
                return Ok(());
            }

            let handler = this.host.registered.handler_name(command).unwrap_or("?");
            Err(Refusal::failed(format_args!(
                "`{handler}` has changed something, but a call through `ctx.entity()` can only \
                 read; use `ctx.send` or `ctx.ask`"
            )))
        };

        let origin = Origin::Call {
            request_id: None,
            request_use: None,
        };
        Ok(self
            .execute(command, origin, forbid_changes)
            .await?
            .reply
            .into())
    }

    /// Adds `reply` to `commit`, unless no other attempt of `command` needs it.
    fn store_reply(
        &self,
        commit: &mut Commit,
        command: &Command,
        key: Option<Vec<u8>>,
        reply: &[u8],
    ) {
        let remaining = Duration::from_millis(command.remaining);
        let has_changes = commit.size > 0;

        let (key, payload, retention) = match (&command.identity, key) {
            (Identity::Request(_), Some(key)) => {
                let retention = self.host.config().request_retention.max(remaining);
                (key, &command.payload[..], retention)
            }
            // Nothing in memory would stop an earlier attempt of a call that lasts this long.
            (_, Some(key)) if command.is_long && (has_changes || command.attempt > 1) => {
                (key, &[][..], remaining.saturating_add(CLOCK_MARGIN))
            }
            _ if has_changes => {
                commit.store_reply(command.id, command.remaining, reply);
                return;
            }
            _ => return,
        };

        self.shard.context().add_expiry(commit, &key, retention);

        let record = StoredRequest {
            command: payload,
            reply,
        };
        commit.put(key, encode(&record));
    }

    /// Returns the reply to an earlier attempt. `key` is that of the record which may have it.
    /// Sets `request_use` if that is read along with the record.
    async fn stored_reply(
        &mut self,
        command: &Command,
        key: Option<&Vec<u8>>,
        request_use: &mut Option<RequestUse>,
    ) -> Result<Option<Bytes>, Refusal> {
        let engine = &self.host.engine;
        let ownership = self.shard.ownership;
        let remaining = (!command.is_long).then(|| Duration::from_millis(command.remaining));
        let uptime = engine.uptime();
        let has_reply =
            engine.update(|engine| engine.check_call(uptime, ownership, command, remaining))?;
        if has_reply {
            return Box::pin(self.read_reply(command.id)).await.map(Some);
        }

        let stored = match key {
            None => None,
            Some(key) => Box::pin(self.find_request(command, key, request_use)).await?,
        };
        let Some(stored) = stored else {
            return Ok(None);
        };

        let stored: StoredRequest<'_> = decode(&stored)?;
        let is_repeat = || (self.host.is_repeat)(stored.command, &command.payload);
        // The record of a call without a request ID has no command to compare.
        if stored.command.is_empty() || run_user_code(is_repeat)? {
            Ok(Some(Bytes::copy_from_slice(stored.reply)))
        } else {
            Err(Refusal::Conflict)
        }
    }

    /// Returns the reply that an attempt of `call` has stored in the tail or in a record.
    async fn read_reply(&mut self, call: CallId) -> Result<Bytes, Refusal> {
        let ownership = self.shard.ownership;
        let engine = &self.host.engine;
        let stored = engine.read(|engine| engine.stored_reply(ownership, call))?;

        match stored {
            StoredReply::Found(reply) => Ok(reply),
            StoredReply::InRecord(number) => {
                let record = self.shard.get(ShardKey::Replies(number).encode()).await?;
                find_reply(&record.unwrap_or_default(), call)
            }
        }
    }

    /// Returns the record `key` of a request, which the caller may then store.
    async fn find_request(
        &mut self,
        command: &Command,
        key: &[u8],
        request_use: &mut Option<RequestUse>,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let retention = self.host.config().request_retention;
        let filter = self.requests.as_ref();
        let needs_new_filter = filter.is_none_or(|filter| filter.is_stale(retention));
        if needs_new_filter {
            self.flush().await?;
            self.reset_filter();
        }

        if let Some(filter) = &mut self.requests {
            let is_new = filter.excludes(key);
            filter.insert(key);
            if is_new {
                return Ok(None);
            }
        }

        self.host
            .engine
            .update(|engine| engine.count(Counter::RequestLookup));
        let record = self.shard.get(key.to_vec());

        // These reads share its round trip. A repeat gets its reply even if they fail.
        let early_use = OptionFuture::from(self.read_use_early(command));
        if self.activation.is_none() {
            self.activation = self.take_activation().await.ok();
        } else {
            let page = self.read_requests().await;
            self.add_requests(page);
        }
        *request_use = early_use.await.and_then(Result::ok);

        record.await
    }

    /// Starts an empty filter of request IDs. The earlier commits must be acknowledged.
    pub(super) fn reset_filter(&mut self) {
        let usage = &self.host.request_filters;
        let limit = self.host.config().max_cached_request_ids;
        self.requests = Some(Box::new(RequestFilter::new(&self.key, usage, limit)));
    }

    /// Starts to read the next page of request IDs, if the filter needs one.
    pub(super) fn read_requests(
        &self,
    ) -> impl Future<Output = Option<Result<Page, Refusal>>> + use<> {
        let next = self.requests.as_ref().and_then(|filter| filter.next_page());
        OptionFuture::from(next.map(|(keys, len)| self.shard.scan(keys, len)))
    }

    /// After an error, the next lookup reads the page again.
    pub(super) fn add_requests(&mut self, page: Option<Result<Page, Refusal>>) {
        if let (Some(filter), Some(Ok(page))) = (&mut self.requests, page) {
            filter.add_page(&page);
        }
    }
}
