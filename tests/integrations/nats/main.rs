//! The `nats_feed` example against a real server. `nats-server` must be on `PATH`.

#[path = "../../../examples/distributed/nats_feed/publisher.rs"]
mod publisher;
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_nats::header::NATS_MESSAGE_ID;
use async_nats::jetstream::stream::{Config, RetentionPolicy, Stream};
use async_nats::jetstream::{self, Context};
use async_nats::{Message, Subscriber};
use futures::StreamExt;
use greenroom::durable::{ProjectionAction, ProjectionRef};
use greenroom::prelude::*;
use greenroom::resilience::Backoff;
use greenroom_support::programs;
use serde::Deserialize;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::server::Server;

/// The time limit for each step, generous enough for a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

const SOURCE: &str = "bank";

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
}

#[derive(Deserialize)]
struct Payload {
    key: String,
    number: u64,
    event: u64,
}

/// A node that publishes its accounts. Deposit `n` into each account is `10 * n` cents.
struct Bank {
    cluster: Cluster,
    accounts: DurableEntities<Account>,
    projection: ProjectionRef<Account>,
    keys: Vec<String>,
    deposits: u64,
    _data: TempDir,
}

impl Bank {
    async fn start(jetstream: &Context, keys: &[&str]) -> Result<Self, Failure> {
        let system = System::new("bank");
        let data = tempfile::tempdir()?;
        let builder = Cluster::builder().toml("[sharding]\nshard_count = 4");
        let cluster = builder.data_dir(data.path()).start(&system).await?;
        let accounts = cluster.durable(|_| Account).await?;

        let delays = Duration::from_millis(20)..=Duration::from_millis(200);
        let projection = publisher::projection::<Account>(jetstream, SOURCE)
            .backoff(Backoff::exponential(delays));
        let projection = cluster.project(projection).await?;
        Ok(Self {
            cluster,
            accounts,
            projection,
            keys: keys.iter().map(|&key| key.to_owned()).collect(),
            deposits: 0,
            _data: data,
        })
    }

    /// Makes three deposits into each account.
    async fn deposit(&mut self) -> ActorResult {
        for _ in 0..3 {
            self.deposits += 1;
            for key in &self.keys {
                let account = self.accounts.get(key);
                let call = account.deposit(10 * self.deposits);
                call.timeout(WAIT_TIMEOUT).await?;
            }
        }

        Ok(())
    }

    fn event_count(&self) -> u64 {
        self.deposits * self.keys.len() as u64
    }

    /// Waits until the projection reports an error that contains `text`.
    async fn wait_for_error(&self, text: &str) -> ActorResult {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let error = self
                .projection
                .status()
                .await?
                .and_then(|status| status.error);
            if error.as_ref().is_some_and(|error| error.contains(text)) {
                return Ok(());
            }

            assert!(Instant::now() < deadline, "expected {text:?} in {error:?}");
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits for the projection, and checks that `stream` has each event once and in order.
    async fn check(&self, stream: &Stream, when: &str) -> ActorResult {
        let mut expected = BTreeMap::new();
        for key in &self.keys {
            self.projection.wait_for(key, WAIT_TIMEOUT).await?;
            let events: Vec<_> = (1..=self.deposits).map(|n| (n, 10 * n)).collect();
            expected.insert(key.clone(), events);
        }

        let state = stream.get_info().await?.state;
        let mut stored = BTreeMap::<String, Vec<(u64, u64)>>::new();
        for sequence in 1..=state.last_sequence {
            let message = stream.get_raw_message(sequence).await?;
            let Payload { key, number, event } = serde_json::from_slice(&message.payload)?;
            let tokens = message.subject.split('.').count();
            assert_eq!(tokens, 3, "expected the key {key:?} to be one token");
            stored.entry(key).or_default().push((number, event));
        }

        assert_eq!(stored, expected, "{when}");
        assert_eq!(state.subjects_count, self.keys.len() as u64, "{when}");

        Ok(())
    }
}

/// Returns the next publish that `subscriber` sees, and its ID.
async fn next_publish(subscriber: &mut Subscriber) -> (Message, String) {
    let message = timeout(WAIT_TIMEOUT, subscriber.next()).await;
    let message = message.ok().flatten().expect("another publish arrives");
    let headers = message.headers.as_ref().expect("it has headers");
    let id = headers.get(NATS_MESSAGE_ID).expect("it has an ID");
    let id = id.as_str().to_owned();
    (message, id)
}

#[tokio::test]
#[ignore = "requires nats-server"]
async fn each_event_is_stored_once_and_in_order_despite_outages_and_a_rebuild() -> ActorResult {
    let mut server = Server::start();
    let client = server.connect().await;
    let jetstream = jetstream::new(client.clone());
    let stream = publisher::create_stream(&jetstream, SOURCE).await?;

    let longest = "é".repeat(512);
    let keys = [
        "ann",
        " ann",
        "a.b",
        "a%2Eb",
        "*",
        ">",
        "a\r\nb: c",
        &longest,
    ];

    let mut bank = Bank::start(&jetstream, &keys).await?;
    bank.deposit().await?;
    bank.check(&stream, "at first").await?;

    // An attempt that has timed out can still be sent when the client has reconnected.
    server.kill();
    bank.deposit().await?;
    bank.wait_for_error("has not returned within").await?;
    server.start_again();
    bank.check(&stream, "after a restart").await?;

    let unlimited = &stream.cached_info().config;
    let limit = bank.event_count() + 5;
    let limited = Config {
        max_messages: limit.try_into()?,
        ..unlimited.clone()
    };
    jetstream.update_stream(limited).await?;
    bank.deposit().await?;
    bank.wait_for_error("maximum messages exceeded").await?;
    assert_eq!(stream.get_info().await?.state.last_sequence, limit);

    jetstream.update_stream(unlimited).await?;
    bank.check(&stream, "after the stream was full").await?;

    // A plain subscriber also sees the duplicates, which shows that all events are sent again.
    let mut publishes = client.subscribe(format!("{SOURCE}.>")).await?;
    bank.projection.control(ProjectionAction::Pause).await?;
    bank.projection.control(ProjectionAction::Rebuild).await?;

    let mut ids = BTreeSet::new();
    while (ids.len() as u64) < bank.event_count() {
        ids.insert(next_publish(&mut publishes).await.1);
    }

    bank.check(&stream, "after a rebuild").await?;
    Ok(bank.cluster.system().shutdown().await?)
}

/// Only replicated streams give these replies, so a subscriber takes the place of the stream.
#[tokio::test]
#[ignore = "requires nats-server"]
async fn publish_with_an_unknown_outcome_is_repeated_before_the_next_one() -> ActorResult {
    let server = Server::start();
    let client = server.connect().await;
    let mut publishes = client.subscribe(format!("{SOURCE}.>")).await?;
    let mut bank = Bank::start(&jetstream::new(client.clone()), &["ann"]).await?;
    bank.deposit().await?;

    let replies = [
        Some(r#"{"stream":"bank","seq":0,"duplicate":true}"#),
        Some(r#"{"error":{"code":409,"err_code":10158},"stream":"bank","seq":0}"#),
        None,
    ];

    let mut message = next_publish(&mut publishes).await.0;
    for reply in replies {
        if let Some(reply) = reply {
            let inbox = message.reply.clone().expect("the publisher awaits a reply");
            client.publish(inbox, reply.into()).await?;
        }

        let (next, id) = next_publish(&mut publishes).await;
        assert_eq!(id, "bank.accounts.ann.1", "after the reply {reply:?}");

        message = next;
    }

    Ok(bank.cluster.system().shutdown().await?)
}

#[tokio::test]
#[ignore = "requires nats-server"]
async fn existing_stream_is_used_only_with_limits_retention_smoke() -> ActorResult {
    let server = Server::start();
    let jetstream = jetstream::new(server.connect().await);
    for (name, retention, is_used) in [
        ("limits", RetentionPolicy::Limits, true),
        ("interest", RetentionPolicy::Interest, false),
    ] {
        let config = Config {
            name: name.to_owned(),
            retention,
            ..Config::default()
        };
        jetstream.create_stream(config).await?;

        let created = publisher::create_stream(&jetstream, name).await;
        assert_eq!(created.is_ok(), is_used, "{name}");
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires nats-server"]
async fn example_passes_with_a_server_and_asks_for_one_without() -> ActorResult {
    let mut server = Server::start();
    let mut example = Command::from(programs::example("nats_feed"));
    example.args(["--nats", &server.url()]);
    example.kill_on_drop(true);

    let output = timeout(WAIT_TIMEOUT, example.output()).await??;
    assert!(output.status.success(), "{output:?}");

    server.kill();
    let output = timeout(WAIT_TIMEOUT, example.output()).await??;
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{output:?}");
    assert!(stderr.contains("start `nats-server"), "{stderr}");

    Ok(())
}
