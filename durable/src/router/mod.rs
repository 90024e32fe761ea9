//! [`Router`]: sends one request to an entity or to a bucket of sagas, on whichever node.
//!
//! This folder owns the references to the sharded actors of each type, and to this node's sagas.

pub(crate) mod interception;

use std::any::Any;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use greenroom::remote::RemoteMessage;
use greenroom::{ActorRef, AskError, KeyedActorError, KeyedActors, SpawnError};
use greenroom_protocols::sharding::Sharding;
use parking_lot::RwLock;
use smol_str::SmolStr;

use self::interception::{Interceptor, offer};
use crate::sagas::SagaRecipient;
use crate::wire::{Refusal, Response};

pub(crate) struct Router {
    sharding: Sharding,
    recipients: RwLock<Recipients>,
    /// Held while the actors of a type are added or replaced.
    pub(crate) starting: tokio::sync::Mutex<()>,
    pub(crate) interceptor: OnceLock<Box<Interceptor>>,
}

#[derive(Default)]
struct Recipients {
    /// The types that this node hosts or has sent to.
    actors: BTreeMap<String, Box<dyn AnyKeyedActors>>,
    sagas: BTreeMap<String, Arc<dyn SagaRecipient>>,
}

impl Recipients {
    fn actors<M: RemoteMessage>(&self, name: &str) -> Option<&KeyedActors<SmolStr, M>> {
        let actors: &dyn Any = &**self.actors.get(name)?;
        actors.downcast_ref()
    }
}

/// [`KeyedActors`] without the type of their requests, which is another one for sagas.
trait AnyKeyedActors: Any + Send + Sync {
    fn stop_and_wait(&self) -> BoxFuture<'_, ()>;
}

impl<M: RemoteMessage> AnyKeyedActors for KeyedActors<SmolStr, M> {
    fn stop_and_wait(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.stop();
            self.terminated().await;
        })
    }
}

/// The reason why an attempt has no reply.
pub(crate) struct Unanswered {
    pub(crate) refusal: Refusal,
    /// Whether the attempt may have taken effect.
    pub(crate) is_unknown: bool,
}

impl Unanswered {
    /// Returns the result of an attempt that has had no effect.
    const fn without_effect(refusal: Refusal) -> Self {
        Self {
            refusal,
            is_unknown: false,
        }
    }

    /// Returns the result of an attempt that may have taken effect.
    pub(crate) const fn unknown(refusal: Refusal) -> Self {
        Self {
            refusal,
            is_unknown: true,
        }
    }
}

impl Router {
    pub(crate) fn new(sharding: &Sharding) -> Self {
        Self {
            sharding: sharding.clone(),
            recipients: RwLock::default(),
            starting: tokio::sync::Mutex::default(),
            interceptor: OnceLock::new(),
        }
    }

    pub(crate) fn add_actors<M: RemoteMessage>(&self, name: &str, actors: KeyedActors<SmolStr, M>) {
        let mut recipients = self.recipients.write();
        recipients.actors.insert(name.to_owned(), Box::new(actors));
    }

    /// Returns the actors of the type `name`, if they take requests of type `M`.
    pub(crate) fn actors<M: RemoteMessage>(&self, name: &str) -> Option<KeyedActors<SmolStr, M>> {
        self.recipients.read().actors(name).cloned()
    }

    /// Stops the client through which this node sends to the type `name`, if it has one.
    pub(crate) async fn stop_client(&self, name: &str) {
        let client = self.recipients.write().actors.remove(name);
        if let Some(client) = client {
            client.stop_and_wait().await;
        }
    }

    pub(crate) fn add_sagas(&self, name: &str, sagas: Arc<dyn SagaRecipient>) {
        self.recipients.write().sagas.insert(name.to_owned(), sagas);
    }

    pub(crate) fn sagas(&self, name: &str) -> Option<Arc<dyn SagaRecipient>> {
        self.recipients.read().sagas.get(name).cloned()
    }

    /// Forgets all recipients, which refer to the router.
    pub(crate) fn clear(&self) {
        // They are dropped after the lock is released.
        let recipients = std::mem::take(&mut *self.recipients.write());
        drop(recipients);
    }

    async fn find<M: RemoteMessage>(
        &self,
        name: &str,
        key: &str,
    ) -> Result<ActorRef<M>, KeyedActorError> {
        let get = || {
            let recipients = self.recipients.read();
            let entities = recipients.actors::<M>(name)?;
            Some(entities.get(&key.into()))
        };
        if let Some(entity) = get() {
            return entity;
        }

        // Another task may add the actors while this one waits for the lock.
        let _starting = self.starting.lock().await;
        if let Some(entity) = get() {
            return entity;
        }

        let client = Box::pin(self.sharding.sharded_client::<SmolStr, M>(name)).await?;
        let entity = client.get(&key.into());
        self.add_actors(name, client);
        entity
    }

    /// Sends one request to an entity. Gives up as soon as its shard has another owner.
    pub(crate) fn ask<M: RemoteMessage, T: Send + 'static>(
        &self,
        name: &str,
        key: &str,
        timeout: Duration,
        request: impl FnOnce(Response<T>) -> M,
    ) -> impl Future<Output = Result<T, Unanswered>> {
        let interceptor = self.interceptor.get().map(|boxed| &**boxed);
        self.ask_with(interceptor, name, key, timeout, request)
    }

    pub(crate) async fn ask_with<M: RemoteMessage, T: Send + 'static>(
        &self,
        interceptor: Option<&Interceptor>,
        name: &str,
        key: &str,
        timeout: Duration,
        request: impl FnOnce(Response<T>) -> M,
    ) -> Result<T, Unanswered> {
        let entity = self.find::<M>(name, key).await.map_err(|error| {
            let refusal = match error {
                KeyedActorError::Spawn(SpawnError::ShuttingDown | SpawnError::Stopped) => {
                    Refusal::Unavailable(error.to_string())
                }
                error => Refusal::failed(error),
            };
            Unanswered::without_effect(refusal)
        })?;

        let mut is_intercepted = false;
        let ask = entity.ask(|reply| {
            let request = request(reply);
            if let Some(interceptor) = interceptor {
                is_intercepted = offer(interceptor, name, key, &request);
            }
            request
        });
        if is_intercepted {
            let refusal = Refusal::Unavailable("the attempt is delayed".to_owned());
            return Err(Unanswered::unknown(refusal));
        }

        let moved = pin!(self.sharding.reassigned(name, key));
        let error = match select(ask.timeout(timeout), moved).await {
            Either::Left((Ok(Ok(reply)), _)) => return Ok(reply),
            Either::Left((Ok(Err(refusal)), _)) => {
                let is_unknown = matches!(refusal, Refusal::Unavailable(_));
                return Err(Unanswered {
                    refusal,
                    is_unknown,
                });
            }
            Either::Left((Err(error), _)) => error,
            Either::Right(_) => {
                let refusal = Refusal::Unavailable("the entity has moved".to_owned());
                return Err(Unanswered::unknown(refusal));
            }
        };

        let refusal = match error {
            AskError::Full | AskError::Shed | AskError::Displaced => {
                Refusal::Overloaded(error.to_string())
            }
            AskError::Unprocessable | AskError::Failed(_) => Refusal::failed(&error),
            _ if !self.sharding.has_owner(name, key) => {
                Refusal::Unavailable(format!("no node hosts the entity type {name:?}"))
            }
            _ => Refusal::Unavailable(error.to_string()),
        };
        Err(Unanswered {
            refusal,
            is_unknown: error.outcome() == greenroom::Outcome::Unknown,
        })
    }
}
