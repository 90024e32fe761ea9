//! Listing, retrying and discarding parked messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::durable::{DurableConfig, StepError, TaskOutcome};
use greenroom::prelude::*;
use greenroom::resilience::Backoff;
use greenroom::saga::{SagaDefinition, SagaName, StepContext};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::durable::ParkedMessage;
use greenroom_harness::{Cli, DEADLINE, assert_contains};
use greenroom_support::wait::eventually;

use crate::in_process;

/// A key with the separators of an ID and of a URL.
const ANN: &str = "ann@example.com/1&2+%41#";

/// A key that would clear a terminal, in the 7-bit and the 8-bit form.
const BOB: &str = "bob\x1b[2J\u{9b}2J";

struct Account {
    is_open: Arc<AtomicBool>,
}

#[entity(name = "accounts", state = u64)]
impl Account {
    #[message]
    fn pay(&self, cents: u64, ctx: &mut EntityContext<Self>) {
        ctx.send::<Self>("shop").deposit(cents);
    }

    #[message]
    fn deposit(&self, cents: u64, ctx: &mut EntityContext<Self>) -> ActorResult {
        if !self.is_open.load(Ordering::Relaxed) {
            return Err(Failure::message("the shop is closed\x1b[2J"));
        }
        *ctx.state_mut() += cents;
        Ok(())
    }

    #[message]
    fn balance(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }
}

const ORDERS: SagaName<u32> = SagaName::new("orders");

struct Cart;

#[entity(name = "carts", state = u32)]
impl Cart {
    #[message]
    fn checkout(&self, ctx: &mut EntityContext<Self>) {
        ctx.start_saga(ORDERS, "order", &1);
    }

    #[message]
    fn close(&self, ctx: &mut EntityContext<Self>) {
        ctx.run().refund().then().refunded();
        ctx.delete();
    }

    #[task]
    async fn refund(&self) -> Result<String, StepError> {
        Ok(BOB.to_owned())
    }

    #[message]
    fn refunded(&self, _receipt: TaskOutcome<String>) {}
}

/// Returns the parked messages, ordered by sender.
async fn list(cli: &Cli) -> Vec<ParkedMessage> {
    let items = cli.json("parked list").await["items"].take();
    let mut items: Vec<ParkedMessage> = serde_json::from_value(items).expect("parked messages");
    items.sort_by(|a, b| a.from.cmp(&b.from));
    items
}

#[track_caller]
fn assert_printable(text: &str) {
    let is_printable = text.chars().all(|c| c == '\n' || !c.is_control());
    assert!(is_printable, "{text:?}");
}

/// Checks the output for the three messages that the test parks.
async fn check_listings(cli: &Cli) {
    let table = cli.ok("parked list").await;
    assert_contains(&table, &[ANN, "bob\\u{1b}", "accounts/shop", "is closed"]);
    assert_printable(&table);
    assert_printable(&cli.ok("parked list --json").await);

    for (limit, is_truncated) in [(2, true), (3, false)] {
        let line = format!("parked list --json --limit {limit}");
        let output = cli.command(&line).output().await.expect("run greenroom");
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| str::from_utf8(bytes));
        let stdout = stdout.expect("UTF-8");
        let stderr = stderr.expect("UTF-8");
        assert_eq!(stdout.matches("\"id\"").count(), limit);

        let warns = [stdout, stderr].map(|text| text.contains("listing only"));
        assert_eq!(warns, [is_truncated; 2]);
    }
}

#[tokio::test]
async fn parked_messages_are_controlled_through_a_node_without_entities() {
    let [first, second] = in_process::start_two(|builder| builder).await;
    let cli = in_process::cli(&first);
    let is_open = Arc::<AtomicBool>::default();
    assert!(list(&cli).await.is_empty());

    let config = DurableConfig::default()
        .max_attempts(2)
        .backoff(Backoff::constant(Duration::from_millis(1)));
    let shared = Arc::clone(&is_open);
    let accounts = second.durable_with(config, move |_| Account {
        is_open: Arc::clone(&shared),
    });
    let accounts = accounts.await.unwrap();

    // The last payment waits behind the previous one.
    for (payer, cents) in [(ANN, 1), (BOB, 10), ("eve", 100), ("eve", 1_000)] {
        let payment = accounts.get(payer).pay(cents);
        payment.timeout(DEADLINE).await.unwrap();
    }

    eventually("three are parked", async || list(&cli).await.len() == 3).await;
    check_listings(&cli).await;
    let ids: Vec<_> = list(&cli)
        .await
        .into_iter()
        .map(|message| message.id)
        .collect();
    let [ann, bob, eve] = <[String; 3]>::try_from(ids).unwrap();

    is_open.store(true, Ordering::Relaxed);
    let shop = accounts.get("shop");
    let has = async |cents: u64| shop.balance().await == Ok(cents);
    assert_printable(&cli.ok(&format!("parked retry {bob}")).await);

    eventually("the retried message arrives", async || has(10).await).await;

    // IDs that are not parked fail the command, but do not hold up the others.
    let line = format!("parked retry {bob} 0-0-1@carts/ann 42 {ann}");
    let error = cli.run(&line).await.unwrap_err();
    assert_eq!(error.matches("is not parked").count(), 2, "{error}");
    assert_contains(&error, &["\"42\" is not the ID", "retried 1 of 4"]);
    assert_printable(&error);

    eventually("the last ID is retried", async || has(11).await).await;

    let discarded = cli.json(&format!("parked discard {eve}")).await;
    assert_eq!(discarded["ids"][0], eve);

    eventually("the next message arrives", async || has(1_011).await).await;
    assert!(list(&cli).await.is_empty());
}

#[tokio::test]
async fn start_gets_a_new_id_and_an_outcome_is_shown_but_neither_is_retried() {
    let [first, second] = in_process::start_two(|builder| builder).await;
    let cli = in_process::cli(&first);
    let ship = |_: StepContext<u32>| async { Ok(()) };
    let order = SagaDefinition::builder("order").retriable("ship", [], ship);
    let orders = second.sagas("orders", order.build().unwrap());
    let orders = orders.await.unwrap();
    let carts = second.durable(|_| Cart).await.unwrap();

    for _ in 0..2 {
        carts.get("ann").checkout().timeout(DEADLINE).await.unwrap();
    }
    carts.get("bob").close().timeout(DEADLINE).await.unwrap();
    eventually("two are parked", async || list(&cli).await.len() == 2).await;
    let [start, outcome] = <[_; 2]>::try_from(list(&cli).await)
        .unwrap()
        .map(|item| item.id);

    for (line, reason) in [
        (format!("parked retry {start}"), "retry-as"),
        (format!("parked retry-as {start} order"), "in use"),
        (format!("parked show {start}"), "no outcome"),
        (format!("parked retry {outcome}"), "erasure"),
        (format!("parked retry-as {outcome} other"), "erasure"),
    ] {
        cli.fails(&line, &[reason]).await;
    }

    let show = format!("parked show {outcome}");
    assert_eq!(cli.json(&show).await["done"]["value"], BOB);
    assert_printable(&cli.ok(&show).await);
    cli.ok(&format!("parked discard {outcome}")).await;

    cli.ok(&format!("parked retry-as {start} other")).await;
    let has_started = async || orders.status("other").await.unwrap().is_some();
    eventually("the second saga starts", has_started).await;
    assert!(list(&cli).await.is_empty());
}

#[tokio::test]
async fn filters_and_all_select_messages_on_every_page() {
    let [first, second] = in_process::start_two(|builder| builder).await;
    let cli = in_process::cli(&first);
    let is_open = Arc::<AtomicBool>::default();
    let config = DurableConfig::default().max_attempts(1);
    let shared = Arc::clone(&is_open);
    let accounts = second.durable_with(config, move |_| Account {
        is_open: Arc::clone(&shared),
    });
    let accounts = accounts.await.unwrap();

    // A page has 1,000 messages.
    for group in 0..21 {
        let payers = (0..50).map(|number| accounts.get(&format!("{group}-{number}")));
        let payments = payers.map(|payer| payer.pay(1).timeout(DEADLINE));
        try_join_all(payments).await.unwrap();
    }

    let runtime = second.entity_runtime().await.unwrap();
    let are_parked = async |count| runtime.parked(2_000).await.unwrap().len() == count;
    eventually("all are parked", async || are_parked(1_050).await).await;

    for (filter, count) in [
        ("--from accounts/7-", 50),
        ("--from accounts/7- --to accounts/shop --error closed", 50),
        ("--from accounts/7- --error open", 0),
        ("--to carts/", 0),
        ("--timer digest", 0),
    ] {
        let listed = cli.json(&format!("parked list {filter}")).await;
        assert_eq!(listed["items"].as_array().unwrap().len(), count, "{filter}");
    }

    let discarded = cli.ok("parked discard --from accounts/7-").await;
    assert_contains(&discarded, &["discarded 50 of 50 messages"]);
    assert_eq!(cli.json("parked discard --timer digest").await["count"], 0);

    // The shop is still closed, so the messages are parked again while the command runs.
    assert_eq!(cli.json("parked retry --all").await["count"], 1_000);
    eventually("they are parked again", async || are_parked(1_000).await).await;
    is_open.store(true, Ordering::Relaxed);
    assert_eq!(
        cli.json("parked retry --error closed").await["count"],
        1_000
    );

    let shop = accounts.get("shop");
    eventually("they arrive", async || shop.balance().await == Ok(1_000)).await;

    for selection in [
        "",
        " --all --timer a",
        " --all 42",
        " 42 --to a",
        " --from=",
    ] {
        let mut command = cli.command(&format!("parked discard{selection}"));
        let status = command.output().await.expect("run greenroom").status;
        assert_eq!(status.code(), Some(2), "{selection:?} is a usage error");
    }
}
