//! [`Server`]: the actor through which a voter serves the
//! [proxies](crate::replicated_log::LogProxy) of a log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream;
use greenroom::remote::{RemoteMessage, RemoteStream};
use greenroom::{Actor, ActorResult, Context, Reply};
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::replicated_log::any_backend::AnyBackend;
use crate::replicated_log::error::ProposeError;
use crate::replicated_log::leader::lease::LeaderInfo;
use crate::replicated_log::raft::rpc::MAX_COMMAND_SIZE;

/// The most requests that a voter serves at a time. A request is a batch, and a node has few of
/// them in flight for each entity type.
const MAX_REQUESTS: usize = 4_096;

/// The size of the parts of a result that does not fit into a remote message.
const CHUNK_SIZE: usize = 512 << 10;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request(pub(super) ProxyCall, pub(super) Reply<Response>);

impl RemoteMessage for Request {
    const NAME: &'static str = "greenroom/log-proxy@1";
    const IS_LOSS_TOLERANT: bool = true;
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum ProxyCall {
    /// An encoded command.
    Propose(Bytes),
    /// An encoded [`Query`](super::Query).
    Query(Bytes),
    Members,
    /// Does nothing, because every response names the leader.
    Leader,
}

/// The leader as the voter knows it, and the result of the call.
pub(crate) type Response = (Option<LeaderInfo>, Result<Payload, ProposeError>);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Payload {
    Whole(Bytes),
    Chunks(RemoteStream<Bytes>),
}

/// The requests that a server has taken and refused.
pub(super) struct Load {
    permits: Arc<Semaphore>,
    pub(super) refused: AtomicU64,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(MAX_REQUESTS)),
            refused: AtomicU64::new(0),
        }
    }
}

impl Load {
    pub(super) fn in_progress(&self) -> usize {
        MAX_REQUESTS - self.permits.available_permits()
    }
}

/// The local replica, and the future that executes a call on it.
type Execution = (
    Arc<dyn AnyBackend>,
    BoxFuture<'static, Result<Bytes, ProposeError>>,
);

#[derive(Clone)]
pub(super) struct Server {
    /// The name of this node.
    pub(super) node: String,
    pub(super) load: Arc<Load>,
    /// Returns `None` while this node has no replica.
    pub(super) execute: Arc<dyn Fn(ProxyCall) -> Option<Execution> + Send + Sync>,
}

impl Actor for Server {
    type Msg = Request;

    async fn handle(&mut self, request: Request, ctx: &mut Context<Self>) -> ActorResult {
        let Request(call, reply) = request;
        let Ok(permit) = Arc::clone(&self.load.permits).try_acquire_owned() else {
            self.load.refused.fetch_add(1, Ordering::Relaxed);
            reply.send((None, Err(ProposeError::Overloaded)));
            return Ok(());
        };

        let Some((replica, execution)) = (self.execute)(call) else {
            reply.send((None, Err(ProposeError::NoLeader)));
            return Ok(());
        };

        let node = self.node.clone();
        ctx.spawn_task(async move {
            let result = execution.await.map(|bytes| Payload::new(bytes, permit));

            // The lease saves the leader a message to its replica.
            let leader = match replica
                .lease()
                .leadership()
                .and_then(|leadership| leadership.epoch())
            {
                Some(epoch) => Some(LeaderInfo {
                    node,
                    term: epoch.number(),
                }),
                None => replica.leader().await.ok().flatten(),
            };
            reply.send((leader, result));
        })?;

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

impl Payload {
    /// A stream keeps `permit` until it ends, so that the permits also bound the streams.
    fn new(mut bytes: Bytes, permit: OwnedSemaphorePermit) -> Self {
        if bytes.len() <= MAX_COMMAND_SIZE {
            return Self::Whole(bytes);
        }

        let chunks = std::iter::from_fn(move || {
            let _permit = &permit;
            if bytes.is_empty() {
                return None;
            }
            Some(bytes.split_to(bytes.len().min(CHUNK_SIZE)))
        });
        Self::Chunks(RemoteStream::new(stream::iter(chunks)))
    }
}
