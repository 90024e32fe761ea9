//! [`EntityActor`]: handles the requests to one entity.
//!
//! # Design
//!
//! A handler's failure is not a failure of the actor. Its changes are discarded, so a supervisor
//! has nothing to repair, and a restart delay would hold up the entity's other callers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::OptionFuture;
use greenroom::panic::catch_panic;
use greenroom::{Actor, ActorResult, Context, StopReason};
use tokio::time::Instant;

use super::activation::{Activation, Origin, run_user_code};
use super::context::HostLink;
use super::definition::Output;
use super::followers::fit_message;
use super::host::EntityHost;
use super::rebuild::FailedRebuild;
use super::request_filter::RequestFilter;
use crate::durable::engine::{BacklogLimit, Counter};
use crate::durable::handle::OwnedShard;
use crate::durable::schedule::millis;
use crate::durable::shard::commit::Commit;
use crate::durable::shard::state::{AwaitedWrite, Ownership, StoredReply, find_reply};
use crate::durable::store::Page;
use crate::durable::store::records::{
    CallId, EntityKeys, Inbox, ShardKey, StepOutcome, StoredEvent, StoredRequest, Timer, decode,
    encode, last_number,
};
use crate::durable::wire::{
    Cleanup, Command, Delivery, Follow, Identity, Message, Messages, ProjectionRequest, Receipt,
    Refusal, Request, Response, StepAction, StepId, Updates, not_owned,
};
use crate::durable::workers::inbox::{SenderId, finish_cleanup, is_obsolete, read_inbox};
use crate::durable::workers::permit_server::LIMITER_KEY;

/// The longest timeout of a call that is remembered in memory. A longer one is looked up in the
/// store, like a caller's own request ID.
const MAX_RESIDENT_TIMEOUT: Duration = Duration::from_secs(60);

/// How much longer than its timeout such a call is stored, because the wall clocks can differ.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);

/// The time after which an entity returns the rest of a delivery, to serve its other requests.
const DELIVERY_TIME_SLICE: Duration = Duration::from_millis(100);

/// Below the limit of a remote message, so that a call works alike from every node.
const MAX_REPLY_SIZE: usize = 4_000_000;

/// The most events in one response to a subscriber.
const MAX_UPDATES: usize = 256;

pub(crate) struct EntityActor {
    pub(super) host: Arc<EntityHost>,
    pub(super) key: Arc<str>,
    /// The claim of the shard under which the other fields are valid.
    pub(super) shard: OwnedShard,
    /// The write with the last commit, which each response waits for. At first it is the last one
    /// of the shard, because an earlier actor may have left commits.
    pub(super) last_write: AwaitedWrite,
    /// The end of the shard's feed after the last commit, if that is known.
    feed_end: Option<u64>,
    pub(super) activation: Option<Box<Activation>>,
    requests: Option<Box<RequestFilter>>,
    pub(super) failed_rebuild: Option<Box<FailedRebuild>>,
}

impl Actor for EntityActor {
    type Msg = Request;

    // Boxed, so that the task of an idle entity is small.
    fn handle(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = ActorResult> + Send {
        Box::pin(async move {
            match request {
                Request::Command(command, reply) => {
                    let result = self.on_command(&command).await;
                    self.respond(reply, result);
                }
                Request::Deliver(delivery, reply) => {
                    let result = Box::pin(self.on_delivery(&delivery)).await;
                    self.respond(reply, result);
                }
                Request::Follow(follow, reply) => {
                    Box::pin(self.on_follow(*follow, reply, ctx)).await;
                }
                Request::Resolve(request, reply) => {
                    let result = Box::pin(self.on_resolve(*request)).await;
                    self.respond(reply, result);
                }
                Request::Repair(repair, reply) => {
                    let result = Box::pin(self.on_repair(*repair)).await;
                    self.respond(reply, result);
                }
                Request::Project(request, reply) => match self.enter().await {
                    Ok(()) => self.on_control(&request, reply),
                    Err(refusal) => reply.send(Err(refusal)),
                },
                Request::CleanUp(cleanup, reply) => {
                    let result = Box::pin(self.on_cleanup(*cleanup)).await;
                    self.respond(reply, result);
                }
                Request::EndAttempt(end, reply) => {
                    let result = Box::pin(self.on_attempt_end(&end)).await;
                    self.respond(reply, result);
                }
                Request::Report(report, reply) => reply.send(self.host.permits.on_report(*report)),
                Request::AwaitPermits(session, reply) => {
                    self.host.permits.on_await_permits(session, reply)
                }
            }
            Ok(())
        })
    }

    /// The next owner would fence the unfinished writes, and their callers would have to ask again.
    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        if *self.key == *LIMITER_KEY {
            self.host.permits.release_waiters();
        }
        drop(self.shard.flush(self.last_write).await);
        Ok(())
    }

    fn describe(request: &Request) -> &'static str {
        match request {
            Request::Command(..) => "Command",
            Request::Deliver(..) => "Deliver",
            Request::Follow(..) => "Follow",
            Request::Resolve(..) => "Resolve",
            Request::Repair(..) => "Repair",
            Request::Project(..) => "Project",
            Request::CleanUp(..) => "CleanUp",
            Request::EndAttempt(..) => "EndAttempt",
            Request::Report(..) => "Report",
            Request::AwaitPermits(..) => "AwaitPermits",
        }
    }

    /// A delivery has messages from many traces, each of which gets a span of its own.
    fn is_traced(request: &Request) -> bool {
        matches!(request, Request::Command(..))
    }
}

impl EntityActor {
    pub(crate) fn new(host: &Arc<EntityHost>, key: &str) -> Self {
        let unclaimed = Ownership {
            shard: host.runtime.sharding().shard_of(key),
            ..Ownership::default()
        };
        Self {
            host: Arc::clone(host),
            key: key.into(),
            shard: OwnedShard::new(&host.engine, unclaimed),
            last_write: AwaitedWrite::Last,
            feed_end: None,
            activation: None,
            requests: None,
            failed_rebuild: None,
        }
    }

    pub(super) async fn enter(&mut self) -> Result<(), Refusal> {
        let ownership = self.host.engine.enter(self.shard.number()).await?;
        if ownership != self.shard.ownership {
            self.shard.ownership = ownership;
            self.last_write = AwaitedWrite::Last;
            self.activation = None;
            self.feed_end = None;
            self.requests = None;
            self.failed_rebuild = None;
        }
        Ok(())
    }

    /// Sends `result` once everything that it can reveal is durable.
    pub(super) fn respond<T: Send + 'static>(
        &self,
        reply: Response<T>,
        result: Result<T, Refusal>,
    ) {
        match (result, self.shard.check_lease()) {
            (Err(refusal @ Refusal::Unavailable(_)), _) | (_, Err(refusal)) => {
                reply.send(Err(refusal));
            }
            (result, Ok(())) => {
                let send = |written: Result<(), Refusal>| reply.send(written.and(result));
                self.shard.after_write(self.last_write, send);
            }
        }
    }

    /// Takes the loaded state, or loads it. It is dropped unless the caller puts it back, so no
    /// error can leave a state that differs from the commits.
    pub(super) async fn take_activation(&mut self) -> Result<Box<Activation>, Refusal> {
        if let Some(activation) = self.activation.take() {
            return Ok(activation);
        }
        Box::pin(async {
            self.flush().await?;
            if self.requests.is_none() && self.host.request_filters.is_worth_loading() {
                self.reset_filter();
            }
            let page = self.read_requests();
            let loaded = self.load().await;
            self.add_requests(page.await);
            loaded.inspect_err(|refusal| self.log_failure("cannot load an entity", refusal))
        })
        .await
    }

    pub(super) async fn flush(&mut self) -> Result<(), Refusal> {
        self.shard.flush(self.last_write).await?;
        self.last_write = AwaitedWrite::Nothing;
        Ok(())
    }

    fn reset_filter(&mut self) {
        let (usage, limit) = (
            &self.host.request_filters,
            self.host.config().max_cached_request_ids,
        );
        self.requests = Some(Box::new(RequestFilter::new(&self.key, usage, limit)));
    }

    /// Starts to read the next page of request IDs, if the filter needs one.
    fn read_requests(&self) -> impl Future<Output = Option<Result<Page, Refusal>>> + use<> {
        let next = self.requests.as_ref().and_then(|it| it.next_page());
        OptionFuture::from(next.map(|(keys, len)| self.shard.scan(keys, len)))
    }

    /// After an error, the next lookup reads the page again.
    fn add_requests(&mut self, page: Option<Result<Page, Refusal>>) {
        if let (Some(filter), Some(Ok(page))) = (&mut self.requests, page) {
            filter.add_page(&page);
        }
    }

    /// Returns the record `key` of a request, which the caller may then store.
    async fn find_request(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        let retention = self.host.config().request_retention;
        if self
            .requests
            .as_ref()
            .is_none_or(|it| it.is_stale(retention))
        {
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
        if self.activation.is_none() {
            self.activation = self.take_activation().await.ok();
        } else {
            let page = self.read_requests().await;
            self.add_requests(page);
        }
        record.await
    }

    fn log_failure(&self, what: &'static str, refusal: &Refusal) {
        if let Refusal::Failed(error) = refusal
            && let Some(suppressed) = self.host.engine.admit_warning(what)
        {
            let entity_type = &**self.host.name();
            let key = &*self.key;
            tracing::error!(entity_type, key, error, suppressed, "{what}");
        }
    }

    /// Runs a handler and commits its changes. `finish` adds to the commit, or prevents it. If the
    /// reply is an `Err`, the commit has nothing else.
    pub(super) async fn execute(
        &mut self,
        command: &[u8],
        origin: Origin<'_>,
        finish: impl FnOnce(&Self, &mut Commit, &Output) -> Result<(), Refusal>,
    ) -> Result<Output, Refusal> {
        let mut activation = self.take_activation().await?;
        let link = HostLink {
            host: Arc::clone(&self.host),
            ownership: self.shard.ownership,
            last_write: self.last_write,
        };
        let span = origin.span(&self.host, &self.key);
        let result = activation.run(link, command, origin, &span).await;
        let scope = activation.instance.scope();
        if scope.changes.get_mut().task_changes.is_some() && !scope.pending_tasks.is_empty() {
            Box::pin(scope.read_cancelled(&self.shard, &self.key)).await?;
        }
        let _entered = span.enter();
        if let Some(cause) = self.host.tracer().current() {
            activation
                .instance
                .scope()
                .changes
                .get_mut()
                .set_cause(cause);
        }
        let result =
            result.inspect_err(|it| self.log_failure("the handler of an entity failed", it));
        let is_rejected = result.as_ref().is_ok_and(|it| it.rejection.is_some());
        let result = match result {
            Ok(output) if output.reply.len() > MAX_REPLY_SIZE => {
                Err(Refusal::failed(format_args!(
                    "the reply takes {} bytes, but the limit is {MAX_REPLY_SIZE}; send less",
                    output.reply.len()
                )))
            }
            Ok(output) => {
                let finish = |this: &Self, commit: &mut Commit| finish(this, commit, &output);
                let committed = match output.rejection {
                    None => self.commit(&mut activation, origin, finish),
                    Some(_) => self.commit_records(finish),
                };
                committed.map(|()| output)
            }
            Err(refusal) => Err(refusal),
        };
        self.host
            .log_execution(&self.key, command, origin, is_rejected, &result);
        if activation.discard_changes() {
            self.activation = Some(activation);
        }
        result
    }

    pub(super) fn commit(
        &mut self,
        activation: &mut Activation,
        origin: Origin<'_>,
        finish: impl FnOnce(&Self, &mut Commit) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let host = &self.host;
        let mut commit = Commit::default();
        let mut prepared = activation.prepare(host, &self.shard, &self.key, &mut commit)?;
        finish(self, &mut commit)?;
        if commit.size > 0 {
            host.engine.settings.check_size(&commit)?;
            let snapshot = activation.add_snapshot(host, &self.key, &mut prepared, &mut commit);
            let limit = match origin {
                Origin::Message { .. } => BacklogLimit::Doubled,
                Origin::Call { .. } | Origin::Timer { .. } => BacklogLimit::Normal,
            };
            let committed = self.shard.commit(commit, limit)?;
            self.last_write = AwaitedWrite::Sequence(committed.sequence);
            self.feed_end = Some(committed.feed_end);
            for part in snapshot {
                self.last_write = AwaitedWrite::Sequence(self.shard.add_to_write(part)?);
            }
        }
        for (follower, updates) in activation.finish(prepared) {
            self.respond(follower, Ok(updates));
        }
        Ok(())
    }

    /// Commits the records that `add` adds, which are not part of the entity's state.
    pub(super) fn commit_records(
        &mut self,
        add: impl FnOnce(&Self, &mut Commit) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut commit = Commit::default();
        add(self, &mut commit)?;
        if commit.size > 0 {
            self.host.engine.settings.check_size(&commit)?;
            let sequence = match commit.messages.is_empty() {
                true => self.shard.add_to_write(commit)?,
                false => self.shard.commit(commit, BacklogLimit::Doubled)?.sequence,
            };
            self.last_write = AwaitedWrite::Sequence(sequence);
        }
        Ok(())
    }

    async fn on_command(&mut self, command: &Command) -> Result<Bytes, Refusal> {
        self.enter().await?;
        let keys = EntityKeys(&self.key);
        let epoch = self.shard.ownership.owner.epoch;
        let is_resident = command.remaining <= millis(MAX_RESIDENT_TIMEOUT);
        let key = match &command.identity {
            Identity::Step(step, action) => {
                let outcome = Box::pin(self.on_step(step, *action, &command.payload)).await?;
                return Ok(encode(&outcome).into());
            }
            Identity::Request(id) => Some(keys.request(id.as_bytes())),
            Identity::Call(known) if *known < epoch => return Err(Refusal::Outdated(epoch)),
            // An earlier attempt had more time left, and may have taken this path.
            Identity::Call(_) if !is_resident || command.attempt > 1 => {
                // No text starts with this byte.
                Some(keys.request(&[&[0xff][..], &encode(&command.id)].concat()))
            }
            Identity::Call(_) => None,
        };
        let stored = self.stored_reply(command, is_resident, key.as_ref()).await;
        self.host.log_lookup(&self.key, command, &stored);
        if let Some(reply) = stored? {
            self.host
                .engine
                .update(|engine| engine.count(Counter::Duplicate));
            return Ok(reply);
        }
        let store_reply = |this: &Self, commit: &mut Commit, output: &Output| {
            this.store_reply(commit, command, is_resident, key, &output.reply);
            Ok(())
        };
        let output = self.execute(&command.payload, Origin::of_call(command), store_reply);
        Ok(output.await?.reply.into())
    }

    /// Adds `reply` to `commit`, unless no other attempt of `command` needs it.
    fn store_reply(
        &self,
        commit: &mut Commit,
        command: &Command,
        is_resident: bool,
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
            (_, Some(key)) if !is_resident && (has_changes || command.attempt > 1) => {
                (key, &[][..], remaining.saturating_add(CLOCK_MARGIN))
            }
            _ if has_changes => return commit.store_reply(command.id, command.remaining, reply),
            _ => return,
        };
        self.shard.context().add_expiry(commit, &key, retention);
        let command = payload;
        commit.put(key, encode(&StoredRequest { command, reply }));
    }

    /// Returns the reply to an earlier attempt. `key` is that of the record which may have it.
    async fn stored_reply(
        &mut self,
        command: &Command,
        is_resident: bool,
        key: Option<&Vec<u8>>,
    ) -> Result<Option<Bytes>, Refusal> {
        let engine = &self.host.engine;
        let ownership = self.shard.ownership;
        let remaining = is_resident.then(|| Duration::from_millis(command.remaining));
        let uptime = engine.uptime();
        if engine.update(|engine| engine.check_call(uptime, ownership, command, remaining))? {
            return Box::pin(self.read_reply(command.id)).await.map(Some);
        }
        let stored = match key {
            None => None,
            // A resent call is rare, and stores no such record.
            Some(key) if is_resident && command.request_id().is_none() => {
                self.shard.get(key.clone()).await?
            }
            Some(key) => Box::pin(self.find_request(key)).await?,
        };
        let (Some(stored), host) = (stored, &self.host) else {
            return Ok(None);
        };
        let stored: StoredRequest<'_> = decode(&stored)?;
        let is_repeat = || (host.is_repeat)(stored.command, &command.payload);
        match stored.command.is_empty() || run_user_code(is_repeat)? {
            true => Ok(Some(Bytes::copy_from_slice(stored.reply))),
            false => Err(Refusal::Conflict),
        }
    }

    /// Returns the reply that an attempt of `call` has stored in the tail or in a record.
    async fn read_reply(&mut self, call: CallId) -> Result<Bytes, Refusal> {
        let ownership = self.shard.ownership;
        match self
            .host
            .engine
            .read(|engine| engine.stored_reply(ownership, call))?
        {
            StoredReply::Found(reply) => Ok(reply),
            StoredReply::InRecord(number) => {
                let record = self.shard.get(ShardKey::Replies(number).encode()).await?;
                find_reply(&record.unwrap_or_default(), call)
            }
        }
    }

    /// Returns the outcome that `step` has after `action`.
    async fn on_step(
        &mut self,
        step: &StepId,
        action: StepAction,
        command: &[u8],
    ) -> Result<StepOutcome, Refusal> {
        let entity_type = &*step.sender_type;
        let sender_key = &*step.sender;
        let key = EntityKeys(&self.key).step(entity_type, sender_key, step.saga, step.index);
        let record = |outcome| Inbox::Step {
            saga: step.saga,
            since: step.started_at,
            outcome,
        };
        let mut stored = match read_inbox(&self.shard, key.clone()).await? {
            Some(Inbox::Step { outcome, .. }) => Some(outcome),
            _ => None,
        };
        let sender = SenderId::new(entity_type, sender_key);
        let is_new = stored.is_none();
        let cancelled = record(StepOutcome::Cancelled);
        if is_new && is_obsolete(&self.shard, sender, &cancelled).await? {
            stored = Some(StepOutcome::Cancelled);
        }
        let put = |this: &Self, commit: &mut Commit, record: &Inbox| {
            if is_new {
                this.shard
                    .context()
                    .schedule_cleanup(commit, &this.key, &key);
            }
            commit.put(key.clone(), encode(record));
            Ok(())
        };
        let outcome_of = |output: &Output| match (action, &output.rejection) {
            (StepAction::Execute, Some(reason)) => Ok(StepOutcome::Refused(reason.clone())),
            (StepAction::Compensate, _) => accept(output).map(|()| StepOutcome::Cancelled),
            _ => accept(output).map(|()| StepOutcome::Done(output.reply.clone().into())),
        };
        let outcome = match (stored, action) {
            (None, StepAction::Resolve | StepAction::Compensate) => {
                self.commit_records(|this, commit| put(this, commit, &cancelled))?;
                StepOutcome::Cancelled
            }
            (None, _) | (Some(StepOutcome::Done(_)), StepAction::Compensate) => {
                let finish = |this: &Self, commit: &mut Commit, output: &Output| {
                    // A saga that has begun must be able to finish, or to compensate.
                    commit.needs_space = false;
                    put(this, commit, &record(outcome_of(output)?))
                };
                let origin = Origin::Call { request_id: None };
                return outcome_of(&self.execute(command, origin, finish).await?);
            }
            (Some(outcome), _) => {
                self.host
                    .engine
                    .update(|engine| engine.count(Counter::Duplicate));
                outcome
            }
        };
        self.host.log_skipped_step(&self.key, command, &outcome);
        Ok(outcome)
    }

    async fn on_delivery(&mut self, delivery: &Delivery) -> Result<Vec<Receipt>, Refusal> {
        self.enter().await?;
        let Delivery {
            sender_type,
            channels,
            timeout,
            timer_owner,
        } = delivery;
        if timer_owner.is_some_and(|it| it != self.shard.ownership.owner) {
            return Err(not_owned());
        }
        let limit = Duration::from_millis(*timeout);
        let mut reads = Vec::new();
        for Messages { sender, messages } in channels {
            let is_timer = messages.iter().all(|it| it.position.is_timer());
            let key = (!is_timer).then(|| EntityKeys(&self.key).inbox(sender_type, sender));
            reads.push(key.map(|key| read_inbox(&self.shard, key)));
        }
        let mut receipts = Vec::new();
        let mut slice_end = None;
        for (Messages { sender, messages }, read) in channels.iter().zip(reads) {
            let sender = SenderId::new(sender_type, sender);
            let mut inbox = OptionFuture::from(read).await.transpose()?.flatten();
            let mut receipt = Receipt::default();
            for message in messages {
                if slice_end.is_some_and(|end| Instant::now() >= end) {
                    receipts.extend((receipt.handled > 0).then_some(receipt));
                    return Ok(receipts);
                }
                let id = message.position.id;
                if !matches!(inbox, Some(Inbox::Messages { last, .. }) if id <= last) {
                    slice_end.get_or_insert_with(|| Instant::now() + DELIVERY_TIME_SLICE);
                    let handled = match message.position.is_timer() {
                        true => self.on_timer(message, limit).await,
                        false => self.on_message(sender, message, &mut inbox, limit).await,
                    };
                    let command = &message.body.payload;
                    receipt.refusal = handled
                        .err()
                        .map(|it| self.host.registered.defer_stranded(command, it));
                } else {
                    self.host
                        .log_repeated_message(&self.key, &message.body.payload);
                }
                match receipt.refusal {
                    None => receipt.handled += 1,
                    Some(refusal @ Refusal::Unavailable(_)) => return Err(refusal),
                    Some(_) => break,
                }
            }
            receipts.push(receipt);
        }
        Ok(receipts)
    }

    /// Handles a message that `inbox`, the record of its sender, does not include.
    async fn on_message(
        &mut self,
        sender: SenderId<'_>,
        message: &Message,
        inbox: &mut Option<Inbox>,
        limit: Duration,
    ) -> Result<(), Refusal> {
        let last = message.position.id;
        let since = message.since;
        let is_new = inbox.is_none();
        let since = inbox.as_ref().map_or(since, |it| it.since().max(since));
        let record = Inbox::Messages { last, since };
        if is_new && is_obsolete(&self.shard, sender, &record).await? {
            self.host
                .log_repeated_message(&self.key, &message.body.payload);
            return Ok(());
        }
        let consume = |this: &Self, commit: &mut Commit| {
            let key = EntityKeys(&this.key).inbox(sender.entity_type, sender.key);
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
                this.answer(commit, sender, body, None)
                    .and_then(|()| consume(this, commit))
            })?;
        } else if body.outcome.is_none() {
            let origin = Origin::Message {
                body,
                timeout: limit,
            };
            let finish = |this: &Self, commit: &mut Commit, output: &Output| {
                this.answer(commit, sender, body, Some(output))?;
                consume(this, commit)
            };
            self.execute(&body.payload, origin, finish).await?;
        } else if !self.try_outcome(body, limit, consume).await? {
            self.postpone(Arc::clone(&message.body), consume)?;
        }
        *inbox = Some(record);
        Ok(())
    }

    async fn on_timer(&mut self, tick: &Message, limit: Duration) -> Result<(), Refusal> {
        if tick.body.outcome.is_some() {
            return self.on_postponed(tick, limit).await;
        }
        let activation = self.take_activation().await?;
        let body = &*tick.body;
        let timers = &self.activation.insert(activation).instance.scope().timers;
        let is_set = |timer: &&Timer| timers.get(&timer.name) == Some(&tick.position);
        match body.timer.as_deref().filter(is_set) {
            Some(timer) => {
                let origin = Origin::Timer {
                    timer,
                    body,
                    timeout: limit,
                };
                let handled = self.execute(&body.payload, origin, |_, _, output| accept(output));
                handled.await.map(drop)
            }
            // The timer has fired already, or was cancelled or replaced.
            None => Ok(()),
        }
    }

    fn on_control(&self, request: &ProjectionRequest, reply: Response<()>) {
        let now = self.host.engine.now();
        let ownership = self.shard.ownership;
        self.host.engine.update(|engine| {
            engine.control_projection(now, ownership, &self.key, self.feed_end, request, reply);
        });
    }

    /// Runs in the actor, so that no message or step changes the record meanwhile.
    async fn on_cleanup(&mut self, cleanup: Cleanup) -> Result<(), Refusal> {
        self.enter().await?;
        let finished = finish_cleanup(&self.shard, &self.key, cleanup);
        let commit = finished.await?;
        self.commit_records(|_, records| {
            *records = commit;
            Ok(())
        })
    }

    async fn on_follow(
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
            Err(refusal) => return reply.send(Err(refusal)),
        };
        let name = Arc::clone(self.host.name());
        let key = Arc::clone(&self.key);
        let reply = reply.adapt(move |updates: Result<_, _>| fit_message(updates?, &name, &key));
        let revision = activation.revision;
        if let Some(session) = waiter.filter(|_| after == Some(revision)) {
            let polls = self.host.runtime.waiting_polls();
            return activation.followers.add(polls, session, reply);
        }
        let updates = match after {
            Some(after) if after == revision => Ok(Updates::Events(Vec::new())),
            Some(after)
                if (activation.marks.deleted..revision).contains(&after)
                    && activation.instance.has_events() =>
            {
                let shard = self.shard.clone();
                let key = Arc::clone(&self.key);
                let last_write = self.last_write;
                // If no task can start, the subscriber gets no reply and asks again.
                return drop(ctx.spawn_task(async move {
                    let read = async {
                        shard.flush(last_write).await?;
                        read_events(&shard, &key, after, revision).await
                    };
                    reply.send(read.await);
                }));
            }
            _ => match catch_panic(|| activation.instance.encode_state()) {
                Ok(state) => state
                    .map(|it| Updates::State(revision, it.into()))
                    .map_err(Into::into),
                Err(panic) => Err(Refusal::failed(panic)),
            },
        };
        self.respond(reply, updates);
    }
}

/// Turns an `Err` that no caller would see into a failure, so that its command is retried.
pub(super) fn accept(output: &Output) -> Result<(), Refusal> {
    match &output.rejection {
        Some(error) => Err(Refusal::failed(format_args!(
            "the handler returned an error: {error}"
        ))),
        None => Ok(()),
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
    if page
        .records
        .first()
        .is_none_or(|(first, _)| *first != keys.start)
    {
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
