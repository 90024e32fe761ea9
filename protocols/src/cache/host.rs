//! [`CacheHost`]: the I/O side of a cache node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::remote::RemoteMessage;
use greenroom::{ActorResult, Context, Failure, Reply};
use greenroom_machine::{Machine, NodeName};
use greenroom_protocols_core::cache::{
    CacheNode, DistributedCacheConfig, Input, LoadError, Message, Output, Placement, Store,
};
use greenroom_resilience::logging;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::batcher::{Batchers, MAX_BATCH_KEYS};
use super::error::CacheError;
use super::store::SharedStore;
use crate::host::{Driver, DriverMsg, Host};
use crate::membership::{MemberChange, PeerGroup};

/// The maximum total size of the values in the reply to one [`Request::Lookup`], in bytes.
const MAX_LOOKUP_BYTES: usize = 256 << 10;

pub(super) type Loaded = Result<Bytes, LoadError>;

/// Loads and encodes the value for the text of a key.
pub(super) type Loader = Arc<dyn Fn(&str) -> BoxFuture<'static, Loaded> + Send + Sync>;

pub(super) type Node =
    CacheNode<NodeName, SharedStore, Reply<Loaded>, Reply<Result<(), CacheError>>>;

/// A request for values.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Returns the value of a key, and loads it if necessary.
    Get(String, Reply<Loaded>),
    /// Returns the value of each key if it is stored and fits in the reply. Loads nothing.
    Lookup(Vec<String>, Reply<Vec<Option<Bytes>>>),
}

impl RemoteMessage for Request {
    const NAME: &'static str = "greenroom/cache-get@1";
}

/// A message of the state machine, and its sender.
#[derive(Serialize, Deserialize)]
pub(super) struct Packet(NodeName, Message<Bytes>);

impl RemoteMessage for Packet {
    const NAME: &'static str = "greenroom/cache@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// The state that the host shares with the handles.
pub(super) struct Shared {
    pub(super) name: String,
    pub(super) node: NodeName,
    pub(super) config: DistributedCacheConfig,
    pub(super) started_at: Instant,
    pub(super) store: SharedStore,
    pub(super) placement: RwLock<Arc<Placement<NodeName>>>,
    pub(super) servers: PeerGroup<Request>,
    pub(super) batchers: Batchers,
    /// The runtime of the host, which sends the batches. A caller's runtime may stop running its
    /// tasks while other callers wait for the batch.
    pub(super) runtime: OnceLock<Handle>,
    /// Separate from `servers`, so that gets cannot use up the flow control credit of heartbeats
    /// and invalidations.
    pub(super) peers: PeerGroup<Packet>,
    /// Keeps a burst of invalidations from overflowing the log before the other hosts have received
    /// them, which would clear their stores.
    pub(super) invalidation_permits: Semaphore,
    pub(super) hits: AtomicU64,
    pub(super) failovers: AtomicU64,
}

impl Shared {
    /// Returns the value that this node holds for `key`, without involving the state machine.
    pub(super) fn lookup(&self, key: &str) -> Option<Bytes> {
        let value = self.store.get(self.started_at.elapsed(), key)?;
        self.hits.fetch_add(1, Ordering::Relaxed);
        Some(value)
    }

    /// Returns the reply to a [`Request::Lookup`].
    fn lookup_batch(&self, keys: &[String]) -> Vec<Option<Bytes>> {
        let now = self.started_at.elapsed();
        let mut hits = 0;
        let mut bytes_left = MAX_LOOKUP_BYTES;

        let mut values = Vec::with_capacity(keys.len().min(MAX_BATCH_KEYS));
        for key in keys.iter().take(MAX_BATCH_KEYS) {
            let value = self
                .store
                .get(now, key)
                .filter(|value| value.len() <= bytes_left);
            if let Some(value) = &value {
                bytes_left -= value.len();
                hits += 1;
            }
            values.push(value);
        }

        self.hits.fetch_add(hits, Ordering::Relaxed);
        values
    }
}

pub(super) enum HostMsg {
    Request(Request),
    /// This node has left the cluster.
    Left,
}

/// Answers hits, runs the loader, and sends the state machine's messages.
pub(super) struct CacheHost {
    shared: Arc<Shared>,
    loader: Loader,
    has_left: bool,
}

impl CacheHost {
    pub(super) const fn new(shared: Arc<Shared>, loader: Loader) -> Self {
        Self {
            shared,
            loader,
            has_left: false,
        }
    }

    fn load(&self, id: u64, key: String, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let loader = Arc::clone(&self.loader);
        let limit = self.shared.config.values().load_timeout;
        let load = async move {
            let result = timeout(limit, loader(&key)).await;
            result.unwrap_or(Err(LoadError::TimedOut(limit)))
        };

        ctx.pipe_until_stop(load, move |result| {
            let result = result.unwrap_or_else(|panic| Err(load_failed(&panic)));
            DriverMsg::Input(Input::Loaded(id, result))
        })?;

        Ok(())
    }
}

/// Converts the error or panic of a loader into a form that can be sent to other nodes.
pub(super) fn load_failed(failure: &Failure) -> LoadError {
    /// Keeps the reply far below the size limit of remote messages.
    const MAX_CHARS: usize = 1_000;
    LoadError::Failed(format!("{failure:#}").chars().take(MAX_CHARS).collect())
}

impl Host for CacheHost {
    type Machine = Node;
    type Message = HostMsg;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        self.shared.runtime.get_or_init(Handle::current);

        let server = ctx.adapt(|request| DriverMsg::Host(HostMsg::Request(request)))?;
        self.shared.servers.publish(&server);

        let receive = |Packet(from, message)| DriverMsg::Input(Input::Message(from, message));
        self.shared.peers.publish(&ctx.adapt(receive)?);

        self.shared
            .peers
            .follow_members(ctx, |change| match change {
                MemberChange::Members(names) => Some(DriverMsg::Input(Input::Members(names))),
                MemberChange::Left(name) => Some(DriverMsg::Input(Input::Left(name))),
                // The cache keeps its last view, to serve requests during a shutdown.
                MemberChange::LocalLeft => Some(DriverMsg::Host(HostMsg::Left)),
            })
    }

    async fn handle_message(
        &mut self,
        message: HostMsg,
        _: &Node,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<<Node as Machine>::Input>, Failure> {
        match message {
            HostMsg::Request(Request::Get(key, reply))
                if key.len() > DistributedCacheConfig::MAX_KEY_BYTES =>
            {
                let error = CacheError::KeyTooLong(key.len());
                reply.send(Err(LoadError::Codec(error.to_string())));
            }
            HostMsg::Request(Request::Get(key, reply)) => match self.shared.lookup(&key) {
                Some(value) => reply.send(Ok(value)),
                None => return Ok(Some(Input::Get(key, reply))),
            },
            HostMsg::Request(Request::Lookup(keys, reply)) => {
                reply.send(self.shared.lookup_batch(&keys));
            }
            HostMsg::Left => self.has_left = true,
        }

        Ok(None)
    }

    async fn handle_output(
        &mut self,
        output: <Node as Machine>::Output,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let shared = &self.shared;
        match output {
            Output::Send(to, message) => {
                shared.peers.send(&to, Packet(shared.node.clone(), message));
            }
            Output::Load(id, key) => self.load(id, key, ctx)?,
            Output::Respond(reply, result) => reply.send(result),
            Output::Invalidated {
                caller,
                confirmed,
                unconfirmed,
            } => {
                let result = if !unconfirmed.is_empty() {
                    let names = unconfirmed.into_iter().map(String::from);
                    Err(CacheError::Unconfirmed(names.collect()))
                } else if self.has_left && confirmed.is_empty() {
                    let reason = "this node has left the cluster, and reaches no other host";
                    Err(CacheError::Unavailable(reason.to_owned()))
                } else {
                    Ok(())
                };
                caller.send(result);
            }
            Output::Placement(placement) => {
                let hosts = placement.hosts().len();
                logging::debug!(cache = shared.name, hosts, "cache hosts changed");
                *shared.placement.write() = placement;
                shared.batchers.clear();
            }
        }

        Ok(())
    }
}
