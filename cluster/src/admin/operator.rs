//! [`Operator`]: the admin API of a cluster on PostgreSQL alone, for whoever has its URL.
//!
//! # Design
//!
//! The requests are those of `admin.listen`, sent as actor messages like those between nodes. So a
//! node needs no further port, and its connection has already proved the operator's right.

use std::time::Duration;

use axum::http::{Method, StatusCode};
use axum::middleware::from_fn;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::select_ok;
use greenroom::remote::ReconnectingRef;
use greenroom::{ActorRef, Failure, SpawnError, System};
use greenroom_protocols::postgres::Postgres;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::auth::{REQUEST_TIMEOUT, audit};
use super::routes;
use crate::backend::{OperatorKey, cluster_names};
use crate::cluster::Cluster;
use crate::config::BackendKind;
use crate::error::ClusterError;
use crate::node::admin_agent::{Agent, AgentCalls, AgentMsg};

/// The name under which each node publishes the [`Agent`] for operators.
const AGENT: &str = "greenroom-operator";

/// It is longer than the limit of a route, whose error says more.
const RESPONSE_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_add(Duration::from_secs(2));

/// A node accepts a new key within two of its rounds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a node has to itself. One that is still checking the key when the command ends would
/// warn about a stranger.
const HEAD_START: Duration = Duration::from_secs(1);

/// Serves operators, if this node accepts the keys in the database.
pub(super) async fn publish(cluster: &Cluster) -> Result<(), SpawnError> {
    let config = &cluster.0.config;
    if config.backend() != BackendKind::Postgres || config.tls.is_enabled() {
        return Ok(());
    }

    // The role could change the data directly, so only an explicit setting holds it back.
    let allow_writes = config.admin.allow_writes != Some(false);
    let guard =
        move |request, next| audit("an operator of the database", allow_writes, request, next);
    let routes = routes::for_clients(cluster).layer(from_fn(guard));

    let agent = move || Agent {
        routes: routes.clone(),
        time_limit: RESPONSE_TIMEOUT,
    };
    let agent = cluster.system().spawn(AGENT, agent).await?;
    cluster.node().publish(AGENT, &agent);
    Ok(())
}

/// A client of the admin API that needs only the URL of a cluster on PostgreSQL alone. It never
/// becomes a member, and creates or migrates nothing.
///
/// See `docs/cluster/admin.md#with-only-the-databases-url`.
#[derive(Debug)]
pub struct Operator {
    key: OperatorKey,
    /// That of the node which has answered first. Later requests go there too, until one fails.
    agent: Mutex<Option<ActorRef<AgentMsg>>>,
}

impl Operator {
    /// Returns `cluster` if the database has it, or without a name, its only cluster.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::Config`], which lists the clusters, if that selects none of them or
    /// the database is unavailable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn find_cluster(
        postgres: &Postgres,
        cluster: Option<&str>,
    ) -> Result<String, ClusterError> {
        let mut names = cluster_names(postgres).await?;
        let location = postgres.location();

        let reason = match cluster {
            Some(name) if names.iter().any(|other| other == name) => return Ok(name.to_owned()),
            None if names.len() == 1 => return Ok(names.remove(0)),
            _ if names.is_empty() => format!("{location} has no cluster; correct the URL"),
            _ => format!("{location} has the clusters {names:?}; choose one with `--cluster`"),
        };
        Err(ClusterError::config("cluster.name", reason))
    }

    /// Publishes a new key for the cluster that [`find_cluster`](Self::find_cluster) selects.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::Config`] if there is no such cluster on PostgreSQL alone, or the
    /// role may not write to its tables.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the key may stay published for 90 s.
    pub async fn connect(
        system: &System,
        postgres: Postgres,
        cluster: Option<&str>,
    ) -> Result<Self, ClusterError> {
        let cluster = Self::find_cluster(&postgres, cluster).await?;
        Ok(Self {
            key: OperatorKey::publish(system, postgres, &cluster).await?,
            agent: Mutex::default(),
        })
    }

    /// Sends a request for `uri`, such as `/v1/status`, and returns the response of up to 3 MiB.
    /// After 90 s without a request, the nodes no longer accept the key.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable, or no node responds. A change may then still be made.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, a change may still be made.
    pub async fn request(
        &self,
        method: &Method,
        uri: &str,
    ) -> Result<(StatusCode, Bytes), Failure> {
        self.key.renew().await?;

        let known = self.agent.lock().take();
        let agent = match known {
            Some(agent) => agent,
            None => self.find_agent().await?,
        };

        let request = agent.request(method.to_string(), uri.to_owned(), Bytes::new());
        let response = request.timeout(RESPONSE_TIMEOUT).await?;
        let (status, body) = response.map_err(Failure::message)?;

        *self.agent.lock() = Some(agent);
        Ok((StatusCode::from_u16(status)?, body))
    }

    /// Tries the nodes in turn, because the rows of crashed ones stay for a while.
    async fn find_agent(&self) -> Result<ActorRef<AgentMsg>, Failure> {
        let nodes = self.key.find_nodes().await?;
        let resolve = async |position: u32, (name, address): &(String, String)| {
            sleep(HEAD_START * position).await;
            let agent = ReconnectingRef::<AgentMsg>::new(&self.key.node, name, AGENT);
            let resolved = timeout(CONNECT_TIMEOUT, agent.address(address).resolve()).await;
            Ok::<_, Failure>(resolved??)
        };

        let attempts = (0..)
            .zip(&nodes)
            .map(|(position, node)| resolve(position, node).boxed());
        let (agent, _) = select_ok(attempts).await.map_err(|error| {
            let addresses = Vec::from_iter(nodes.iter().map(|(_, address)| address));
            Failure::message(format!(
                "no node at {addresses:?} has accepted the command: {error}; run it on a host that \
                 reaches them, and with the database that they use, not a copy"
            ))
        })?;
        Ok(agent)
    }

    /// Withdraws the key.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable. The nodes then remove the key.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the nodes remove the key.
    pub async fn close(&self) -> Result<(), ClusterError> {
        self.key.withdraw().await
    }
}
