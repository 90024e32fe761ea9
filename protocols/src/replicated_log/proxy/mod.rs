//! [`LogProxy`]: the use of a log on a node that may have no replica of it.
//!
//! # Design
//!
//! A learner receives, stores and applies every entry, so it adds no capacity. A proxy instead
//! sends each request to one voter, and costs the others nothing. A request is repeated at another
//! voter when its outcome is unknown, so the proxy serves only the built-in stores, whose requests
//! are idempotent.

mod client;
pub(super) mod server;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom::remote::Node;
use greenroom::{SpawnError, System};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{Configuration, GroupId};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::any_state::downcast;
use super::error::ProposeError;
use super::handle::{self, ReplicatedLog, ReplicatedLogExt};
use super::replica::clients::check_size;
use super::state_machine::{StateMachine, decode_command, decode_response, encode_response};
use crate::compact_encoding;
use crate::journal::StorageError;
use crate::statistics::{Sample, Statistics, samples};
use client::Client;
use server::{Load, ProxyCall, Server};

/// A log whose replicas are only on some nodes. Cheap to clone.
///
/// It uses the [local replica](Self::set_replica) if there is one, and otherwise sends its requests
/// to the leader among the [voters](Self::set_voters). Both can change at any time. Pass it to
/// `ReplicatedEntityStore::start` on each
/// node. A `Cluster` does this.
pub struct LogProxy<A: StateMachine> {
    replica: Arc<Mutex<Option<ReplicatedLog<A>>>>,
    /// `None` if the proxy only ever uses its local replica.
    client: Option<Arc<Client>>,
    load: Arc<Load>,
}

/// A read that can be sent to another node.
#[doc(hidden)]
pub trait Query: Serialize + DeserializeOwned + Send + Sync + 'static {
    type State: StateMachine;
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    fn run(
        self: Arc<Self>,
        replica: &ReplicatedLog<Self::State>,
    ) -> impl Future<Output = Result<Result<Self::Answer, StorageError>, ProposeError>> + Send;
}

impl<A: StateMachine> LogProxy<A> {
    /// Creates the proxy on `node` for the log `name`, without voters and without a replica.
    ///
    /// `cluster` identifies the cluster, for example by the [group](super::RaftHandle::group) of a
    /// log that all its nodes have. Proxies with different values never serve each other.
    #[must_use]
    pub fn new(node: &Node, name: &str, cluster: GroupId) -> Self {
        Self {
            replica: Arc::default(),
            client: Some(Arc::new(Client::new(node, name, cluster))),
            load: Arc::default(),
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn local(replica: &ReplicatedLog<A>) -> Self {
        Self {
            replica: Arc::new(Mutex::new(Some(replica.clone()))),
            client: None,
            load: Arc::default(),
        }
    }

    /// Sets the nodes to which requests are sent. The proxy uses only existing connections.
    pub fn set_voters<'a>(&self, voters: impl IntoIterator<Item = &'a NodeName>) {
        if let Some(client) = &self.client {
            let names: Vec<_> = voters.into_iter().map(NodeName::as_str).collect();
            client.set_voters(&names);
        }
    }

    /// Sets the replica that serves the requests of this node and of others. It should be a voter,
    /// because one that is catching up cannot serve reads.
    pub fn set_replica(&self, replica: Option<ReplicatedLog<A>>) {
        // The previous handle is dropped after the lock is released.
        let _previous = std::mem::replace(&mut *self.replica.lock(), replica);
    }

    /// Returns the replica that was last [set](Self::set_replica).
    #[must_use]
    pub fn replica(&self) -> Option<ReplicatedLog<A>> {
        self.replica.lock().clone()
    }

    /// Returns the committed members of the log, after a linearizable read on **another** node.
    /// Returns `None` while they change.
    ///
    /// # Errors
    ///
    /// Returns [`NoLeader`](ProposeError::NoLeader) if no voter has served the read for 5 s, and
    /// [`Overloaded`](ProposeError::Overloaded) if one has refused it.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn members(&self) -> Result<Option<Configuration>, ProposeError> {
        decode(&self.call(ProxyCall::Members).await?)
    }

    /// Proposes an idempotent `command`, which may be applied several times.
    #[doc(hidden)]
    pub async fn propose(&self, command: &A::Command) -> Result<A::Response, ProposeError> {
        if let Some(replica) = self.replica() {
            let result = replica.propose(command).await;
            if !self.was_withdrawn(&result) {
                return result;
            }
        }

        let command = handle::encode::<A>(command)?;
        check_size(&command)?;
        let response = self.call(ProxyCall::Propose(command)).await?;
        decode_response::<A>(&response)
    }

    #[doc(hidden)]
    pub async fn read<Q: Query<State = A>>(
        &self,
        query: &Arc<Q>,
    ) -> Result<Result<Q::Answer, StorageError>, ProposeError> {
        if let Some(replica) = self.replica() {
            let result = Arc::clone(query).run(&replica).await;
            let has_bad_files = matches!(result, Ok(Err(_)) | Err(ProposeError::Damaged(_)));
            let has_other_voter = || {
                self.client
                    .as_ref()
                    .is_some_and(|client| client.voter_count() > 0)
            };

            let is_forwarded = (has_bad_files && has_other_voter()) || self.was_withdrawn(&result);
            if !is_forwarded {
                return result;
            }
        }

        let answer = self.call(ProxyCall::Query(encode(&**query)?)).await?;
        decode(&answer).map(Ok)
    }

    /// Returns whether a local request has failed, and the replica is no longer set.
    fn was_withdrawn<T>(&self, result: &Result<T, ProposeError>) -> bool {
        result.is_err() && self.replica.lock().is_none()
    }

    async fn call(&self, call: ProxyCall) -> Result<Bytes, ProposeError> {
        let client = self.client.as_ref().ok_or(ProposeError::Stopped)?;
        // Boxed, so that the futures of local requests stay small.
        Box::pin(client.call(call)).await
    }

    /// Starts to serve other nodes, whenever this one has a replica.
    #[doc(hidden)]
    pub async fn serve<Q: Query<State = A>>(&self, system: &System) -> Result<(), SpawnError> {
        let Some(client) = &self.client else {
            return Ok(());
        };

        let replica = Arc::clone(&self.replica);
        let server = Server {
            node: client.node.name().to_owned(),
            load: Arc::clone(&self.load),
            execute: Arc::new(move |call| {
                let replica = replica.lock().clone()?;
                let backend = Arc::clone(&replica.backend);
                Some((backend, Box::pin(execute::<Q>(replica, call))))
            }),
        };

        let name = format!("log-proxy-{}-{}", client.log, client.node.name());
        let server = system.spawn(name, move || server.clone()).await?;
        client.node.publish(&client.published_name, &server);
        Ok(())
    }
}

/// Executes the `call` of another node.
async fn execute<Q: Query>(
    replica: ReplicatedLog<Q::State>,
    call: ProxyCall,
) -> Result<Bytes, ProposeError> {
    match call {
        ProxyCall::Propose(command) => {
            // A committed command that does not decode would halt every replica.
            decode_command::<Q::State>(&command).map_err(ProposeError::InvalidCommand)?;
            // One attempt: if this node knows no leader, the client is better off with another.
            let response = replica.backend.propose(command).await?;
            encode_response::<Q::State>(&downcast(response))
        }
        ProxyCall::Query(query) => {
            let answer = Arc::new(decode::<Q>(&query)?).run(&replica).await?;
            encode(&answer.map_err(|error| ProposeError::Damaged(error.to_string()))?)
        }
        ProxyCall::Members => {
            replica.read(|_| ()).await?;
            let raft = replica.raft_handle().ok_or(ProposeError::Stopped)?;
            let status = raft.status().await?;
            encode(&status.are_members_committed.then_some(status.members))
        }
        ProxyCall::Leader => Ok(Bytes::new()),
    }
}

fn encode(value: &impl Serialize) -> Result<Bytes, ProposeError> {
    postcard::to_vec(value)
        .map(Bytes::from)
        .map_err(|error| ProposeError::InvalidCommand(CodecError::new(error.to_string())))
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ProposeError> {
    compact_encoding::from_bytes(bytes).map_err(|error| {
        let reason = format!("the other node runs an incompatible release: {error}");
        ProposeError::InvalidCommand(CodecError::new(reason))
    })
}

impl<A: StateMachine> Statistics for LogProxy<A> {
    const KIND: &'static str = "log_proxies";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let failovers = &self.client.as_ref()?.failovers;
        Some(samples! {
            /// Requests of other nodes that this voter is serving.
            "greenroom_log_proxy_requests" => self.load.in_progress(),
            /// Requests of other nodes that this voter has refused because it serves too many.
            "greenroom_log_proxy_refused_total" => self.load.refused.load(Ordering::Relaxed),
            /// Requests of this node that a voter did not serve, so that they were sent again.
            "greenroom_log_proxy_failovers_total" => failovers.load(Ordering::Relaxed),
        })
    }
}

impl<A: StateMachine> Clone for LogProxy<A> {
    fn clone(&self) -> Self {
        Self {
            replica: Arc::clone(&self.replica),
            client: self.client.clone(),
            load: Arc::clone(&self.load),
        }
    }
}

impl<A: StateMachine> fmt::Debug for LogProxy<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogProxy")
            .field("replica", &self.replica())
            .finish_non_exhaustive()
    }
}
