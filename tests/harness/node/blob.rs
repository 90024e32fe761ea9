//! Entities that fill a disk with content that can be checked.
//!
//! | Request | Response |
//! | --- | --- |
//! | `PUT /blobs/{number}` | Empty, after storing 64 kB that depend on the number |
//! | `GET /blobs/{number}` | `intact`, `missing` or `wrong` |
//! | `DELETE /blobs/{number}` | Empty |

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use greenroom::cluster::{Cluster, ClusterError};
use greenroom::durable::CommandError;
use greenroom::prelude::*;

struct Blob;

fn content(key: &str) -> String {
    format!("{key:>16}").repeat(4_000)
}

#[entity(name = "blobs", state = String)]
impl Blob {
    #[message]
    fn fill(&self, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() = content(ctx.key());
    }

    #[message]
    fn check(&self, ctx: &mut EntityContext<Self>) -> String {
        match ctx.state() {
            state if *state == content(ctx.key()) => "intact".to_owned(),
            state if state.is_empty() => "missing".to_owned(),
            _ => "wrong".to_owned(),
        }
    }

    #[message]
    fn erase(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }
}

type Blobs = State<DurableEntities<Blob>>;

fn respond<T>(result: Result<T, CommandError>) -> Result<T, (StatusCode, String)> {
    result.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

pub async fn start(cluster: Cluster) -> Result<Router, ClusterError> {
    let check =
        async |blobs: Blobs, Path(key): Path<String>| respond(blobs.get(&key).check().await);
    let fill = async |blobs: Blobs, Path(key): Path<String>| respond(blobs.get(&key).fill().await);
    let erase =
        async |blobs: Blobs, Path(key): Path<String>| respond(blobs.get(&key).erase().await);
    let routes = Router::new().route("/blobs/{number}", get(check).put(fill).delete(erase));
    Ok(routes.with_state(cluster.durable(|_| Blob).await?))
}
