//! [`EntityActor`]: handles the requests to one entity.
//!
//! # Design
//!
//! A handler's failure is not a failure of the actor. Its changes are discarded, so a supervisor
//! has nothing to repair, and a restart delay would hold up the entity's other callers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::panic::catch_panic;
use greenroom::{Actor, ActorResult, Context, StopReason};
use tokio::time::Instant;

use super::activation::{Activation, Origin};
use super::followers::fit_message;
use super::host::Host;
use super::records::{
    Body, EntityKeys, MessageId, Position, Queued, ShardKey, StoredCall, StoredEvent, StoredParked,
    StoredRequest, decode, encode, last_number,
};
use super::schedule::{MAX_MILLIS, millis};
use super::shard::{Commit, Ownership};
use super::wire::{
    Command, Delivery, Follow, Receipt, Refusal, Request, Resolution, Response, Updates,
};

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

pub(super) struct EntityActor {
    host: Arc<Host>,
    key: Arc<str>,
    /// The claim of the shard under which the other fields are valid.
    ownership: Ownership,
    /// The sequence number of the write with the last commit, which each response waits for. It is
    /// `u64::MAX` at first, because an earlier actor may have left commits.
    last_write: u64,
    /// The end of the shard's feed after the last commit, or `u64::MAX` if that is not known.
    feed_end: u64,
    activation: Option<Box<Activation>>,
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
                    let result = Box::pin(self.on_resolve(request.0, request.1)).await;
                    self.respond(reply, result);
                }
                Request::Project(request, reply) => match self.enter().await {
                    Ok(()) => self
                        .host
                        .control(self.ownership, self.feed_end, &request, reply),
                    Err(refusal) => reply.send(Err(refusal)),
                },
                Request::Saga(_, reply) => reply.send(Err(Refusal::failed("not a type of sagas"))),
            }
            Ok(())
        })
    }

    /// The next owner would fence the unfinished writes, and their callers would have to ask again.
    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        drop(self.host.flush(self.ownership, self.last_write).await);
        Ok(())
    }

    fn describe(request: &Request) -> &'static str {
        match request {
            Request::Command(..) => "Command",
            Request::Deliver(..) => "Deliver",
            Request::Follow(..) => "Follow",
            Request::Resolve(..) => "Resolve",
            Request::Project(..) => "Project",
            Request::Saga(..) => "Saga",
        }
    }

    /// A delivery has messages from many traces, each of which gets a span of its own.
    fn is_traced(request: &Request) -> bool {
        matches!(request, Request::Command(..))
    }
}

impl EntityActor {
    pub(super) fn new(host: &Arc<Host>, key: &str) -> Self {
        let shard = host.runtime.0.sharding.shard_of(key);
        Self {
            host: Arc::clone(host),
            key: key.into(),
            ownership: Ownership {
                shard,
                ..Ownership::default()
            },
            last_write: u64::MAX,
            feed_end: u64::MAX,
            activation: None,
        }
    }

    async fn enter(&mut self) -> Result<(), Refusal> {
        let ownership = self.host.enter(self.ownership.shard).await?;
        if ownership != self.ownership {
            (self.ownership, self.last_write, self.activation) = (ownership, u64::MAX, None);
            self.feed_end = u64::MAX;
        }
        Ok(())
    }

    /// Sends `result` once everything that it can reveal is durable.
    fn respond<T: Send + 'static>(&self, reply: Response<T>, result: Result<T, Refusal>) {
        let leased = self.host.leased_epoch(self.ownership.shard);
        match (result, leased) {
            (Err(refusal @ Refusal::Unavailable(_)), _) | (_, Err(refusal)) => {
                reply.send(Err(refusal))
            }
            (_, Ok(epoch)) if epoch != self.ownership.owner.epoch => {
                reply.send(Err(super::host::not_owned()))
            }
            (result, Ok(_)) => {
                let send = |written: Result<(), Refusal>| reply.send(written.and(result));
                self.host.after_write(self.ownership, self.last_write, send);
            }
        }
    }

    /// Takes the loaded state, or loads it. It is dropped unless the caller puts it back, so no
    /// error can leave a state that differs from the commits.
    async fn take_activation(&mut self) -> Result<Box<Activation>, Refusal> {
        if let Some(activation) = self.activation.take() {
            return Ok(activation);
        }
        self.host.flush(self.ownership, self.last_write).await?;
        self.last_write = 0;
        let loaded = Box::pin(Activation::load(&self.host, self.ownership, &self.key)).await;
        loaded.inspect_err(|refusal| self.log_failure("cannot load an entity", refusal))
    }

    fn log_failure(&self, what: &'static str, refusal: &Refusal) {
        if let Refusal::Failed(error) = refusal
            && let Some(suppressed) = self.host.admit_warning(what)
        {
            let (entity_type, key) = (&*self.host.name, &*self.key);
            tracing::error!(entity_type, key, error, suppressed, "{what}");
        }
    }

    /// Runs a handler and commits its changes. `finish` adds to the commit, given the reply.
    async fn execute(
        &mut self,
        command: &[u8],
        origin: Origin<'_>,
        finish: impl FnOnce(&Self, &mut Commit, &[u8]),
    ) -> Result<Vec<u8>, Refusal> {
        let mut activation = self.take_activation().await?;
        let link = (Arc::clone(&self.host), self.ownership, self.last_write);
        let span = origin.span(&self.host, &self.key);
        let result = activation.run(link, command, (origin, &span)).await;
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
            Ok(output) => match (output.rejection, origin) {
                (None, _) => self.commit(&mut activation, output.reply, origin, finish),
                (Some(_), Origin::Call(_)) => Ok(output.reply),
                // Nobody would see the reply to a message.
                (Some(error), _) => Err(Refusal::failed(error)),
            },
            Err(refusal) => Err(refusal),
        };
        (self.host).log_execution(&self.key, (command, origin), is_rejected, &result);
        if activation.discard_changes() {
            self.activation = Some(activation);
        }
        result
    }

    fn commit(
        &mut self,
        activation: &mut Activation,
        reply: Vec<u8>,
        origin: Origin<'_>,
        finish: impl FnOnce(&Self, &mut Commit, &[u8]),
    ) -> Result<Vec<u8>, Refusal> {
        let (host, mut commit) = (&self.host, Commit::default());
        let mut prepared = activation.prepare(host, self.ownership, &self.key, &mut commit)?;
        if commit.size > 0 || matches!(origin, Origin::Message(..)) {
            finish(self, &mut commit, &reply);
            let limit = host.max_commit_size();
            if commit.size > limit {
                return Err(Refusal::failed(format_args!(
                    "the commit takes {} bytes, but the store's limit is {limit}; store large \
                     values elsewhere, or split the command",
                    commit.size
                )));
            }
            let snapshot = activation.add_snapshot(host, &self.key, &mut prepared, &mut commit);
            let is_message = matches!(origin, Origin::Message(..));
            (self.last_write, self.feed_end) = host.commit(self.ownership, commit, is_message)?;
            for part in snapshot {
                self.last_write = host.push(&mut host.state.lock(), self.ownership, part)?;
            }
        }
        for (follower, updates) in activation.finish(prepared) {
            self.respond(follower, Ok(updates));
        }
        Ok(reply)
    }

    async fn on_command(&mut self, command: &Command) -> Result<Bytes, Refusal> {
        self.enter().await?;
        let (id, remaining) = (command.id, Duration::from_millis(command.remaining));
        let is_resident = remaining <= MAX_RESIDENT_TIMEOUT;
        let request = self.request_key(command, is_resident);
        let stored = self.stored_reply(command, is_resident, request.as_ref());
        let stored = stored.await;
        self.host.log_lookup(&self.key, command, &stored);
        if let Some(reply) = stored? {
            self.host.state.lock().counters.duplicates += 1;
            return Ok(reply);
        }
        let store_reply = |this: &Self, commit: &mut Commit, reply: &[u8]| match request {
            Some((key, digest)) if command.request.is_some() || !is_resident => {
                let retention = match command.request {
                    Some(_) => this.host.config.request_retention.max(remaining),
                    None => remaining.saturating_add(CLOCK_MARGIN),
                };
                // Whole seconds, so that many expire in one read.
                let due = this.host.wall_time().saturating_add(millis(retention));
                let due = due.clamp(1, MAX_MILLIS).next_multiple_of(1_000);
                let id = this.host.next_id(this.ownership);
                let expiry = encode(&Queued::Expiry(key.clone().into()));
                commit.enqueue(Position { due, id }, expiry);
                commit.put(key, encode(&StoredRequest { digest, reply }));
            }
            _ => {
                let call = StoredCall {
                    remaining: command.remaining,
                    reply,
                };
                commit.put(ShardKey::Call(id).encode(), encode(&call));
                commit.call = Some((id, remaining));
            }
        };
        Ok(self
            .execute(&command.payload, Origin::of_call(command), store_reply)
            .await?
            .into())
    }

    /// Returns the key of the record that may have the reply, and the digest that it must have.
    fn request_key(&self, command: &Command, is_resident: bool) -> Option<(Vec<u8>, [u64; 2])> {
        let keys = EntityKeys(&self.key);
        match &command.request {
            Some((id, digest)) => Some((keys.request(id.as_bytes()), *digest)),
            // An earlier attempt had more time left, and may have taken this path.
            None if !is_resident || command.attempt > 1 => {
                // No text starts with this byte.
                let id = [&[0xff][..], &encode(&command.id)].concat();
                Some((keys.request(&id), [0; 2]))
            }
            None => None,
        }
    }

    async fn stored_reply(
        &mut self,
        command: &Command,
        is_resident: bool,
        request: Option<&(Vec<u8>, [u64; 2])>,
    ) -> Result<Option<Bytes>, Refusal> {
        let (host, ownership) = (&self.host, self.ownership);
        let remaining = is_resident.then(|| Duration::from_millis(command.remaining));
        if host.check_call(ownership, command, remaining)? {
            let call = host
                .get(ownership, ShardKey::Call(command.id).encode())
                .await?;
            let expired = || Refusal::Unavailable("the call has timed out".to_owned());
            let call = call.ok_or_else(expired)?;
            return Ok(Some(Bytes::copy_from_slice(
                decode::<StoredCall<'_>>(&call)?.reply,
            )));
        }
        let Some((key, digest)) = request else {
            return Ok(None);
        };
        let stored = host.get(ownership, key.clone()).await?;
        match stored
            .as_deref()
            .map(decode::<StoredRequest<'_>>)
            .transpose()?
        {
            Some(stored) if stored.digest != *digest => Err(Refusal::Conflict),
            stored => Ok(stored.map(|stored| Bytes::copy_from_slice(stored.reply))),
        }
    }

    async fn on_delivery(&mut self, delivery: &Delivery) -> Result<Vec<Receipt>, Refusal> {
        self.enter().await?;
        let Delivery(sender_type, channels, limit) = delivery;
        let limit = Duration::from_millis(*limit);
        let mut inboxes = Vec::new();
        for (sender, messages) in channels {
            let is_timer = messages.iter().all(|(position, _)| position.is_timer());
            let key = (!is_timer).then(|| EntityKeys(&self.key).inbox(sender_type, sender));
            inboxes.push(key.map(|key| (self.host.get(self.ownership, key.clone()), key)));
        }
        let (mut receipts, mut slice_end) = (Vec::new(), None);
        for ((_, messages), inbox) in channels.iter().zip(inboxes) {
            let (last, inbox): (Option<MessageId>, _) = match inbox {
                Some((last, key)) => (last.await?.as_deref().map(decode).transpose()?, key),
                None => (None, Vec::new()),
            };
            let mut receipt = Receipt(0, None);
            for (position, body) in messages {
                if slice_end.is_some_and(|end| Instant::now() >= end) {
                    receipts.extend((receipt.0 > 0).then_some(receipt));
                    return Ok(receipts);
                }
                if Some(position.id) > last {
                    slice_end.get_or_insert_with(|| Instant::now() + DELIVERY_TIME_SLICE);
                    receipt.1 = self.on_message(*position, body, &inbox, limit).await.err();
                }
                if Some(position.id) <= last {
                    self.host.log_repeated_message(&self.key, &body.0);
                }
                match receipt.1 {
                    None => receipt.0 += 1,
                    Some(refusal @ Refusal::Unavailable(_)) => return Err(refusal),
                    Some(_) => break,
                }
            }
            receipts.push(receipt);
        }
        Ok(receipts)
    }

    async fn on_message(
        &mut self,
        position: Position,
        body: &Body,
        inbox: &[u8],
        limit: Duration,
    ) -> Result<(), Refusal> {
        if !position.is_timer() {
            let consume = |_: &Self, commit: &mut Commit, _: &[u8]| {
                commit.put(inbox.to_vec(), encode(&position.id));
            };
            return self
                .execute(&body.0, Origin::Message(body, limit), consume)
                .await
                .map(drop);
        }
        let activation = self.take_activation().await?;
        let timers = &self.activation.insert(activation).instance.scope().timers;
        match body
            .1
            .as_deref()
            .filter(|it| timers.get(&it.name) == Some(&position))
        {
            Some(timer) => {
                let origin = Origin::Timer(timer, body, limit);
                self.execute(&body.0, origin, |_, _, _| ()).await.map(drop)
            }
            // The timer has fired already, or was cancelled or replaced.
            None => Ok(()),
        }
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
        let (name, key) = (Arc::clone(&self.host.name), Arc::clone(&self.key));
        let reply = reply.adapt(move |updates: Result<_, _>| fit_message(updates?, &name, &key));
        let revision = activation.revision;
        if let Some(session) = waiter.filter(|_| after == Some(revision)) {
            let polls = &self.host.runtime.0.waiting_polls;
            return activation.followers.add(polls, session, reply);
        }
        let updates = match after {
            Some(after) if after == revision => Ok(Updates::Events(Vec::new())),
            Some(after)
                if (activation.marks.deleted..revision).contains(&after)
                    && activation.instance.has_events() =>
            {
                let (host, key) = (Arc::clone(&self.host), Arc::clone(&self.key));
                let (ownership, last_write) = (self.ownership, self.last_write);
                // If no task can start, the subscriber gets no reply and asks again.
                return drop(ctx.spawn_task(async move {
                    let read = async {
                        host.flush(ownership, last_write).await?;
                        host.read_events(ownership, &key, after, revision).await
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

    /// Retries or discards a parked message of this entity, and returns whether there was one.
    async fn on_resolve(
        &mut self,
        position: Position,
        action: Resolution,
    ) -> Result<bool, Refusal> {
        self.enter().await?;
        let key = ShardKey::Parked(position).encode();
        let parked = self.host.get(self.ownership, key.clone()).await?;
        let parked = parked.as_deref().map(decode::<StoredParked>).transpose()?;
        let Some(parked) = parked.filter(|parked| parked.sender == self.key) else {
            return Ok(false);
        };
        let mut commit = Commit::default();
        commit.delete(key);
        if action == Resolution::Discard {
            commit.delete(ShardKey::Queue(position).encode());
            // A timer that is parked is the one with its name, because replacing it unparks it.
            if let Some(name) = &parked.timer {
                commit.delete(EntityKeys(&self.key).timer(name));
                self.activation = None;
            }
        }
        self.last_write = self
            .host
            .unpark(self.ownership, commit, (position, parked), action)?;
        Ok(true)
    }
}

impl Host {
    /// Reads the next durable events of the entity `key`, from `after` up to `last`.
    async fn read_events(
        &self,
        ownership: Ownership,
        key: &str,
        after: u64,
        last: u64,
    ) -> Result<Updates, Refusal> {
        /// Well below the limit of a remote message.
        const MAX_SIZE: usize = 1 << 20;
        let keys = EntityKeys(key).events(after + 1..last + 1);
        let page = self.scan(ownership, keys.clone(), MAX_UPDATES).await?;
        if page.records.first().is_none_or(|it| it.0 != keys.start) {
            return Ok(Updates::Missed);
        }
        let (mut events, mut size) = (Vec::new(), 0);
        for (number, (record, value)) in (after + 1..).zip(page.records) {
            // A later trim can run before an earlier one.
            if last_number(&record)? != number {
                break;
            }
            events.push(Bytes::copy_from_slice(
                decode::<StoredEvent<'_>>(&value)?.event,
            ));
            size += value.len();
            if size >= MAX_SIZE {
                break;
            }
        }
        Ok(Updates::Events(events))
    }
}
