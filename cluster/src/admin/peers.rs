//! Requests to the admin routes of other nodes.
//!
//! # Design
//!
//! Nodes send each other HTTP requests as actor messages, over their authenticated connections.
//! Each operation is thus written once, as a route, and any node can be the endpoint even if the
//! others have no `admin.listen`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{StreamExt, stream};
use greenroom::remote::ReconnectingRef;
use greenroom::{Failure, SpawnError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::error::ApiError;
use super::responses::ErrorBody;
use crate::cluster::Cluster;
use crate::node::admin_agent::{Agent, AgentCalls, AgentMsg, CHANGE_TIMEOUT};

/// The name under which each node publishes its [`Agent`].
const AGENT: &str = "greenroom-admin";

/// How long a node has to answer a query. Its own checks take up to 1 s.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The most nodes that are queried at the same time.
const MAX_CONCURRENT_QUERIES: usize = 128;

pub(super) async fn publish(cluster: &Cluster, routes: Router) -> Result<(), SpawnError> {
    let agent = cluster
        .system()
        .spawn(AGENT, move || Agent {
            routes: routes.clone(),
            time_limit: CHANGE_TIMEOUT,
        })
        .await?;
    cluster.node().publish(AGENT, &agent);
    cluster.registry().admin.agent.get_or_init(|| agent);
    Ok(())
}

/// The nodes that gossip considers running, including this one, and their addresses.
pub(super) struct Peers<'a> {
    cluster: &'a Cluster,
    pub(super) addresses: BTreeMap<String, String>,
}

impl<'a> Peers<'a> {
    pub(super) async fn of(cluster: &'a Cluster) -> Self {
        let members = cluster.membership().members().await.unwrap_or_default();
        let mut addresses: BTreeMap<_, _> = members
            .iter()
            .map(|member| (member.id.name().to_owned(), member.address.clone()))
            .collect();

        let node = cluster.node();
        addresses
            .entry(node.name().to_owned())
            .or_insert_with(|| node.address().to_string());

        Self { cluster, addresses }
    }

    async fn send(
        &self,
        node: &str,
        method: Method,
        uri: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), ApiError> {
        let Some(address) = self.addresses.get(node) else {
            return Err(ApiError::not_found(format!(
                "no reachable node is named {node:?}; `greenroom members` shows if it is down or \
                 unreachable"
            )));
        };

        let limit = if method == Method::GET {
            QUERY_TIMEOUT
        } else {
            CHANGE_TIMEOUT
        };

        let exchange = async {
            let local = self.cluster.node();
            let own_agent = &self.cluster.registry().admin.agent;
            let agent = match own_agent.get() {
                Some(agent) if node == local.name() => agent.clone(),
                _ => {
                    ReconnectingRef::<AgentMsg>::new(local, node, AGENT)
                        .address(address)
                        .resolve()
                        .await?
                }
            };

            let request = agent.request(method.to_string(), uri.to_owned(), body);
            let (status, body) = request.timeout(limit).await?.map_err(Failure::message)?;
            Ok::<_, Failure>((StatusCode::from_u16(status)?, body))
        };

        timeout(limit, exchange)
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
            .map_err(|error| ApiError::unavailable(format!("{node} did not respond: {error}")))
    }

    /// Sends `body` to the route `uri` of `node`, and decodes the response.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        node: &str,
        method: Method,
        uri: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<T, ApiError> {
        let body = serde_json::to_vec(body).map_err(ApiError::unavailable)?;
        let (status, body) = self.send(node, method, uri, body.into()).await?;

        let invalid = |error| ApiError::unavailable(format!("invalid response of {node}: {error}"));
        if status.is_success() {
            serde_json::from_slice(&body).map_err(invalid)
        } else {
            let body: ErrorBody = serde_json::from_slice(&body).map_err(invalid)?;
            Err(ApiError::new(status, body.error))
        }
    }

    /// Sends `GET uri` to all nodes, and returns the responses and the errors by node name.
    pub(super) async fn query_all<T: DeserializeOwned>(
        &self,
        uri: &str,
    ) -> (BTreeMap<String, T>, Vec<String>) {
        let nodes: Vec<_> = self.addresses.keys().cloned().collect();
        let query = |node: String| async move {
            let response = self.call(&node, Method::GET, uri, &()).await;
            (node, response)
        };
        let mut results = stream::iter(nodes)
            .map(query)
            .buffer_unordered(MAX_CONCURRENT_QUERIES);

        let mut responses = BTreeMap::new();
        let mut errors = Vec::new();
        while let Some((node, result)) = results.next().await {
            match result {
                Ok(response) => {
                    responses.insert(node, response);
                }
                Err(error) => errors.push(error.message),
            }
        }

        (responses, errors)
    }
}

/// Serves `/v1/nodes/{node}/{path}` as `/v1/{path}` of that node.
pub(super) async fn forward(
    State(cluster): State<Cluster>,
    Path((node, path)): Path<(String, String)>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Result<Response, ApiError> {
    let uri = format!("/v1/{path}?{}", uri.query().unwrap_or_default());
    let peers = Peers::of(&cluster).await;
    let (status, body) = peers.send(&node, method, &uri, body).await?;
    Ok((status, [(CONTENT_TYPE, "application/json")], body).into_response())
}
