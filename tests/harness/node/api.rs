//! The HTTP API.
//!
//! | Request | Response |
//! | --- | --- |
//! | `POST /counters/{name}` | The value after adding 1, once per `idempotency-key` header |
//! | `GET /counters/{name}` | The value |
//! | `PUT /counters/{name}/timer?seconds=N` | Empty, after setting a timer to add 1 every `N` s |
//! | `DELETE /counters/{name}/timer` | Whether the timer existed |
//! | `PUT /kv/{key}` | The new version |
//! | `PUT /kv/{key}?version=N` | The same if the version is `N` (0: absent), or else 409 |
//! | `GET /kv/{key}` | The value and an `x-version` header, or 404 |
//! | `POST /locks/{name}` | The fencing token, after acquiring and releasing the lock |
//! | `GET /starts` | How often a counter has started on this node |
//!
//! After 503, the client may repeat the request on any node. After 504, the request may have taken
//! effect, and repeating it is not safe.

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use greenroom::Outcome;
use greenroom::cluster::Cluster;
use greenroom::durable::{CommandError, EntityRef};
use greenroom::lock::LockLease;
use greenroom::prelude::*;
use greenroom::replicated_log::{KeyValue, KvCommand, ProposeError, ReplicatedLog};
use serde::Deserialize;
use tokio::time::timeout;

use crate::counter::{Counter, CounterCalls as _};

const MAX_IDEMPOTENCY_KEY_LEN: usize = 64;
const LOCK_TTL: Duration = Duration::from_secs(5);

pub struct Components {
    pub cluster: Cluster,
    pub store: ReplicatedLog<KeyValue>,
    pub counters: DurableEntities<Counter>,
    pub starts: Arc<AtomicU64>,
}

/// The API, which answers 503 until it is [opened](Self::open).
#[derive(Clone, Default)]
pub struct Api(Arc<OnceLock<Components>>);

type Rejection = (StatusCode, String);
type Result<T = String> = std::result::Result<T, Rejection>;

impl Api {
    pub fn routes(&self) -> Router {
        Router::new()
            .route("/counters/{name}", get(value).post(increment))
            .route(
                "/counters/{name}/timer",
                put(set_timer).delete(cancel_timer),
            )
            .route("/kv/{key}", get(read).put(write))
            .route("/locks/{name}", post(fencing_token))
            .route("/starts", get(starts))
            .with_state(self.clone())
    }

    pub fn open(&self, components: Components) {
        self.0.get_or_init(|| components);
    }

    fn components(&self) -> Result<&Components> {
        self.0.get().ok_or_else(|| retry("the node is starting"))
    }

    fn counter(&self, name: &str) -> Result<EntityRef<Counter>> {
        Ok(self.components()?.counters.get(name))
    }
}

async fn value(State(api): State<Api>, Path(name): Path<String>) -> Result {
    let value = api.counter(&name)?.value().await;
    Ok(value.map_err(idempotent_error)?.to_string())
}

async fn increment(State(api): State<Api>, Path(name): Path<String>, headers: HeaderMap) -> Result {
    let increment = api.counter(&name)?.increment();
    let value = match headers.get("idempotency-key").map(|key| key.to_str()) {
        None => increment.await.map_err(command_error),
        Some(Ok(key)) if (1..=MAX_IDEMPOTENCY_KEY_LEN).contains(&key.len()) => {
            increment.request_id(key).await.map_err(idempotent_error)
        }
        Some(_) => Err(invalid(
            "the idempotency-key must have 1 to 64 ASCII characters",
        )),
    };

    Ok(value?.to_string())
}

#[derive(Deserialize)]
struct Period {
    seconds: u64,
}

async fn set_timer(
    State(api): State<Api>,
    Path(name): Path<String>,
    Query(period): Query<Period>,
) -> Result<()> {
    let period = Duration::from_secs(period.seconds);
    let started = api.counter(&name)?.start_timer(period).await;
    started.map_err(idempotent_error)?.map_err(invalid)
}

async fn cancel_timer(State(api): State<Api>, Path(name): Path<String>) -> Result {
    let existed = api.counter(&name)?.stop_timer().await;
    Ok(existed.map_err(idempotent_error)?.to_string())
}

async fn read(State(api): State<Api>, Path(key): Path<String>) -> Result<Response> {
    let entry = api
        .components()?
        .store
        .read(move |store| store.get(&key).cloned());
    Ok(match entry.await.map_err(retry)? {
        Some(entry) => ([("x-version", entry.version.to_string())], entry.value).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    })
}

#[derive(Deserialize)]
struct Expected {
    version: Option<u64>,
}

async fn write(
    State(api): State<Api>,
    Path(key): Path<String>,
    Query(expected): Query<Expected>,
    value: Bytes,
) -> Result {
    let command = match expected.version {
        Some(version) => KvCommand::CompareAndSwap(key, version, Some(value.into())),
        None => KvCommand::Put(key, value.into()),
    };

    match api.components()?.store.propose(&command).await {
        Ok(Ok(version)) => Ok(version.to_string()),
        Ok(Err(conflict)) => Err((StatusCode::CONFLICT, conflict.to_string())),
        Err(error @ (ProposeError::NoLeader | ProposeError::Overloaded)) => Err(retry(error)),
        Err(error @ ProposeError::TooLarge { .. }) => Err(invalid(error)),
        Err(error) => Err(unknown(error)),
    }
}

async fn fencing_token(State(api): State<Api>, Path(name): Path<String>) -> Result {
    let lock = api.components()?.cluster.lock(&name).await.map_err(retry)?;
    let fenced = lock.run(LOCK_TTL, async |lease: LockLease| lease.fence(()));
    let fenced = timeout(2 * LOCK_TTL, fenced)
        .await
        .map_err(retry)?
        .map_err(retry)?;
    let fenced = fenced.ok_or_else(|| retry("the lease has expired"))?;
    Ok(fenced.epoch().number().to_string())
}

async fn starts(State(api): State<Api>) -> Result {
    Ok(api.components()?.starts.load(Ordering::Relaxed).to_string())
}

/// Rejects a request that would take effect again if it were repeated.
fn command_error(error: CommandError) -> Rejection {
    match error.outcome() {
        Outcome::Refused => idempotent_error(error),
        _ => unknown(error),
    }
}

/// Rejects a request that is safe to repeat, even if it has taken effect.
fn idempotent_error(error: CommandError) -> Rejection {
    match error {
        CommandError::Invalid(_) | CommandError::Conflict => invalid(error),
        _ => retry(error),
    }
}

fn invalid(error: impl Display) -> Rejection {
    (StatusCode::BAD_REQUEST, error.to_string())
}

fn retry(error: impl Display) -> Rejection {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

fn unknown(error: impl Display) -> Rejection {
    (StatusCode::GATEWAY_TIMEOUT, error.to_string())
}
