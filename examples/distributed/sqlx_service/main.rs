//! Adds one workflow to an axum and sqlx service that has its own tables.
//!
//! - A sign-up inserts its row and starts the workflow in one transaction (`routes.rs`).
//! - The workflow is an entity, whose task updates the application's table (`onboarding.rs`).
//! - A projection copies the states into a table, which a page reads with SQL (`listing.rs`).
//!
//! ```sh
//! docker run --rm -d -p 127.0.0.1:5432:5432 -e POSTGRES_HOST_AUTH_METHOD=trust postgres:17
//! cargo run -p greenroom-examples --example sqlx_service
//! curl localhost:8080/users --json '{"email":"ann@example.com"}'
//! curl localhost:8080/onboardings/complete
//! curl localhost:8080/users/1/close -X POST
//! ```
//!
//! For another server, pass `--postgres URL`. Further processes with the same URL and another
//! `--listen` form a cluster with the first. The guide is `docs/entities/inbox.md`.
//!
//! A copy needs `greenroom` with the features `cluster` and `postgres`, `sqlx` with `postgres` and
//! `runtime-tokio`, `tokio` with `macros` and `rt-multi-thread`, `clap` and `serde` with `derive`,
//! `axum`, `serde_json`, `tracing` and `tracing-subscriber`.

mod listing;
mod onboarding;
mod routes;

use std::net::SocketAddr;
use std::time::Duration;

use clap::Parser;
use greenroom::ShutdownPhase;
use greenroom::durable::Inbox;
use greenroom::postgres::Postgres;
use greenroom::prelude::*;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tracing_subscriber::filter::LevelFilter;

use onboarding::Onboarding;

/// How long a shutdown waits for the requests that have begun.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// An axum and sqlx service that starts a workflow with each sign-up.
#[derive(Parser)]
struct Args {
    /// The address to listen on.
    #[arg(long, default_value = "127.0.0.1:8080")]
    listen: SocketAddr,
    /// The database of the application, which also stores the entities.
    #[arg(
        long,
        value_name = "URL",
        default_value = "postgres://postgres@127.0.0.1/postgres"
    )]
    postgres: String,
}

#[tokio::main]
async fn main() -> ActorResult {
    let args = Args::parse();
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::WARN)
        .with_writer(std::io::stderr)
        .init();

    let pool = PgPool::connect(&args.postgres).await.map_err(|error| {
        format!("cannot connect to PostgreSQL: {error}; start a server, or set --postgres")
    })?;
    let schema = sqlx::raw_sql(include_str!("schema.sql"));
    schema.execute(&pool).await?;

    let system = System::new("signups");
    let cluster = start_workflows(&system, &args.postgres).await?;

    let listener = TcpListener::bind(args.listen).await?;
    let address = listener.local_addr()?;
    serve(&system, listener, pool);
    cluster.finish_setup();
    println!("listening on {address}");

    Ok(system.shutdown_on_signal().await?)
}

async fn start_workflows(system: &System, url: &str) -> Result<Cluster, Failure> {
    let cluster = Cluster::builder().postgres(url).start(system).await?;

    // Tasks and projections that wait for a lock would take all connections of a shared pool.
    let own_pool = || PgPoolOptions::new().max_connections(4).connect_lazy(url);

    let onboarding = Onboarding { pool: own_pool()? };
    cluster.durable(move |_| onboarding.clone()).await?;
    cluster.project(listing::projection(own_pool()?)).await?;

    // This creates the SQL function `greenroom_send`.
    cluster.inbox(Inbox::postgres(&Postgres::new(url)?)).await?;
    Ok(cluster)
}

/// Serves the routes until `system` shuts down.
fn serve(system: &System, listener: TcpListener, pool: PgPool) {
    let (stop, stopped) = oneshot::channel::<()>();
    let server = axum::serve(listener, routes::routes(pool))
        .with_graceful_shutdown(async move { _ = stopped.await });
    let server = tokio::spawn(server.into_future());

    system.on_shutdown(ShutdownPhase::Drain, "http", DRAIN_TIMEOUT, || async move {
        drop(stop);
        // The task ends after the last response.
        let _ = server.await;
    });
}
