//! Publishes the events of durable entities to NATS JetStream, with a projection.
//!
//! ```sh
//! nats-server --jetstream --addr 127.0.0.1 &
//! cargo run -p greenroom-examples --example nats_feed
//! ```
//!
//! One node stores two deposits, rebuilds the projection and closes the account. The program prints
//! the stream, checks that it has each item once, and deletes it. The part to copy is
//! `publisher.rs`.
//!
//! It needs nats-server 2.9.10 or later. For a replicated stream, use 2.15.1 or later: 2.10.27
//! remembers the ID of a message that it has refused, so the retry waits for the duplicate window
//! to end.
//!
//! A copy needs `greenroom` with the feature `cluster`, `tokio` with `macros` and
//! `rt-multi-thread`, `clap` with `derive`, `async-nats`, `percent-encoding`, `serde_json`,
//! `tempfile` and `tracing-subscriber`.

mod publisher;

use std::time::Duration;

use async_nats::jetstream::stream::Stream;
use async_nats::jetstream::{self, Context};
use clap::Parser;
use greenroom::durable::ProjectionAction;
use greenroom::prelude::*;
use serde_json::{Value, json};
use tracing_subscriber::filter::LevelFilter;

/// The time limit for each step, generous enough for a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A key that is not valid in a subject.
const CUSTOMER: &str = "Ann B. Lee";

/// Publishes the events of durable entities to NATS JetStream.
#[derive(Parser)]
struct Args {
    /// The address of a NATS server that has JetStream enabled.
    #[arg(long, value_name = "URL", default_value = "nats://127.0.0.1:4222")]
    nats: String,
}

struct Account;

#[entity(name = "accounts", state = u64, event = u64)]
impl Account {
    fn apply(balance: &mut u64, deposited: &u64) {
        *balance += deposited;
    }

    #[message]
    fn deposit(&self, cents: u64, ctx: &mut EntityContext<Self>) {
        ctx.persist(cents);
    }

    #[message]
    fn close(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }
}

#[tokio::main]
async fn main() -> ActorResult {
    let Args { nats } = Args::parse();

    // The projection logs why it retries.
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::ERROR)
        .with_writer(std::io::stderr)
        .init();

    let client = async_nats::connect(nats).await.map_err(|error| {
        format!("cannot connect to NATS: {error}; start `nats-server --jetstream`, or set --nats")
    })?;
    let jetstream = jetstream::new(client);
    run_node(&jetstream).await
}

async fn run_node(jetstream: &Context) -> ActorResult {
    let system = System::new("bank");
    let data = tempfile::tempdir()?;

    // A service has a fixed source, but each of these nodes starts with an empty store.
    let source = format!("bank-{:x}", system.random());
    let stream = publisher::create_stream(jetstream, &source)
        .await
        .map_err(|error| {
            format!("cannot create the stream: {error}; does the server run with --jetstream?")
        })?;

    let cluster = Cluster::builder()
        .data_dir(data.path())
        .start(&system)
        .await?;
    let result = run_scenario(&cluster, jetstream, &stream).await;

    system.shutdown().await?;

    // After a failure, the stream stays for inspection.
    result?;
    jetstream.delete_stream(&source).await?;
    Ok(())
}

async fn run_scenario(cluster: &Cluster, jetstream: &Context, stream: &Stream) -> ActorResult {
    let accounts = cluster.durable(|_| Account).await?;
    let source = &stream.cached_info().config.name;
    let projection = cluster
        .project(publisher::projection::<Account>(jetstream, source))
        .await?;

    let account = accounts.get(CUSTOMER);
    account.deposit(500).timeout(WAIT_TIMEOUT).await?;
    account.deposit(250).timeout(WAIT_TIMEOUT).await?;
    projection.wait_for(CUSTOMER, WAIT_TIMEOUT).await?;

    // Both events are published again, as the most recent ones are after a crash.
    projection.control(ProjectionAction::Pause).await?;
    projection.control(ProjectionAction::Rebuild).await?;
    account.close().timeout(WAIT_TIMEOUT).await?;
    projection.wait_for(CUSTOMER, WAIT_TIMEOUT).await?;

    let last_sequence = stream.get_info().await?.state.last_sequence;
    let mut payloads = Vec::new();
    for sequence in 1..=last_sequence {
        let message = stream.get_raw_message(sequence).await?;
        let payload: Value = serde_json::from_slice(&message.payload)?;
        println!("{sequence}  {}  {payload}", message.subject);
        payloads.push(payload);
    }

    let expected = [
        json!({ "key": CUSTOMER, "number": 1, "event": 500 }),
        json!({ "key": CUSTOMER, "number": 2, "event": 250 }),
        json!({ "key": CUSTOMER, "number": 3, "deleted": true }),
    ];
    if payloads != expected {
        return Err("expected two deposits and a deletion in the stream".into());
    }

    println!("each item is in the stream once and in order, despite the rebuild");
    Ok(())
}
