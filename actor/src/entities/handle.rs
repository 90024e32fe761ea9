//! [`Entities`]: who finds the actor of a key.

use std::borrow::Cow;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use super::supervisor::EntitySupervisorMsg;
use crate::refs::{ActorRef, AnyActor, terminated};
use crate::runtime::SpawnError;
use crate::signal::StopReason;
use crate::tree::{ActorCell, ActorState};

/// The longest key, in bytes: keys are names and travel, and what is longer is data.
const MAX_KEY_LEN: usize = 1_024;

/// Why there is no entity for a key.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum EntityError {
    /// Use a shorter text, as a hash, or one that is not empty.
    #[error("a key has 1 to {MAX_KEY_LEN} bytes as a text, and this one {0}")]
    InvalidKey(usize),
    /// The [key validator](crate::SpawnEntities::validate_keys) refused the key, for this reason.
    #[error("{0}")]
    KeyRejected(String),
    /// It could not be spawned.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

/// Finds or makes the actor of a key.
pub(super) type SpawnEntityFn<K, M> = dyn Fn(&Arc<ActorCell<EntitySupervisorMsg>>, String, &K) -> Result<ActorRef<M>, SpawnError>
    + Send
    + Sync;

/// Checks a key, and returns the reason if it is refused.
pub(super) type ValidateKeyFn<K> = dyn Fn(&K) -> Result<(), String> + Send + Sync;

/// An actor for each key: an account, a session, a device. It is there as soon as somebody asks
/// for it, and in memory while it is used.
///
/// Keys are told apart by their text (`Display`). The handle is cheap to clone.
///
/// An entity that has had nothing to do for some time [passivates](crate::Context::passivate), and
/// its reference stays as it is: the next message wakes it, and none is lost. So its state has to
/// be loaded in `started`, and be stored before an answer is given; its timers and children end
/// with the instance. One that nobody refers to any more is forgotten altogether, and what it
/// watched with it.
///
/// An entity ends as other actors do: when it [stops](crate::Context::stop) itself, when it is
/// stopped, or when it fails more often than its [strategy] tolerates.
/// Its references are `Stopped` then, and [`get`](Self::get) makes a new one as soon as it has
/// [terminated](ActorRef::terminated): there are never two of one key.
///
/// ```
/// # use greenroom::prelude::*;
/// struct Account {
///     owner: String,
///     balance: u64, // In earnest loaded in `started`, and stored before each answer.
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
///     .entities("accounts", |owner: &String| Account { owner: owner.clone(), balance: 0 })
///     .await?;
/// assert_eq!(accounts.get(&"ann".to_owned())?.deposit(3).await?, 3);
/// assert_eq!(accounts.get(&"ann".to_owned())?.deposit(4).await?, 7);
/// # Ok(()) }
/// ```
///
/// [strategy]: crate::SpawnEntities::supervision
#[doc(alias = "Grain", alias = "VirtualActor")]
pub struct Entities<K, M> {
    pub(super) supervisor: Arc<ActorCell<EntitySupervisorMsg>>,
    pub(super) spawn_entity: Arc<SpawnEntityFn<K, M>>,
    pub(super) validate_key: Option<Arc<ValidateKeyFn<K>>>,
}

impl<K: Display, M: Send + 'static> Entities<K, M> {
    /// The entity of a key. Whoever asks first makes it, and all others get the same one. It starts
    /// with its first message.
    ///
    /// Keep the reference where the same entity is needed often: that spares a look-up.
    ///
    /// # Errors
    ///
    /// [`EntityError`]: the key can't be a name, the
    /// [validator](crate::SpawnEntities::validate_keys) refuses it, or the system is shutting down.
    pub fn get(&self, key: &K) -> Result<ActorRef<M>, EntityError> {
        if let Some(validate) = &self.validate_key {
            validate(key).map_err(EntityError::KeyRejected)?;
        }
        let name = escape_key(key)?;
        loop {
            if let Some(existing) = self.find(&name) {
                return Ok(existing);
            }
            match (self.spawn_entity)(&self.supervisor, name.clone(), key) {
                // Somebody else has just made it.
                Err(SpawnError::NameTaken(_)) => {}
                result => return Ok(result?),
            }
        }
    }

    fn find(&self, name: &str) -> Option<ActorRef<M>> {
        let children = self.supervisor.header.children.lock();
        let cell = children.as_ref()?.find(name)?;
        drop(children);
        let actor = cell.into_any_ref().downcast().ok()?;
        Some(*actor)
    }
}

impl<K, M> Entities<K, M> {
    /// How many of them have an instance now.
    #[must_use]
    pub fn active_count(&self) -> usize {
        let children = self.supervisor.header.children.lock();
        let entities = children.as_ref().map(|children| children.unordered());
        drop(children);
        let states = entities
            .iter()
            .flatten()
            .map(|entity| entity.header().stats.state());
        states
            .filter(|state| *state != ActorState::Passivated)
            .count()
    }

    /// Ends those whose key is so, and waits until that is done: each once it has nothing to do, or
    /// when its stop grace is over. For who moves them to another place, and lets nobody send them
    /// anything meanwhile.
    ///
    /// # Cancel safety
    ///
    /// Dropped, they end all the same.
    pub async fn drain_where(&self, predicate: impl Fn(&str) -> bool + Send + 'static) {
        let supervisor = ActorRef::new(Arc::clone(&self.supervisor) as _);
        let drain = supervisor.ask(|reply| EntitySupervisorMsg::Drain(Box::new(predicate), reply));
        // Without a keeper they have all ended.
        let _ = drain.timeout(Duration::from_secs(3_600)).await;
    }

    /// Kills all that are there now. Whoever asks for one of them later gets a new one.
    pub fn kill_all(&self) {
        let children = self.supervisor.header.children.lock();
        let entities = children.as_ref().map(|children| children.unordered());
        drop(children);
        entities
            .into_iter()
            .flatten()
            .for_each(|entity| entity.kill());
    }

    /// Ends all of them, each after what it has queued now.
    pub fn stop(&self) {
        Arc::clone(&self.supervisor).stop();
    }

    /// Waits until all of them have ended.
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost when the future is dropped.
    pub async fn terminated(&self) -> StopReason {
        terminated(&*self.supervisor).await
    }
}

/// A name for the tree, which has neither `/` nor NUL in it.
fn escape_key(key: &impl Display) -> Result<String, EntityError> {
    let text = key.to_string();
    if text.is_empty() || text.len() > MAX_KEY_LEN {
        return Err(EntityError::InvalidKey(text.len()));
    }
    if !text.contains(['/', '\0', '%']) {
        return Ok(text);
    }
    Ok(text
        .replace('%', "%25")
        .replace('/', "%2F")
        .replace('\0', "%00"))
}

/// The key of a name.
pub(super) fn unescape_key(name: &str) -> Cow<'_, str> {
    if !name.contains('%') {
        return Cow::Borrowed(name);
    }
    let key = name.replace("%2F", "/").replace("%00", "\0");
    Cow::Owned(key.replace("%25", "%"))
}

impl<K, M> Clone for Entities<K, M> {
    fn clone(&self) -> Self {
        Self {
            supervisor: Arc::clone(&self.supervisor),
            spawn_entity: Arc::clone(&self.spawn_entity),
            validate_key: self.validate_key.clone(),
        }
    }
}

impl<K, M> fmt::Debug for Entities<K, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Entities({})", self.supervisor.header.path())
    }
}
