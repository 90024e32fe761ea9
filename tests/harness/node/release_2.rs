//! The next release of `test_node`, which adds an entity type, a log and a singleton.
//!
//! | Request | Response |
//! | --- | --- |
//! | `POST /visits/{page}` | The number of visits of the page, after adding 1 |
//! | `GET /prices` | 200 once the new log can be read |

#![allow(
    unreachable_pub,
    clippy::print_stdout,
    reason = "this is a command-line program"
)]

mod api;
mod counter;
mod node;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::{get, post};
use greenroom::cluster::ClusterError;
use greenroom::prelude::*;
use greenroom::replicated_log::KeyValue;

struct Page;

#[entity(name = "pages", state = u64)]
impl Page {
    #[message]
    fn visit(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state_mut() += 1;
        *ctx.state()
    }
}

struct Janitor;

#[actor(remote = "test/janitor@1")]
impl Janitor {
    #[started]
    fn on_start(&mut self) {
        tracing::info!("the janitor runs");
    }

    #[message]
    fn sweep(&mut self) {}
}

async fn start_additions(cluster: Cluster) -> Result<Router, ClusterError> {
    let prices = cluster.log::<KeyValue>("prices").await?;
    let pages = cluster.durable(|_| Page).await?;
    cluster.singleton("janitor", |_| Janitor).await?;

    let visit = async move |Path(page): Path<String>| {
        let visits = pages.get(&page).visit().await;
        let visits = visits.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()));
        visits.map(|visits| visits.to_string())
    };
    let read = async move || match prices.read(|_| ()).await {
        Ok(()) => StatusCode::OK,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    };

    Ok(Router::new()
        .route("/visits/{page}", post(visit))
        .route("/prices", get(read)))
}

fn main() -> anyhow::Result<()> {
    node::run(start_additions)
}
