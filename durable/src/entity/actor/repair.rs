//! How an [`EntityActor`] handles the requests of an operator.

use std::mem::take;
use std::ops::ControlFlow;
use std::sync::Arc;

use greenroom::codec::CodecError;
use greenroom_resilience::logging;
use tracing::Span;

use super::EntityActor;
use super::rebuild::{read_outline, visit};
use crate::attempt::{AttemptFuture, Task, TaskError};
use crate::delivery::dispatcher::Continuation;
use crate::entity::activation::handler::Origin;
use crate::entity::activation::{Activation, run_user_code};
use crate::entity::context::Scope;
use crate::entity::instance::{AnyInstance, Handler};
use crate::handle::OwnedShard;
use crate::shard::commit::Commit;
use crate::shard::state::AwaitedWrite;
use crate::store::records::{
    Address, Body, Destination, EntityKeys, ParkCause, Position, Queued, ShardKey, StateKey,
    StoredParked, decode, encode,
};
use crate::wire::{ParkedRequest, Refusal, Repair, Resolution, Updates};

impl EntityActor {
    pub(super) async fn on_repair(&mut self, repair: Repair) -> Result<(), Refusal> {
        self.enter().await?;
        self.flush().await?;

        match repair {
            Repair::Rebuild => self.on_rebuild().await?,
            Repair::Delete {
                last_deletion,
                is_forced,
            } => {
                self.on_delete(last_deletion, is_forced).await?;
            }
            Repair::CancelTimer(position) => return self.on_cancel_timer(position).await,
        }

        self.failed_rebuild = None;
        Ok(())
    }

    async fn on_rebuild(&mut self) -> Result<(), Refusal> {
        let mut rebuilt = self.rebuild().await?;
        let revision = rebuilt.revision.max(self.shard.ownership.revision_floor());

        if let Some(mut previous) = self.activation.take()
            && !previous.followers.is_empty()
        {
            let state = run_user_code(|| rebuilt.instance.encode_state());
            let updates = state.map(|state| Updates::State(revision, state.into()));
            for follower in previous.followers.take() {
                self.respond(follower, updates.clone());
            }
        }

        self.activation = Some(rebuilt);
        self.flush().await?;

        let entity_type = &**self.host.name();
        let key = &*self.key;
        logging::info!(
            entity_type,
            key,
            revision,
            "an operator has rebuilt an entity"
        );
        Ok(())
    }

    async fn on_delete(&mut self, last_deletion: u64, is_forced: bool) -> Result<(), Refusal> {
        let mut stateless = load_stateless(&self.shard, &self.key).await?;
        if stateless.marks.deleted > last_deletion {
            return Ok(());
        }

        if !is_forced {
            match self.take_activation().await {
                Ok(activation) => {
                    self.activation = Some(activation);
                    return Err(Refusal::failed(
                        "the entity can be loaded; delete it with one of its handlers, or force \
                         the deletion (`--force`)",
                    ));
                }
                Err(Refusal::Failed(_)) => {}
                Err(refusal) => return Err(refusal),
            }
        }

        // Its subscribers ask again, and get the default state.
        self.activation = None;
        let scope = stateless.instance.scope();
        scope.now = self.host.engine.wall_time();
        scope.delete();

        let origin = Origin::Call {
            request_id: None,
            request_use: None,
        };
        self.commit(&mut stateless, origin, |_, _| Ok(()))?;
        self.flush().await?;

        let entity_type = &**self.host.name();
        let key = &*self.key;
        logging::warn!(
            entity_type,
            key,
            is_forced,
            "an operator has deleted an entity"
        );
        Ok(())
    }

    /// It loads no state, which the release that has set the timer may have changed too.
    async fn on_cancel_timer(&mut self, position: Position) -> Result<(), Refusal> {
        let key = ShardKey::Queue(position).encode();
        let entry = self.shard.get(key.clone()).await?;
        let Some(Queued::Message { to, body, .. }) = entry.as_deref().map(decode).transpose()?
        else {
            return Ok(());
        };
        let Some(timer) = body.timer.as_ref().filter(|_| to.key == self.key) else {
            return Ok(());
        };

        if run_user_code(|| Ok(self.host.registered.has_handler_for(&body.payload)))? {
            return Err(Refusal::failed(
                "the node that runs the entity has a handler for this timer, so it is not stranded",
            ));
        }

        // The timers in memory are about to differ from the stored ones.
        self.activation = None;
        self.commit_records(|this, commit| {
            commit.delete(key);
            commit.delete(EntityKeys(&this.key).timer(&timer.name, position));
            commit.remove_timer(this.shard.number(), Arc::clone(&this.key), to, position);
            Ok(())
        })?;
        self.flush().await
    }

    /// Retries or discards a parked message of this entity, and returns whether there was one.
    pub(super) async fn on_resolve(
        &mut self,
        ParkedRequest {
            position,
            resolution,
        }: ParkedRequest,
    ) -> Result<bool, Refusal> {
        self.enter().await?;

        let key = ShardKey::Parked(position).encode();
        let parked = self.shard.get(key.clone()).await?;
        let parked = parked.as_deref().map(StoredParked::decode).transpose()?;
        let Some(parked) = parked.filter(|parked| parked.sender == self.key) else {
            return Ok(false);
        };

        let mut commit = Commit::default();
        commit.delete(key);

        let continuation = match (resolution, parked.cause) {
            (Resolution::Discard, _) => {
                // A timer that is parked is the one with its name, because replacing it unparks it.
                if let Some(name) = &parked.timer {
                    commit.delete(EntityKeys(&self.key).timer(name, position));
                    self.activation = None;
                }
                discard(&self.shard, position, &parked, &mut commit).await?
            }
            (Resolution::Retry, ParkCause::Failures) => Continuation::Retry,
            // It would be parked again, behind later starts.
            (Resolution::RetryAs(id), ParkCause::TakenId) if id == parked.to.key => {
                return Err(Refusal::failed(
                    "that is the ID which is in use; choose a new one",
                ));
            }
            (Resolution::RetryAs(id), ParkCause::TakenId) => {
                redirect(&self.shard, position, &parked, id, &mut commit).await?;
                Continuation::Remove
            }
            (Resolution::RetryAs(_), ParkCause::Failures) => {
                return Err(Refusal::failed(
                    "only the start of a saga whose ID is in use can get a new one",
                ));
            }
            // The error says what can be done instead.
            (_, ParkCause::TakenId | ParkCause::DeletedEntity) => {
                return Err(Refusal::Failed(parked.error));
            }
        };

        let now = self.host.engine.now();
        let ownership = self.shard.ownership;
        let sequence = self.host.engine.update(|engine| {
            engine.unpark(now, ownership, commit, position, parked, continuation)
        })?;
        self.last_write = AwaitedWrite::Sequence(sequence);
        Ok(true)
    }
}

/// Adds to `commit` what replaces the `parked` start of a saga with one for the saga `id`.
async fn redirect(
    shard: &OwnedShard,
    position: Position,
    parked: &StoredParked,
    id: Arc<str>,
    commit: &mut Commit,
) -> Result<(), Refusal> {
    let entry = shard.get(ShardKey::Queue(position).encode()).await?;
    let Some(Queued::Message { sender, body, .. }) = entry.as_deref().map(decode).transpose()?
    else {
        return Err(Refusal::failed(
            "the parked message is missing from the store",
        ));
    };

    let to = Address {
        destination: parked.to.destination.clone(),
        key: id,
    };
    commit.delete_message(&parked.to, position);
    shard
        .context()
        .enqueue_message(commit, sender, to, Arc::unwrap_or_clone(body));
    Ok(())
}

/// Adds what discards a parked message to `commit`.
///
/// An earlier attempt may still be on its way. So an entity is sent an empty message in its
/// place, after which it takes that attempt for a repeat.
async fn discard(
    shard: &OwnedShard,
    position: Position,
    parked: &StoredParked,
    commit: &mut Commit,
) -> Result<Continuation, Refusal> {
    let key = ShardKey::Queue(position).encode();
    let sharding = &shard.engine.node.sharding;
    let is_hosted = match &parked.to.destination {
        Destination::Entities(name) => sharding.has_owner(name, &parked.to.key),
        Destination::Sagas(_) | Destination::Signals(_) | Destination::Cleanup => false,
    };

    let entry = shard.get(key.clone()).await?;
    let mut entry = entry.as_deref().map(decode::<Queued>).transpose()?;
    match &mut entry {
        // A timer's entity knows that it is cancelled.
        Some(Queued::Message { body, .. })
            if is_hosted && !position.is_timer() && !body.is_discarded() =>
        {
            let callback = body.callback.clone();
            *body = Arc::new(Body {
                callback,
                ..Body::default()
            });
        }
        Some(Queued::Message { body, .. }) => {
            let error = TaskError::Cancelled { may_have_run: true };
            shard
                .context()
                .enqueue_error(commit, &parked.sender, body, error);
            entry = None;
        }
        _ => entry = None,
    }

    match entry {
        Some(entry) => {
            commit.put(key, encode(&entry));
            Ok(Continuation::Empty)
        }
        None => {
            commit.delete_message(&parked.to, position);
            Ok(Continuation::Remove)
        }
    }
}

/// Reads all of the entity `key` but its state. It runs no user code.
async fn load_stateless(shard: &OwnedShard, key: &str) -> Result<Box<Activation>, Refusal> {
    let keys = EntityKeys(key);
    let instance = Box::<Stateless>::default();
    let outline = read_outline(shard, keys, instance).await?;
    let mut activation = outline.activation;

    let mut has_events = outline.has_skip;
    activation.revision = outline.snapshot.unwrap_or(activation.revision);
    let events = keys.events(activation.revision + 1..u64::MAX);
    let mut count = |record: StateKey<'_>, _: &[u8]| {
        if let StateKey::Event(number) = record {
            activation.revision = number;
            has_events = true;
        }
        Ok(())
    };
    visit(shard, keys, events, &mut count).await?;

    let scope = take(activation.instance.scope());
    activation.instance = Box::new(Stateless { scope, has_events });
    Ok(activation)
}

/// Stands in for an entity that is being deleted, because even its key or its factory may fail.
#[derive(Default)]
struct Stateless {
    scope: Scope,
    has_events: bool,
}

fn not_loaded<T>() -> Result<T, CodecError> {
    Err(CodecError::new("the entity is not loaded"))
}

impl AnyInstance for Stateless {
    fn scope(&mut self) -> &mut Scope {
        &mut self.scope
    }

    fn has_events(&self) -> bool {
        self.has_events
    }

    fn restore(&mut self, _: &[u8]) -> Result<ControlFlow<u32>, CodecError> {
        not_loaded()
    }

    fn replay(&mut self, _: &[u8]) -> Result<(), CodecError> {
        not_loaded()
    }

    /// A deletion does not store the result.
    fn encode_state(&mut self) -> Result<Vec<u8>, CodecError> {
        Ok(Vec::new())
    }

    fn attempt(self: Box<Self>, _: &[u8], _: Task) -> Result<AttemptFuture, CodecError> {
        not_loaded()
    }

    fn handle(&mut self, _: &[u8], _: &Span) -> Result<(&'static str, Handler<'_>), CodecError> {
        not_loaded()
    }
}
