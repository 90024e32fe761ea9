//! A shop with carts and orders. The same program runs as one node or as many.

mod api;
mod cart;
mod order;
mod popularity;
mod prometheus;
mod shop;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upgrade_test;
mod warehouse;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Parser;
use greenroom::ShutdownPhase;
use greenroom::prelude::*;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::warehouse::HttpWarehouse;

/// How long the whole shutdown may take. Give the process longer than this before it is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(80);

/// How long running requests may take to finish during a shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Serves carts and orders over HTTP.
#[derive(Parser)]
struct Args {
    /// The TOML file, which GREENROOM__ variables override [default: cluster.toml, if any]
    #[arg(long, env = "SERVICE_CONFIG")]
    config: Option<PathBuf>,
    /// The address of the API
    #[arg(long, env = "SERVICE_HTTP", default_value = "127.0.0.1:8080")]
    http: String,
    /// The address of the dashboard, the metrics and the health probes
    #[arg(long, env = "SERVICE_MONITOR", default_value = "127.0.0.1:9080")]
    monitor: String,
    /// The URL of the warehouse [default: a stand-in that this process serves]
    #[arg(long, env = "SERVICE_WAREHOUSE")]
    warehouse: Option<reqwest::Url>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();

    let system = System::builder(env!("CARGO_CRATE_NAME"))
        .shutdown_timeout(SHUTDOWN_TIMEOUT)
        .build();

    // The first start waits for the other voters, and a signal must interrupt that too.
    tokio::select! {
        biased;
        stopped = system.shutdown_on_signal() => Ok(stopped?),
        Err(error) = start(&system, args) => {
            system.shutdown().await?;
            Err(error)
        }
    }
}

async fn start(system: &System, args: Args) -> Result<()> {
    let http = bind(&args.http).await?;
    let monitor = bind(&args.monitor).await?;

    let mut builder = Cluster::builder();
    let default_config = Path::new("cluster.toml");
    if let Some(path) = &args.config {
        builder = builder.file(path.as_path());
    } else if default_config.exists() {
        builder = builder.file(default_config);
    }
    let cluster = builder.env(std::env::vars_os()).start(system).await?;

    // These routes start before the shop, so that they can show why its start is waiting.
    let routes = cluster
        .health_routes()
        .merge(cluster.dashboard())
        .merge(prometheus::install(&cluster)?);
    println!("dashboard: http://{}/dashboard", monitor.local_addr()?);
    tokio::spawn(axum::serve(monitor, routes).into_future());

    let warehouse_url = match args.warehouse {
        Some(url) => url,
        None => warehouse::serve_stand_in().await?,
    };
    let warehouse = HttpWarehouse::new(&warehouse_url)?;
    let shop = shop::start(cluster.clone(), warehouse).await?;

    println!("API: http://{}", http.local_addr()?);
    let (close, mut closing) = watch::channel(());
    let server = axum::serve(http, api::routes(shop, closing.clone()))
        .with_graceful_shutdown(async move { _ = closing.changed().await });
    let server_task = tokio::spawn(server.into_future());

    // Running requests finish before the actors stop.
    system.on_shutdown(ShutdownPhase::Drain, "http", DRAIN_TIMEOUT, || async {
        drop(close);
        _ = server_task.await;
    });

    // Nothing can fail any more, so this node may take shards from the others.
    cluster.finish_setup();
    Ok(())
}

async fn bind(address: &str) -> Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot bind {address}; change --http or --monitor"))
}
