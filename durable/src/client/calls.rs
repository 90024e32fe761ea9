//! [`DurableEntities`], [`EntityRef`] and [`Call`]: the way from a caller to an entity.

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::SpawnError;
use greenroom::codec::{self, CodecError, Stored};
use greenroom_protocols::host::Retry;
use greenroom_protocols::internal::{Sample, Statistics};
use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_str::SmolStr;
use tokio::time::sleep;

use crate::config::DurableConfig;
use crate::entity::context::EntityContext;
use crate::entity::definition::{CommandTarget, DurableEntity};
use crate::entity::instance::{erase, migrate_reply};
use crate::entity::keys::{check_len, key_text};
use crate::error::CommandError;
use crate::runtime::EntityRuntime;
use crate::runtime::gate::Demand;
use crate::runtime::registered::MigrateReply;
use crate::runtime::resend::{Attempt, Target, Waiting};
use crate::sagas::check_size;
use crate::store::records::{StepOutcome, decode};
use crate::wall_time::millis;
use crate::wire::{
    Command, DEFAULT_TIMEOUT, Identity, MAX_PAYLOAD_SIZE, MAX_RESIDENT_TIMEOUT, Request,
    StepAction, StepId,
};

/// With the key of an entity, it fits into a key of the store.
const MAX_REQUEST_ID_LEN: usize = 256;

/// The delays before the request of a step is repeated that its entity had no room for.
const OVERLOAD_DELAYS: RangeInclusive<Duration> =
    Duration::from_millis(50)..=Duration::from_secs(1);

/// A handle to all durable entities of type `E`, on whichever node they run. Cheap to clone.
pub struct DurableEntities<E> {
    pub(crate) runtime: EntityRuntime,
    entity: PhantomData<fn(E)>,
}

/// A reference to one durable entity. It has a method for each handler, which returns a [`Call`].
pub struct EntityRef<E> {
    pub(crate) target: Target,
    access: Access,
    entity: PhantomData<fn(E)>,
}

/// What the calls through a reference may do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Full,
    ReadOnly,
}

/// The future of a command to a durable entity, which resolves to the handler's reply once its
/// commit is durable.
///
/// The command has a generated request ID. Until the timeout, it is sent again whenever the entity
/// moves, its node fails or the store is unavailable. It takes effect at most once. Under overload,
/// it first waits on this node, or fails at once with [`CommandError::Overloaded`].
///
/// # Cancel safety
///
/// If the future is dropped, the command may or may not take effect.
#[must_use = "a command is not sent unless its call is awaited"]
pub struct Call<R> {
    unsent: Option<Unsent>,
    running: Option<BoxFuture<'static, Result<Bytes, CommandError>>>,
    reply: PhantomData<fn() -> R>,
}

/// The call of a saga's step.
pub(crate) struct StepCall {
    /// `None` if the call has been polled.
    unsent: Option<Unsent>,
    step: StepId,
}

#[derive(Clone)]
struct Unsent {
    entity_type: &'static str,
    handler: &'static str,
    target: Target,
    access: Access,
    payload: Result<Bytes, CodecError>,
    migrate_reply: MigrateReply,
    request_id: Option<String>,
    timeout: Duration,
}

impl EntityRuntime {
    /// Hosts entities of type `E` on this node. `factory` creates the part that is not stored.
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if the type's name is taken, a limit in `config` is zero, or the
    /// system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the type is not hosted.
    pub async fn start<E: DurableEntity>(
        &self,
        config: DurableConfig,
        factory: impl Fn(&E::Key) -> E + Send + Sync + 'static,
    ) -> Result<DurableEntities<E>, SpawnError> {
        self.start_entities(E::NAME, config, erase(factory)).await?;
        Ok(self.entities())
    }

    /// Returns a handle to the entities of type `E`, whether or not this node hosts them.
    #[must_use]
    pub fn entities<E: DurableEntity>(&self) -> DurableEntities<E> {
        self.add_client(E::NAME, migrate_reply::<E>);
        DurableEntities::new(self)
    }
}

impl<E: DurableEntity> Statistics for DurableEntities<E> {
    const KIND: &'static str = "entities";

    async fn samples(&self) -> Option<Vec<Sample>> {
        Some(self.runtime.registered(E::NAME)?.samples())
    }
}

impl<E: DurableEntity> DurableEntities<E> {
    pub(crate) fn new(runtime: &EntityRuntime) -> Self {
        Self {
            runtime: runtime.clone(),
            entity: PhantomData,
        }
    }

    /// Returns a reference to the entity `key`. If the key is [invalid](DurableEntity::Key), each
    /// call fails with [`CommandError::Invalid`].
    pub fn get(&self, key: &(impl ToOwned<Owned = E::Key> + ?Sized)) -> EntityRef<E> {
        EntityRef::new(Some(self.runtime.clone()), &key.to_owned())
    }
}

impl<E: DurableEntity> EntityContext<E> {
    /// Returns a reference to the entity `key` of type `T`, to read from it.
    ///
    /// A call is not part of this command's commit, so it fails with [`CommandError::Failed`] if
    /// its handler changes or starts anything. Use [`send`](Self::send) or [`ask`](Self::ask) for
    /// that. Calls that form a cycle wait until one of them times out.
    pub fn entity<T: DurableEntity>(
        &self,
        key: &(impl ToOwned<Owned = T::Key> + ?Sized),
    ) -> EntityRef<T> {
        let link = self.scope.link.as_ref();
        let runtime = link.map(|link| link.host.runtime.clone());
        EntityRef {
            access: Access::ReadOnly,
            ..EntityRef::new(runtime, &key.to_owned())
        }
    }
}

impl<E: DurableEntity> EntityRef<E> {
    pub(crate) fn new(runtime: Option<EntityRuntime>, key: &E::Key) -> Self {
        let key = key_text(key).map(SmolStr::from);
        Self {
            target: Target { runtime, key },
            access: Access::Full,
            entity: PhantomData,
        }
    }

    /// Returns a call that can only [resolve](StepAction::Resolve) a step.
    pub(crate) fn without_command(&self) -> Call<()> {
        self.call_with_payload("", Ok(Vec::new()))
    }

    fn call_with_payload<R>(
        &self,
        handler: &'static str,
        payload: Result<Vec<u8>, CodecError>,
    ) -> Call<R> {
        let unsent = Unsent {
            entity_type: E::NAME,
            handler,
            target: self.target.clone(),
            access: self.access,
            payload: payload.map(Bytes::from),
            migrate_reply: migrate_reply::<E>,
            request_id: None,
            timeout: DEFAULT_TIMEOUT,
        };

        Call {
            unsent: Some(unsent),
            running: None,
            reply: PhantomData,
        }
    }
}

impl<E: DurableEntity> CommandTarget<E> for &EntityRef<E> {
    type Call<R> = Call<R>;

    fn call_command<R>(self, command: E::Command) -> Call<R> {
        let payload = codec::encode_unverified(E::COMMAND_VERSION, &command);
        self.call_with_payload(E::describe(&command), payload.and_then(within_limit))
    }
}

/// Fails if `payload` could not be sent to another node, even if its entity runs on this one.
fn within_limit(payload: Vec<u8>) -> Result<Vec<u8>, CodecError> {
    check_size("a command", payload.len(), MAX_PAYLOAD_SIZE)?;
    Ok(payload)
}

impl<R> Call<R> {
    /// Sets how long the command is resent and its reply awaited. The [`Deadline`] of the current
    /// task also applies. Default: 5 s.
    ///
    /// [`Deadline`]: greenroom_resilience::deadline::Deadline
    pub fn timeout(mut self, timeout: Duration) -> Self {
        if let Some(unsent) = &mut self.unsent {
            unsent.timeout = timeout;
        }
        self
    }

    /// Sets the caller's own request ID, such as an HTTP `Idempotency-Key`, of 1 to 256 bytes.
    ///
    /// The first reply is final, even if it is an `Err` or the command changes nothing. A repeat to
    /// the same entity within the [retention](crate::DurableConfig::request_retention)
    /// gets that reply and has no effect. Another command with that ID fails with
    /// [`CommandError::Conflict`]. The command and the reply count toward the size of the commit.
    /// See `docs/entities/entities.md#limits`.
    ///
    /// A repeat is compared with the stored command after both are decoded, so it is still
    /// recognized after a change of the schema. If the stored one cannot be decoded, as after some
    /// rollbacks, a command with its ID fails with the reason, and has no effect.
    ///
    /// The [idempotency keys](crate::Task::idempotency_key) of the tasks, messages, timers and
    /// sagas that the command starts follow from the ID and the command, so a repeat after a
    /// restore leads to the same keys. Such a command leaves a *trace*, a small record with a hash
    /// of both, which outlasts the retention by 400 days. If the ID is used again in that time, it
    /// leads to new keys.
    #[doc(alias = "idempotency_key")]
    pub fn request_id(mut self, id: impl Into<String>) -> Self {
        if let Some(unsent) = &mut self.unsent {
            unsent.request_id = Some(id.into());
        }
        self
    }

    pub(crate) fn for_step(self, step: StepId) -> StepCall {
        let unsent = self.unsent;
        StepCall { unsent, step }
    }
}

impl StepCall {
    /// Returns the type of the entity, and its key if that is valid.
    pub(crate) fn target(&self) -> Option<(&'static str, Option<&str>)> {
        let unsent = self.unsent.as_ref()?;
        Some((unsent.entity_type, unsent.target.key.as_deref().ok()))
    }

    /// Returns why the command cannot be sent, if it is too large or cannot be encoded.
    pub(crate) fn command_error(&self) -> Option<&CodecError> {
        self.unsent.as_ref()?.payload.as_ref().err()
    }

    /// Returns the encoded command, or nothing if it is invalid.
    pub(crate) fn command(&self) -> Bytes {
        let unsent = self.unsent.as_ref();
        let payload = unsent.and_then(|unsent| unsent.payload.as_ref().ok());
        payload.cloned().unwrap_or_default()
    }

    /// Asks for `action`, and returns the outcome that the step then has. It waits for as long as
    /// the entity is busy, but for at most `patience` if its node or its store does not work.
    pub(crate) async fn send(
        self,
        action: StepAction,
        patience: Duration,
    ) -> Result<StepOutcome, CommandError> {
        let polled = || CodecError::new("the call of a step must not be awaited");
        let mut unsent = self
            .unsent
            .ok_or_else(polled)
            .map_err(CommandError::Invalid)?;

        // There is no such entity, so no attempt has had an effect.
        if let Err(error) = &unsent.target.key {
            return Ok(StepOutcome::Refused(error.to_string()));
        }

        let migrate_reply = unsent.migrate_reply;
        let identity = Identity::Step(self.step, action);
        unsent.timeout = unsent.timeout.min(patience);
        let (payload, outcome) = unsent.send_in_turn(identity).await?;

        let outcome = match decode(&outcome) {
            Ok(StepOutcome::Done(reply)) => migrate_reply(&payload, reply).map(StepOutcome::Done),
            outcome => outcome,
        };
        outcome.map_err(CommandError::Response)
    }
}

impl Unsent {
    fn send(mut self) -> BoxFuture<'static, Result<Bytes, CommandError>> {
        Box::pin(async move {
            let id = self.request_id.take();
            if let Some(id) = &id {
                check_len("request ID", id, MAX_REQUEST_ID_LEN).map_err(CommandError::Invalid)?;
            }

            let migrate_reply = self.migrate_reply;
            let identity = match self.access {
                Access::Full => id.map(Identity::Request),
                Access::ReadOnly => Some(Identity::Read),
            };
            let (payload, reply) = self.send_as(identity).await?;
            migrate_reply(&payload, reply).map_err(CommandError::Response)
        })
    }

    /// Like [`send_as`](Self::send_as), once the step has its turn, and until there is room for it.
    async fn send_in_turn(self, step: Identity) -> Result<(Bytes, Bytes), CommandError> {
        let (Some(runtime), Ok(key)) = (&self.target.runtime, &self.target.key) else {
            return self.send_as(Some(step)).await;
        };

        let turn = runtime.step_queues().enter(self.entity_type, key).await;
        let mut retry = Retry::new(OVERLOAD_DELAYS, runtime.system());
        loop {
            // An operator may have paused the work during the wait.
            runtime.sharding().resumed().await;

            match self.clone().send_as(Some(step.clone())).await {
                Err(CommandError::Overloaded { retry_after, .. }) => {
                    sleep(retry.next_delay().saturating_add(retry_after)).await;
                }
                response => return response.inspect(|_| turn.finish()),
            }
        }
    }

    /// Returns the payload and the response. Without an `identity`, the call has a generated one.
    async fn send_as(self, identity: Option<Identity>) -> Result<(Bytes, Bytes), CommandError> {
        let payload = self.payload.map_err(CommandError::Invalid)?;

        let waiting = match identity {
            Some(Identity::Step(..)) => Waiting::Unlimited,
            _ => Waiting::Admitted(Demand {
                entity_type: self.entity_type,
                handler: self.handler,
                size: payload.len(),
            }),
        };

        // All attempts belong to the call that the first one opens.
        let mut call = None;
        let mut is_long = false;
        let command = |runtime: &EntityRuntime, attempt: Attempt, reply| {
            let call = call.get_or_insert_with(|| runtime.session().open(attempt.remaining));
            // An attempt that was refused as outdated can never take effect, so it does not count.
            if !attempt.replaces_outdated {
                call.attempts += 1;
            }

            is_long |= attempt.remaining > MAX_RESIDENT_TIMEOUT;
            let command = Command {
                id: call.id,
                finished: call.finished,
                attempt: call.attempts,
                remaining: millis(attempt.remaining).saturating_add(2),
                is_long,
                identity: identity.clone().unwrap_or(Identity::Call(attempt.epoch)),
                payload: payload.clone(),
            };
            Request::Command(Box::new(command), reply)
        };

        let response = self
            .target
            .call_with(waiting, self.entity_type, self.timeout, command);
        let response = response.await?;
        Ok((payload, response))
    }
}

impl<R: Serialize + DeserializeOwned> Future for Call<R> {
    type Output = Result<R, CommandError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(unsent) = self.unsent.take() {
            self.running = Some(unsent.send());
        }

        let running = self.running.as_mut().expect("a call is unsent or running");
        let reply = ready!(running.as_mut().poll(cx))?;

        let reply = Stored::parse(&reply).and_then(Stored::decode);
        Poll::Ready(reply.map_err(CommandError::Response))
    }
}

impl<E> Clone for DurableEntities<E> {
    fn clone(&self) -> Self {
        Self {
            runtime: self.runtime.clone(),
            entity: PhantomData,
        }
    }
}

impl<E> Clone for EntityRef<E> {
    fn clone(&self) -> Self {
        Self {
            target: self.target.clone(),
            access: self.access,
            entity: PhantomData,
        }
    }
}

impl<E: DurableEntity> fmt::Debug for DurableEntities<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DurableEntities").field(&E::NAME).finish()
    }
}

impl<E: DurableEntity> fmt::Debug for EntityRef<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.target.key.as_deref().unwrap_or("<invalid>");
        write!(f, "EntityRef({}/{key})", E::NAME)
    }
}

impl<R> fmt::Debug for Call<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").finish_non_exhaustive()
    }
}
