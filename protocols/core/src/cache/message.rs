//! The inputs, outputs and messages of a cache node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::placement::Placement;

/// A message between cache nodes. It may be lost, duplicated or reordered.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Message<V> {
    /// Identifies the sender's generation, because sequence numbers start again after a restart.
    /// It is a random ID, so it does not order generations.
    pub(super) generation: u64,
    pub(super) body: Body<V>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Body<V> {
    /// The sender hosts the cache. If it knows the receiver, it has applied the first `.1`
    /// invalidations of the receiver's generation `.0`.
    Heartbeat(Option<(u64, u64)>),
    /// The sender's invalidations from sequence number `after + 1`.
    Invalidate { after: u64, keys: Vec<String> },
    /// The sender is about to load `key`, and asks for a lease to store the value.
    RequestLease { key: String, load: u64 },
    /// The receiver of `RequestLease` chooses the token, so a duplicated request cannot renew a
    /// lease that was revoked.
    GrantLease { load: u64, token: u64 },
    /// A value whose load began after the lease `token` was granted.
    Replicate { key: String, token: u64, value: V },
}

/// The reason why a load produced no value. Nothing is stored, so the next call loads again.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LoadError {
    /// The loader returned an error with this text, or panicked.
    #[error("the loader failed: {0}")]
    Failed(String),
    /// The loader exceeded this `load_timeout`, and was cancelled.
    #[error("the loader was cancelled after the `load_timeout` of {0:?}")]
    TimedOut(Duration),
    /// The encoded value exceeds `max_value_bytes`. Raise the limit, or split the value.
    #[error("the value has {size} bytes, but `max_value_bytes` is {limit}")]
    TooLarge {
        /// The size of the encoded value, in bytes.
        size: usize,
        /// The limit of the node that loaded it, in bytes.
        limit: usize,
    },
    /// The owner could not decode the key or encode the value. Check that all nodes use the same
    /// types.
    #[error("the owner of the key rejected it or its value: {0}")]
    Codec(String),
    /// The owner runs `max_loads` loads, or has 100,000 waiting callers. Retry later.
    #[error("the owner of the key has too many loads or waiting callers; retry later")]
    Overloaded,
}

/// An input of a cache node. `G` and `I` identify the caller of a get and of an invalidation.
#[derive(Debug)]
pub enum Input<N, V, G, I> {
    /// The members of the cluster have changed to these.
    Members(BTreeSet<N>),
    /// This member has left gracefully, so it serves no more values.
    Left(N),
    /// A message has arrived from the given node.
    Message(N, Message<V>),
    /// A caller asks this node for a key. Answered by [`Output::Respond`].
    Get(String, G),
    /// A caller invalidates a key on all hosts. Answered by [`Output::Invalidated`].
    Invalidate(String, I),
    /// The [load](Output::Load) with the given ID has finished.
    Loaded(u64, Result<V, LoadError>),
}

/// An output of a cache node.
#[derive(Debug)]
pub enum Output<N, V, G, I> {
    /// Send a message to the given node.
    Send(N, Message<V>),
    /// Run the loader for a key, and pass its result to [`Input::Loaded`] with the given ID. Every
    /// load must finish, so cancel it after the `load_timeout`.
    Load(u64, String),
    /// Answer the caller of a get.
    Respond(G, Result<V, LoadError>),
    /// Answer the caller of an invalidation.
    Invalidated {
        /// The caller to answer.
        caller: I,
        /// The other hosts that have applied the invalidation.
        confirmed: Vec<N>,
        /// The hosts that did not confirm it in time, or were recently lost.
        unconfirmed: Vec<N>,
    },
    /// The hosts have changed. Route further gets by this placement.
    Placement(Arc<Placement<N>>),
}
