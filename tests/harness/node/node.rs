//! The start and the shutdown of a node, which all releases share.

#[path = "../../../cli/template/src/prometheus.rs"]
mod prometheus;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};
use std::{env, io};

use anyhow::{Context as _, Result};
use axum::Router;
use axum::extract::Request;
use clap::Parser;
use greenroom::cluster::{Cluster, ClusterError};
use greenroom::{ShutdownPhase, System};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tower::Service;

use crate::api::{Api, Components};
use crate::counter::Counter;

/// How long running requests may take to finish during a shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Serves sharded counters, a key-value store and locks over HTTP.
#[derive(Parser)]
struct Args {
    /// The HOST:PORT of the HTTP server. Port 0 selects a free port.
    #[arg(long)]
    http: String,
}

/// Runs a node. `additions` starts the components of a later release, and returns their routes.
#[tokio::main]
pub async fn run(
    additions: impl AsyncFnOnce(Cluster) -> Result<Router, ClusterError>,
) -> Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_writer(io::stderr).init();

    let system = system()?;
    // The first start waits for the other voters, and a signal must interrupt that too.
    tokio::select! {
        biased;
        stopped = system.shutdown_on_signal() => Ok(stopped?),
        Err(error) = start(&system, args, additions) => {
            system.shutdown().await?;
            Err(error)
        }
    }
}

/// Returns a system whose wall clock starts at the variable `START_TIME`, if that is set.
fn system() -> Result<System> {
    let mut system = System::builder("counters");
    if let Ok(seconds) = env::var("START_TIME") {
        let seconds = seconds.parse().context("START_TIME is not a Unix time")?;
        let start_time = UNIX_EPOCH + Duration::from_secs(seconds);
        let started = Instant::now();
        system = system.wall_clock(move || start_time + started.elapsed());
    }

    Ok(system.build())
}

async fn start(
    system: &System,
    args: Args,
    additions: impl AsyncFnOnce(Cluster) -> Result<Router, ClusterError>,
) -> Result<()> {
    let cluster = Cluster::builder().env(env::vars_os()).start(system).await?;
    // The server starts first, so that probes are answered while the components wait.
    let api = Api::default();
    let added = Arc::<OnceLock<Router>>::default();
    let fallback = Arc::clone(&added);
    let fallback = async move |request: Request| {
        let mut routes = fallback.get().cloned().unwrap_or_default();
        routes.call(request).await
    };

    let routes = api.routes().merge(cluster.routes()).fallback(fallback);
    serve(
        system,
        &args.http,
        routes.merge(prometheus::install(&cluster)?),
    )
    .await?;

    let components = start_components(cluster.clone()).await?;
    _ = added.set(additions(cluster).await?);
    api.open(components);
    Ok(())
}

async fn start_components(cluster: Cluster) -> Result<Components, ClusterError> {
    let store = cluster.log("kv").await?;

    let starts = Arc::<AtomicU64>::default();
    let count = Arc::clone(&starts);
    let counter = move |_: &_| {
        count.fetch_add(1, Ordering::Relaxed);
        Counter
    };
    let counters = cluster.durable(counter).await?;

    Ok(Components {
        cluster,
        store,
        counters,
        starts,
    })
}

/// Serves `routes` until `system` shuts down. Running requests finish before the actors stop.
async fn serve(system: &System, address: &str, routes: Router) -> Result<()> {
    let listener = TcpListener::bind(address).await;
    let listener = listener.with_context(|| format!("failed to bind {address} (see --http)"))?;
    println!("listening on http://{}", listener.local_addr()?);

    let (close, closing) = oneshot::channel::<()>();
    let server = axum::serve(listener, routes).with_graceful_shutdown(async { _ = closing.await });
    let server = tokio::spawn(server.into_future());
    system.on_shutdown(ShutdownPhase::Drain, "http", DRAIN_TIMEOUT, || async {
        drop(close);
        _ = server.await;
    });

    Ok(())
}
