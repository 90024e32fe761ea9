//! Runs `http_service` as a child process under concurrent clients, and kills, drains or overloads
//! it. No acknowledged deposit may be lost, and no money may be created.
#![cfg(unix)]

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use futures::future::join_all;
use greenroom_support::child::Process;
use greenroom_support::http::Client;
use greenroom_support::programs;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// A running service, which is killed on drop.
struct Service {
    process: Process,
    client: Client,
}

impl Service {
    fn start(data: &Path, extra_args: &[&str]) -> Self {
        let mut process = Process::spawn(
            programs::example("http_service")
                .args(["--listen", "127.0.0.1:0", "--data"])
                .arg(data)
                .args(extra_args)
                .stdout(Stdio::piped()),
        );

        let address = process.wait_for_line("listening on ");
        let client = Client::new(address.parse().expect("an address"));
        Self { process, client }
    }

    /// Waits for the process to exit, asserts that it succeeded, and returns the rest of its
    /// stdout.
    async fn wait_for_success(&mut self) -> String {
        let status = self.process.wait_for_exit(Duration::from_secs(120)).await;
        let output = self.process.remaining_output();
        assert!(status.success(), "{output}");

        output
    }
}

fn temp_data_file() -> (TempDir, std::path::PathBuf) {
    let dir = TempDir::new().expect("create a temporary directory");
    let file = dir.path().join("accounts.redb");
    (dir, file)
}

/// Sums of a client's deposits, by outcome.
#[derive(Default, Debug, Clone, Copy)]
struct DepositTotals {
    acknowledged: u64,
    unknown: u64,
}

/// Deposits into the client's own account and transfers most of each deposit to the next account,
/// until the service stops responding.
async fn run_client_until_killed(
    client: Client,
    number: usize,
    rounds: Arc<AtomicU64>,
) -> DepositTotals {
    let (own, other) = (
        format!("own-{number}"),
        format!("own-{}", (number + 1) % CLIENTS),
    );

    let mut totals = DepositTotals::default();
    loop {
        match client.deposit(&own, 100).await {
            Ok(response) if response.status == StatusCode::OK => totals.acknowledged += 100,
            Ok(response) if response.status == StatusCode::SERVICE_UNAVAILABLE => {}
            // The service was killed during the request, so the outcome is unknown.
            Ok(_) | Err(_) => {
                totals.unknown += 100;
                return totals;
            }
        }

        if client.transfer(&own, &other, 70).await.is_err() {
            return totals;
        }

        rounds.fetch_add(1, Ordering::Relaxed);
    }
}

const CLIENTS: usize = 12;

fn accounts() -> Vec<String> {
    (0..CLIENTS).map(|number| format!("own-{number}")).collect()
}

async fn assert_money_conserved_across_kills(extra_args: &[&str]) {
    let (_dir, file) = temp_data_file();
    let mut totals = DepositTotals::default();
    for _round in 0..4 {
        let mut service = Service::start(&file, extra_args);
        let rounds = Arc::new(AtomicU64::new(0));
        let mut clients = JoinSet::new();
        for number in 0..CLIENTS {
            clients.spawn(run_client_until_killed(
                service.client.clone(),
                number,
                Arc::clone(&rounds),
            ));
        }

        let enough_rounds = async {
            while rounds.load(Ordering::Relaxed) < 100 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(30), enough_rounds)
            .await
            .expect("100 rounds of deposits");
        service.process.kill();

        for client_totals in clients.join_all().await {
            totals.acknowledged += client_totals.acknowledged;
            totals.unknown += client_totals.unknown;
        }
    }

    let service = Service::start(&file, &[]);
    let sum = service
        .client
        .total_balance(&accounts())
        .await
        .expect("all transfers arrive");
    assert!(totals.acknowledged > 0);
    assert!(
        (totals.acknowledged..=totals.acknowledged + totals.unknown).contains(&sum),
        "total balance {sum} does not match the deposits: {totals:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn money_is_conserved_across_kills() {
    assert_money_conserved_across_kills(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn money_is_conserved_across_kills_with_passivation() {
    assert_money_conserved_across_kills(&["--idle-ms", "1"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_deposit_survives_kill() {
    let (_dir, file) = temp_data_file();
    let mut balances = BTreeMap::new();
    for round in 1..=5_u64 {
        let mut service = Service::start(&file, &[]);
        let deposits = accounts().into_iter().map(|account| {
            let client = service.client.clone();
            async move { (client.deposit(&account, round).await, account) }
        });

        for (response, account) in join_all(deposits).await {
            let response = response.expect("a response");
            assert_eq!(response.status, StatusCode::OK);

            balances.insert(
                account,
                response.body["balance"].as_u64().expect("a balance"),
            );
        }

        service.process.kill();
        let service = Service::start(&file, &[]);
        for (account, balance) in &balances {
            assert_eq!(
                service.client.balance(account).await.expect("a balance"),
                *balance
            );
        }
    }

    assert!(balances.values().all(|balance| *balance == 15));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_drains_in_flight_requests() {
    let (_dir, file) = temp_data_file();
    let mut service = Service::start(&file, &[]);
    let client = service.client.clone();
    let mut requests = JoinSet::new();
    for number in 0..200 {
        let client = client.clone();
        let account = format!("own-{}", number % CLIENTS);
        requests.spawn(async move { client.deposit(&account, 1).await });
    }

    let first = requests
        .join_next()
        .await
        .expect("a finished request")
        .expect("no panic");
    service.process.signal("TERM");

    let mut accepted = u64::from(first.is_ok_and(|response| response.status == StatusCode::OK));
    while let Some(response) = requests.join_next().await {
        match response.expect("no panic") {
            Ok(response) if response.status == StatusCode::OK => accepted += 1,
            Ok(response) => assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE),
            // The request arrived after the service stopped accepting connections.
            Err(_) => {}
        }
    }

    let output = service.wait_for_success().await;
    assert!(output.contains("all accounts stored"));
    let service = Service::start(&file, &[]);
    let sum = service
        .client
        .total_balance(&accounts())
        .await
        .expect("balances");
    assert_eq!(sum, accepted, "every applied deposit was acknowledged");
}

/// Sends `count` concurrent deposits of 1 to the account `flood`, and returns how many it accepted.
/// Asserts that the others were refused, and had no effect.
async fn flood(client: &Client, count: usize) -> u64 {
    let deposits = (0..count).map(|_| client.deposit("flood", 1));
    let mut accepted = 0;
    for response in join_all(deposits).await {
        let response = response.expect("a response");
        if response.status == StatusCode::OK {
            accepted += 1;
        } else {
            assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
            assert_eq!(response.retry_after.as_deref(), Some("1"));
        }
    }

    assert_eq!(client.balance("flood").await.expect("a balance"), accepted);
    accepted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_mailbox_returns_503_with_retry_after() {
    let (_dir, file) = temp_data_file();
    let service = Service::start(&file, &["--mailbox", "1"]);

    let accepted = flood(&service.client, 100).await;
    assert!((1..100).contains(&accepted), "{accepted} of 100 accepted");
}

/// The path and body of a request, and the status and part of the reason that it must get.
const INVALID_REQUESTS: &[(&str, &str, u16, &str)] = &[
    ("/accounts/Ann/deposits", r#"{"amount":1}"#, 400, "name"),
    ("/accounts/a%2Fb/deposits", r#"{"amount":1}"#, 400, "name"),
    ("/accounts/Bob!/deposits", r#"{"amount":1}"#, 400, "name"),
    (
        "/accounts/ann/deposits",
        r#"{"amount":0}"#,
        400,
        "amount must be from 1 to",
    ),
    (
        "/accounts/ann/deposits",
        r#"{"amount":1.5}"#,
        400,
        "floating point",
    ),
    (
        "/accounts/ann/deposits",
        r#"{"amount":99999999999999999999}"#,
        400,
        "amount",
    ),
    (
        "/accounts/ann/deposits",
        r#"{"amount":1,"more":1}"#,
        400,
        "unknown field",
    ),
    ("/accounts/ann/deposits", "", 400, "EOF"),
    ("/accounts/ann/deposits", "not JSON", 400, "JSON"),
    ("/accounts/ann/deposits", r#"{"amount":-5}"#, 400, "-5"),
    (
        "/accounts/ann/transfers",
        r#"{"to":"ann","amount":1}"#,
        400,
        "must differ",
    ),
    (
        "/accounts/ann/transfers",
        r#"{"to":"","amount":1}"#,
        400,
        "name",
    ),
    (
        "/accounts/ann/transfers",
        r#"{"to":"bob","amount":1}"#,
        404,
        "no such account",
    ),
];

#[tokio::test]
async fn invalid_requests_are_rejected_with_a_reason() {
    let (_dir, file) = temp_data_file();
    let service = Service::start(&file, &[]);

    let long_path = format!("/accounts/{}/deposits", "x".repeat(33));
    let mut requests = INVALID_REQUESTS.to_vec();
    requests.push((&long_path, r#"{"amount":1}"#, 400, "name"));

    for (path, body, status, reason) in requests {
        let response = service.client.request(path, Some(body.to_owned())).await;
        let response = response.expect("a response");
        assert_eq!(
            response.status.as_u16(),
            status,
            "{path} {body}: {response:?}"
        );

        let text = response.body["error"].as_str().unwrap_or_default();
        assert!(text.contains(reason), "{path} {body}: {text}");
    }

    let response = service.client.deposit("ann", 10).await.expect("a response");
    assert_eq!(response.status, StatusCode::OK);

    let response = service
        .client
        .transfer("ann", "bob", 11)
        .await
        .expect("a response");
    assert_eq!(response.status, StatusCode::CONFLICT);
}

/// Repeats one deposit and two transfers, spread over all accounts. Returns the sum of the deposits
/// that were accepted.
async fn run_mixed_client(client: &Client, number: usize) -> u64 {
    let accounts = accounts();
    let mut deposited = 0;
    for step in number..number + 45 {
        let account = |offset: usize| &accounts[(step * 7 + offset) % accounts.len()];
        let is_deposit = step.is_multiple_of(3);
        let response = if is_deposit {
            client.deposit(account(number), 100).await
        } else {
            client
                .transfer(account(number), account(number + 1 + step % 5), 30)
                .await
        };

        let response = response.expect("a response");
        match response.status {
            StatusCode::OK | StatusCode::ACCEPTED if is_deposit => deposited += 100,
            StatusCode::OK | StatusCode::ACCEPTED => {}
            // Insufficient funds, an unknown account or a full mailbox: the request had no effect.
            StatusCode::CONFLICT | StatusCode::NOT_FOUND | StatusCode::SERVICE_UNAVAILABLE => {}
            _ => panic!("unexpected response: {response:?}"),
        }
    }

    deposited
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn balances_equal_deposits_after_load_overload_and_restart() {
    let (_dir, file) = temp_data_file();
    let mut service = Service::start(&file, &[]);
    let client = service.client.clone();

    let clients = (0..16).map(|number| run_mixed_client(&client, number));
    let deposited: u64 = join_all(clients).await.into_iter().sum();
    assert!(deposited > 0);
    assert_eq!(client.total_balance(&accounts()).await.unwrap(), deposited);

    // This is eight times the default capacity of a mailbox.
    let flooded = flood(&client, 128).await;

    service.process.signal("TERM");
    service.wait_for_success().await;

    let service = Service::start(&file, &[]);
    let total = service.client.total_balance(&accounts()).await.unwrap();
    assert_eq!(total, deposited);
    assert_eq!(service.client.balance("flood").await.unwrap(), flooded);
}
