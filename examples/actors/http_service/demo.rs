//! The `--headless` demo: starts a service, runs clients against it and checks the balances.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use futures::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep};

use crate::client::{BoxError, Client};
use crate::{Args, RunningService, start};

const ACCOUNTS: usize = 10;
const CLIENTS: usize = 16;

/// Totals of the responses that the clients received.
#[derive(Default)]
struct ClientStats {
    deposited: AtomicU64,
    deposits: AtomicU64,
    transfers: AtomicU64,
    refused: AtomicU64,
}

/// Runs the demo in a temporary directory, which is removed afterward.
pub async fn run(mut args: Args) -> Result<(), BoxError> {
    let dir = std::env::temp_dir().join(format!("greenroom-http-{}", std::process::id()));
    std::fs::create_dir_all(&dir)?;
    args.data = Some(dir.join("accounts.redb"));
    args.listen = "127.0.0.1:0".parse()?;

    let result = run_scenario(&args).await;
    std::fs::remove_dir_all(&dir)?;
    result
}

async fn run_scenario(args: &Args) -> Result<(), BoxError> {
    let accounts: Vec<String> = (0..ACCOUNTS)
        .map(|number| format!("account-{number}"))
        .collect();
    let service = start(args).await?;
    let client = Client::new(service.address);

    let stats = ClientStats::default();
    let deadline = Instant::now() + Duration::from_secs(args.seconds);
    let clients = (0..CLIENTS)
        .map(|client_index| run_client(&client, &accounts, client_index, deadline, &stats));
    try_join_all(clients).await?;

    let deposited = stats.deposited.load(Ordering::Relaxed);
    println!(
        "{CLIENTS} clients, {} s: {} deposits and {} transfers committed, {} refused",
        args.seconds,
        stats.deposits.load(Ordering::Relaxed),
        stats.transfers.load(Ordering::Relaxed),
        stats.refused.load(Ordering::Relaxed),
    );

    check_total("total", client.total_balance(&accounts).await?, deposited)?;

    check_invalid_requests(&client).await?;
    let flooded = flood(&client, args.mailbox).await?;

    // Shut down gracefully, then restart on the same file.
    stop(service).await?;
    let service = restart(args).await?;

    let client = Client::new(service.address);
    let flood = ["flood".to_owned()];
    let sum = client.total_balance(accounts.iter().chain(&flood)).await?;
    check_total("total after restart", sum, deposited + flooded)?;

    stop(service).await
}

fn check_total(label: &str, sum: u64, expected: u64) -> Result<(), BoxError> {
    println!("{label}: balance {sum}, deposited {expected}");
    if sum == expected {
        Ok(())
    } else {
        Err(format!("{label}: expected a balance of {expected}, got {sum}").into())
    }
}

async fn stop(service: RunningService) -> Result<(), BoxError> {
    Ok(service.system.shutdown().await?)
}

/// Starts the service again. Retries for up to 5 s, because the file stays locked until the last
/// task of the previous service has released it.
async fn restart(args: &Args) -> Result<RunningService, BoxError> {
    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        match start(args).await {
            Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(10)).await,
            result => return result,
        }
    }
}

/// Repeats one deposit and two transfers, spread over all accounts, until `deadline`.
async fn run_client(
    client: &Client,
    accounts: &[String],
    client_index: usize,
    deadline: Instant,
    stats: &ClientStats,
) -> Result<(), BoxError> {
    let mut step = client_index;
    while Instant::now() < deadline {
        let account = |offset: usize| &accounts[(step * 7 + offset) % accounts.len()];
        let is_deposit = step.is_multiple_of(3);
        let response = if is_deposit {
            client.deposit(account(0), 100).await?
        } else {
            client
                .transfer(account(0), account(1 + step % 5), 30)
                .await?
        };

        let counter = match response.status {
            StatusCode::OK | StatusCode::ACCEPTED if is_deposit => {
                stats.deposited.fetch_add(100, Ordering::Relaxed);
                &stats.deposits
            }
            StatusCode::OK | StatusCode::ACCEPTED => &stats.transfers,
            // Insufficient funds, an unknown account or a full mailbox: the request had no effect.
            StatusCode::CONFLICT | StatusCode::NOT_FOUND | StatusCode::SERVICE_UNAVAILABLE => {
                &stats.refused
            }
            other => return Err(format!("unexpected status {other}: {}", response.body).into()),
        };

        counter.fetch_add(1, Ordering::Relaxed);
        step += CLIENTS + 1;
    }

    Ok(())
}

/// Checks that malformed requests get status 400, and prints the reasons.
async fn check_invalid_requests(client: &Client) -> Result<(), BoxError> {
    for (path, body) in [
        ("/accounts/Bob!/deposits", r#"{"amount":1}"#),
        ("/accounts/bob/deposits", r#"{"amount":0}"#),
        ("/accounts/bob/deposits", r#"{"amount":-5}"#),
        ("/accounts/bob/deposits", "not JSON"),
        ("/accounts/bob/transfers", r#"{"to":"bob","amount":1}"#),
    ] {
        let response = client.request(path, Some(body.to_owned())).await?;
        let reason = response.body["error"].as_str().unwrap_or_default();
        println!("{path} {body}: {} {reason:.40}", response.status.as_u16());

        if response.status != StatusCode::BAD_REQUEST {
            return Err(format!("{path} {body}: expected 400, got {}", response.status).into());
        }
    }

    Ok(())
}

/// Sends one account far more concurrent deposits than its mailbox holds. Returns the amount that
/// was accepted.
async fn flood(client: &Client, mailbox: usize) -> Result<u64, BoxError> {
    let requests = 8 * mailbox;
    let responses = join_all((0..requests).map(|_| client.deposit("flood", 1))).await;

    let mut accepted = 0;
    let mut rejected = 0;
    for response in responses {
        let response = response?;
        match (response.status, response.retry_after) {
            (StatusCode::OK, _) => accepted += 1,
            (StatusCode::SERVICE_UNAVAILABLE, Some(_)) => rejected += 1,
            (other, _) => return Err(format!("unexpected status {other} under overload").into()),
        }
    }

    println!(
        "{requests} concurrent deposits to one account: {accepted} accepted, {rejected} rejected"
    );
    check_total("flooded account", client.balance("flood").await?, accepted)?;

    Ok(accepted)
}
