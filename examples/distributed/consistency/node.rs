//! A node with two logs. It keeps nothing per client: each request carries the session token.

use std::error::Error;
use std::time::Duration;

use greenroom::consistency::{Consistency, ConsistentLog, SessionToken};
use greenroom::replicated_log::{KeyValue, KvCommand};
use greenroom_launcher::{NodeSpec, serve_requests};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Log {
    Posts,
    Replies,
}

#[derive(Serialize, Deserialize)]
pub struct Request {
    pub token: SessionToken,
    pub log: Log,
    pub key: String,
    /// The level and the timeout of a read, or `None` to write the key.
    pub read: Option<(Consistency, Duration)>,
}

/// The new token and whether the key exists, or the error.
pub type Response = Result<(SessionToken, bool), String>;

pub async fn run(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let cluster = greenroom_launcher::start_node(spec).await?;
    let posts = cluster.consistent_log("posts").await?;
    let replies = cluster.consistent_log("replies").await?;

    serve_requests(async |request: Request| {
        let log = match request.log {
            Log::Posts => &posts,
            Log::Replies => &replies,
        };
        let response = handle(log, request).await;
        Ok(response.map_err(|error| error.to_string()))
    })
    .await
}

async fn handle(
    log: &ConsistentLog<KeyValue>,
    request: Request,
) -> Result<(SessionToken, bool), Box<dyn Error>> {
    let mut token = request.token;
    let key = request.key;

    let Some((level, timeout)) = request.read else {
        let put = KvCommand::Put(key, Vec::new());
        log.propose(&mut token, put).await??;
        return Ok((token, true));
    };

    let log = log.with_timeout(timeout);
    let has_key = move |store: &KeyValue| store.get(&key).is_some();
    let exists = log.read(level, &mut token, has_key).await?;
    Ok((token, exists))
}
