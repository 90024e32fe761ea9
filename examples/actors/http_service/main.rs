//! An HTTP account service with one actor per account.
//!
//! - *One actor per account.* Actors are created on demand and passivated when idle (`account.rs`,
//!   `bank.rs`). Only the actor changes its balance, so requests for one account are serialized and
//!   requests for different accounts run concurrently, without locks.
//! - *Acknowledged writes are durable.* A deposit is acknowledged after the store has written it to
//!   disk (`store.rs`, `file.rs`). Concurrent changes to different accounts share an fsync. If the
//!   store fails, the actor fails too, and its next instance reloads the persisted state.
//! - *Transfers lose no money.* The debit and the pending transfer are persisted atomically, and
//!   the recipient then applies the transfer exactly once. Transfers that are pending at a crash
//!   are delivered after the restart.
//! - *Overload is reported.* A request for an account with a full mailbox gets status 503 with
//!   `Retry-After`. Every error indicates whether a retry is safe.
//! - *Failures are logged* to stderr. Greenroom reports failures, restarts and dead letters through
//!   `tracing`, and the application chooses the subscriber.
//! - *Shutdown is graceful.* On SIGTERM the service drains in-flight requests, stops the accounts
//!   and exits.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example http_service -- --data accounts.redb
//! curl localhost:8080/accounts/ann/deposits --json '{"amount":500}'
//! curl localhost:8080/accounts/ann/transfers --json '{"to":"bob","amount":200}'
//! curl localhost:8080/accounts/bob
//! ```
//!
//! A copy needs `greenroom`, `tokio` with `macros` and `rt-multi-thread`, `clap` and `serde` with
//! `derive`, `async-trait`, `axum`, `redb`, `serde_json` and `tracing-subscriber`.

mod account;
mod bank;
mod file;
mod routes;
mod store;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use greenroom::{ShutdownPhase, System};
use tokio::net::TcpListener;
use tokio::sync::Notify;

use bank::{Accounts, AccountsConfig};
use file::FileStore;
use store::{MemoryStore, Store};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// How long shutdown waits for in-flight requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// An HTTP account service with one actor per account.
#[derive(Parser)]
struct Args {
    /// Address to listen on.
    #[arg(long, default_value = "127.0.0.1:8080")]
    listen: SocketAddr,
    /// Database file. Without it, accounts are stored in memory and lost on exit.
    #[arg(long)]
    data: Option<PathBuf>,
    /// Idle time in milliseconds after which an account is removed from memory.
    #[arg(long, default_value_t = 60_000, value_parser = clap::value_parser!(u64).range(1..))]
    idle_ms: u64,
    /// Maximum number of queued requests per account.
    #[arg(long, default_value_t = 16, value_parser = parse_mailbox_capacity)]
    mailbox: usize,
}

fn parse_mailbox_capacity(text: &str) -> Result<usize, String> {
    let capacity = text.parse().map_err(|error| format!("{error}"))?;
    if (1..=100_000).contains(&capacity) {
        Ok(capacity)
    } else {
        Err("mailbox capacity must be from 1 to 100000".to_owned())
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    match serve(&args).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("http_service: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(args: &Args) -> Result<(), BoxError> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();

    let service = start(args).await?;
    println!("listening on {}", service.address);

    service.system.shutdown_on_signal().await?;
    println!("shutdown complete: requests drained, all accounts stored");

    Ok(())
}

/// A running service. Shutting down `system` stops it.
struct RunningService {
    address: SocketAddr,
    system: System,
}

async fn start(args: &Args) -> Result<RunningService, BoxError> {
    let store: Arc<dyn Store> = match &args.data {
        Some(path) => Arc::new(FileStore::open(path)?),
        None => Arc::new(MemoryStore::default()),
    };

    let system = System::new("accounts");
    let config = AccountsConfig {
        store: Arc::clone(&store),
        passivate_after: Duration::from_millis(args.idle_ms),
        mailbox_capacity: args.mailbox,
    };
    let accounts = Accounts::start(&system, config).await?;

    let listener = TcpListener::bind(args.listen).await?;
    let address = listener.local_addr()?;

    let shutdown = Arc::new(Notify::new());
    let shutdown_signal = Arc::clone(&shutdown);
    let server = axum::serve(listener, routes::routes(accounts, store))
        .with_graceful_shutdown(async move { shutdown_signal.notified().await });
    let server = tokio::spawn(server.into_future());

    system.on_shutdown(
        ShutdownPhase::Drain,
        "http",
        DRAIN_TIMEOUT,
        move || async move {
            shutdown.notify_one();
            // The server task completes after its last response.
            let _ = server.await;
        },
    );

    Ok(RunningService { address, system })
}
