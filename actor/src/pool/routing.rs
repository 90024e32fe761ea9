//! Routing strategies, which select the worker for each message.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use crate::config_error::ConfigError;
use crate::erased_key::Key;
use crate::tree::ActorCell;

type KeyFn<M> = Arc<dyn Fn(&M) -> Key + Send + Sync>;

/// The strategy by which a pool gives each message to a worker.
///
/// The default is one [queue for all workers](Self::shared_queue). The other strategies select a
/// worker when the message is sent. It then waits for that worker even if another is free, which
/// preserves the order of the messages to each worker.
#[doc(alias = "RoutingLogic")]
pub struct Routing<M>(pub(super) RoutingKind<M>);

pub(super) enum RoutingKind<M> {
    SharedQueue,
    RoundRobin,
    Random,
    LeastLoaded,
    ByKey(KeyFn<M>),
}

impl<M> Routing<M> {
    /// Keeps the messages in one queue, from which each worker takes the next when it is free. This
    /// is the default: no message waits for a slow or failed worker while another is idle.
    ///
    /// The messages start in the order of the queue. What is sent to a worker itself, such as a
    /// [broadcast](crate::Pool::broadcast), is handled after the earlier ones have started.
    ///
    /// A worker with [stashed](crate::Context::stash) messages is not free. While it awaits a
    /// [task](crate::Context::pipe_to_self) or a timer, it takes no more. Otherwise it takes more
    /// only if all workers have a stash, and its own is the smallest.
    #[must_use]
    #[doc(alias = "BalancingPool", alias = "work_stealing")]
    pub fn shared_queue() -> Self {
        Self(RoutingKind::SharedQueue)
    }

    /// Selects the workers in turn, so that each gets the same number of messages.
    #[must_use]
    pub fn round_robin() -> Self {
        Self(RoutingKind::RoundRobin)
    }

    /// Selects a random worker, using the system's seeded RNG.
    #[must_use]
    pub fn random() -> Self {
        Self(RoutingKind::Random)
    }

    /// Selects the worker with the fewest messages, including the one it is handling. Ties are
    /// broken round-robin.
    ///
    /// This disables batching in the workers' mailboxes, so that the router sees every waiting
    /// message. It costs one lock acquisition per message.
    #[must_use]
    pub fn least_loaded() -> Self {
        Self(RoutingKind::LeastLoaded)
    }

    /// Routes messages with the same key to the same worker. `key_fn` returns the key of a message.
    ///
    /// The messages of one key are handled in order. The pool therefore cannot be resized, which
    /// would move keys that still have messages queued. For a number of actors that follows the
    /// load, use [`KeyedActors`](crate::KeyedActors).
    ///
    /// This uses rendezvous hashing (Thaler and Ravishankar, 1998): once a worker has terminated,
    /// only its keys move.
    ///
    /// Keys are hashed with the standard library's hasher. The result is the same in every run of
    /// one build but may change with the toolchain, so do not persist data by worker. If a worker
    /// is removed, for example after a failure under
    /// [`OnFailure::Stop`](crate::supervision::OnFailure::Stop), its state for its keys is lost.
    ///
    /// A panic in `key_fn` propagates to the sender.
    ///
    /// ```
    /// # use greenroom::Routing;
    /// enum CacheMsg {
    ///     Put(String, u64),
    ///     Clear(String),
    /// }
    /// let routing = Routing::by_key(|msg: &CacheMsg| match msg {
    ///     CacheMsg::Put(key, _) | CacheMsg::Clear(key) => key.clone(),
    /// });
    /// # let _ = routing;
    /// ```
    #[must_use]
    pub fn by_key<K: Into<Key>>(key_fn: impl Fn(&M) -> K + Send + Sync + 'static) -> Self {
        Self(RoutingKind::ByKey(Arc::new(move |message| {
            key_fn(message).into()
        })))
    }

    pub(super) fn is_by_key(&self) -> bool {
        matches!(self.0, RoutingKind::ByKey(_))
    }

    /// Returns an error about the setting `key` if the pool must keep its size.
    pub(super) fn check_resizable(&self, key: &'static str) -> Result<(), ConfigError> {
        if !self.is_by_key() {
            return Ok(());
        }

        let reason = "a pool that routes by key cannot be resized, because the messages of a key \
                      would be handled out of order; use a fixed size or keyed actors";
        Err(ConfigError::new(key, reason))
    }
}

impl<M> Default for Routing<M> {
    fn default() -> Self {
        Self::shared_queue()
    }
}

impl<M> Clone for Routing<M> {
    fn clone(&self) -> Self {
        Self(match &self.0 {
            RoutingKind::SharedQueue => RoutingKind::SharedQueue,
            RoutingKind::RoundRobin => RoutingKind::RoundRobin,
            RoutingKind::Random => RoutingKind::Random,
            RoutingKind::LeastLoaded => RoutingKind::LeastLoaded,
            RoutingKind::ByKey(key_fn) => RoutingKind::ByKey(Arc::clone(key_fn)),
        })
    }
}

impl<M> fmt::Debug for Routing<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            RoutingKind::SharedQueue => "Routing::shared_queue",
            RoutingKind::RoundRobin => "Routing::round_robin",
            RoutingKind::Random => "Routing::random",
            RoutingKind::LeastLoaded => "Routing::least_loaded",
            RoutingKind::ByKey(_) => "Routing::by_key",
        })
    }
}

/// A worker and its id for rendezvous hashing.
pub(super) struct Worker<M> {
    pub(super) id: u64,
    pub(super) cell: Arc<ActorCell<M>>,
}

/// Returns the index of the worker with the highest hash of `key` and worker id.
pub(super) fn rendezvous<M>(workers: &[Worker<M>], key: &Key) -> usize {
    let weight = |worker: &Worker<M>| {
        // `DefaultHasher::new` is not randomly seeded, so routing is the same in every run.
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        worker.id.hash(&mut hasher);
        hasher.finish()
    };

    workers
        .iter()
        .enumerate()
        .max_by_key(|(_, worker)| weight(worker))
        .map_or(0, |(index, _)| index)
}
