//! [`KeyedActors`]: the handle that looks up or creates the actor for a key.

use std::borrow::Cow;
use std::fmt::{self, Display};
use std::sync::Arc;

use thiserror::Error;

use super::supervisor::KeyedSupervisorMsg;
use crate::refs::{ActorRef, AnyActor, terminated};
use crate::runtime::SpawnError;
use crate::signal::StopReason;
use crate::tree::{ActorCell, ActorState};

/// The maximum key length in bytes. Keys are used as actor names and sent to other nodes, so they
/// must be short.
const MAX_KEY_LEN: usize = 1_024;

/// An error returned by [`KeyedActors::get`].
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum KeyedActorError {
    /// The key's `Display` text is empty or longer than 1,024 bytes. Contains its length in bytes.
    /// Use a non-empty key, and shorten a long one, for example by hashing it.
    #[error("invalid key: its text must be 1 to {MAX_KEY_LEN} bytes long, got {0}")]
    InvalidKey(usize),
    /// The [key validator](crate::SpawnKeyedActors::validate_keys) rejected the key. Contains the
    /// validator's message.
    #[error("the key failed validation: {0}")]
    KeyRejected(String),
    /// The actor could not be spawned.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

/// Spawns the actor for a key as a child of the supervisor, under the given name.
pub(super) type SpawnKeyedFn<K, M> =
    dyn Fn(&SupervisorCell, String, &K) -> Result<ActorRef<M>, SpawnError> + Send + Sync;

type SupervisorCell = Arc<ActorCell<KeyedSupervisorMsg>>;

/// Checks a key, and returns the reason if it is refused.
pub(super) type ValidateKeyFn<K> = dyn Fn(&K) -> Result<(), String> + Send + Sync;

/// A set of virtual actors, one per key, such as an account, a session or a device. An actor is
/// created on demand and stays in memory only while it is in use.
///
/// Keys are compared by their `Display` text. The handle is cheap to clone. If the actors are
/// sharded, [`get`](Self::get) reaches them on any node, through a reference that outlives each of
/// them, and the other methods apply to those on this node.
///
/// An idle actor is [passivated](crate::Context::passivate). Its references stay valid: the next
/// message activates a new instance, and no message is lost. An actor must therefore load its
/// state in `started` and persist it before replying. It is idle only if its descendants are too,
/// and they stop with the instance, as its intervals do. A passivated actor with no remaining
/// references is removed entirely, along with its watches.
///
/// A keyed actor terminates like any other: when it [stops](crate::Context::stop) itself, when it
/// is stopped, or when it exceeds the restart limit of its [strategy]. Sends to its references then
/// fail with `Stopped`. [`get`](Self::get) creates a new actor only after the old one has
/// [terminated](ActorRef::terminated), so a key never has two actors at once.
///
/// ```
/// # use greenroom::prelude::*;
/// struct Account {
///     owner: String,
///     balance: u64, // A real actor loads this in `started` and persists it before replying.
/// }
///
/// #[actor]
/// impl Account {
///     #[message]
///     fn deposit(&mut self, amount: u64) -> u64 {
///         self.balance += amount;
///         self.balance
///     }
/// }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let system = System::new("demo");
/// let accounts = system
///     .keyed_actors("accounts", |owner: &String| Account { owner: owner.clone(), balance: 0 })
///     .await?;
/// assert_eq!(accounts.get(&"ann".to_owned())?.deposit(3).await?, 3);
/// assert_eq!(accounts.get(&"ann".to_owned())?.deposit(4).await?, 7);
/// # Ok(()) }
/// ```
///
/// [strategy]: crate::SpawnKeyedActors::supervision
#[doc(alias = "Grain", alias = "VirtualActor")]
pub struct KeyedActors<K, M> {
    pub(super) supervisor: Arc<ActorCell<KeyedSupervisorMsg>>,
    pub(super) spawn_keyed: Arc<SpawnKeyedFn<K, M>>,
    pub(super) validate_key: Option<Arc<ValidateKeyFn<K>>>,
    /// Creates the references of actors that may be on other nodes.
    pub(crate) routing: Option<Arc<RouteFn<K, M>>>,
}

pub(crate) type RouteFn<K, M> = dyn Fn(&K) -> Result<ActorRef<M>, KeyedActorError> + Send + Sync;

impl<K: Display, M: Send + 'static> KeyedActors<K, M> {
    /// Returns the actor for `key`, creating it if it does not exist. Concurrent callers get the
    /// same actor. It starts when it receives its first message.
    ///
    /// Keep the reference if you use the actor often, to avoid repeated lookups.
    ///
    /// # Errors
    ///
    /// Returns a [`KeyedActorError`] if the key is empty or too long, the
    /// [validator](crate::SpawnKeyedActors::validate_keys) rejects it, or the system is shutting
    /// down.
    pub fn get(&self, key: &K) -> Result<ActorRef<M>, KeyedActorError> {
        if let Some(validate) = &self.validate_key {
            validate(key).map_err(KeyedActorError::KeyRejected)?;
        }

        match &self.routing {
            Some(route) => route(key),
            None => self.get_local(key),
        }
    }

    pub(crate) fn get_local(&self, key: &K) -> Result<ActorRef<M>, KeyedActorError> {
        let text = key.to_string();
        check_key(&text)?;

        let name = escape(&text);
        loop {
            if let Some(existing) = self.find(&name) {
                return Ok(existing);
            }

            // While the set stops, only the actors that finish its work can create another.
            if !self.supervisor.admits_sender() {
                return Err(SpawnError::ShuttingDown.into());
            }

            match (self.spawn_keyed)(&self.supervisor, name.as_ref().to_owned(), key) {
                // Another caller created the actor first; look it up again.
                Err(SpawnError::NameTaken(_)) => {}
                result => return Ok(result?),
            }
        }
    }

    pub(crate) fn find(&self, name: &str) -> Option<ActorRef<M>> {
        let cell = self
            .supervisor
            .header
            .with_children(|children| children.find(name))??;
        let actor = cell.into_any_ref().downcast().ok()?;
        Some(*actor)
    }
}

impl<K, M> KeyedActors<K, M> {
    /// Returns the name of the set, which for sharded actors is the name of their type.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.supervisor.header.name
    }

    #[cfg(feature = "remote")]
    pub(crate) fn supervisor(&self) -> Arc<dyn crate::tree::AnyCell> {
        self.supervisor.to_any_cell()
    }

    /// Returns the number of actors on this node that are not passivated.
    #[must_use]
    pub fn active_count(&self) -> usize {
        self.supervisor
            .header
            .with_children(|children| children.unordered())
            .unwrap_or_default()
            .iter()
            .filter(|actor| actor.header().stats.state() != ActorState::Passivated)
            .count()
    }

    /// Kills all current actors. A later [`get`](Self::get) creates a new actor for its key.
    pub fn kill_all(&self) {
        let actors = self
            .supervisor
            .header
            .with_children(|children| children.in_start_order());
        for actor in actors.into_iter().flatten() {
            actor.kill();
        }
    }

    /// Stops all actors. Each first handles the messages that are already in its mailbox.
    pub fn stop(&self) {
        Arc::clone(&self.supervisor).stop();
    }

    /// Waits until all actors and their supervisor have terminated, and returns the supervisor's
    /// stop reason.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn terminated(&self) -> StopReason {
        terminated(&*self.supervisor).await
    }
}

/// Checks the length of a key's text.
pub(crate) fn check_key(text: &str) -> Result<(), KeyedActorError> {
    match text.len() {
        1..=MAX_KEY_LEN => Ok(()),
        len => Err(KeyedActorError::InvalidKey(len)),
    }
}

/// Converts the text of a key to an actor name by percent-encoding `/`, NUL and `%`.
pub(crate) fn escape(text: &str) -> Cow<'_, str> {
    if !text.bytes().any(|byte| matches!(byte, b'/' | 0 | b'%')) {
        return Cow::Borrowed(text);
    }

    let name = text.replace('%', "%25").replace('/', "%2F");
    Cow::Owned(name.replace('\0', "%00"))
}

/// Reverses [`escape`].
#[cfg(feature = "remote")]
pub(crate) fn unescape_key(name: &str) -> Cow<'_, str> {
    if !name.contains('%') {
        return Cow::Borrowed(name);
    }

    let key = name.replace("%2F", "/").replace("%00", "\0");
    Cow::Owned(key.replace("%25", "%"))
}

impl<K, M> Clone for KeyedActors<K, M> {
    fn clone(&self) -> Self {
        Self {
            supervisor: Arc::clone(&self.supervisor),
            spawn_keyed: Arc::clone(&self.spawn_keyed),
            validate_key: self.validate_key.clone(),
            routing: self.routing.clone(),
        }
    }
}

impl<K, M> fmt::Debug for KeyedActors<K, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyedActors({})", self.supervisor.header.path())
    }
}
