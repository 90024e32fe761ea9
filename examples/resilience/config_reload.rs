//! A configuration file that is edited while calls run: what changes, what stays, what is refused.
//!
//! 1. A pipeline is read from a file: a time-out, and a circuit breaker that opens after three
//!    failures in a row.
//! 2. The service goes down, and the breaker opens for 30 seconds.
//! 3. Somebody edits the file. The registry tells what is different now, and the breaker is as open
//!    as it was: nobody has forgotten that the service is down.
//! 4. Somebody makes mistakes. All are told at once, with their lines, and nothing changes.
//! 5. The service is well again, and so are the calls: under the new settings, through the same
//!    handle as at first.
//!
//! It runs in virtual time, so that its half a minute takes none.
//!
//! ```sh
//! cargo run --example config_reload
//! ```
//!
//! ```text
//! loaded:
//!   + inventory
//! three calls failed, the fourth was rejected: its circuit breaker is open; 30s to go
//! edited:
//!   inventory: bulkhead: unset -> on
//!   inventory: bulkhead.max_concurrent_calls: unset -> 2
//!   inventory: circuit_breaker.open_duration: "30s" -> "10s"
//!   inventory: timeout: "2s" -> "300ms"
//! the breaker that was open still is; 25s to go
//! refused, and nothing changed:
//!   line 2: instances.inventory.timeout
//!     expected a time such as "250ms" or false, found 300
//!   line 3: instances.inventory.circuit_breaker.consecutive_failures
//!     a breaker needs at least 1 failure in a row to open, found 0
//!   line 4: instances.inventory.bulkhead.max_concurent_calls
//!     unknown; there are max_concurrent_calls, max_queued, max_wait, order
//! 30s after it opened the service works again: 7 in stock
//! a slow call ended by the new time-out: the call took longer than 300ms
//! ```

use std::error::Error;
use std::fs;
use std::path::Path;
use std::time::Duration;

use greenroom_resilience::Registry;
use greenroom_resilience::pipeline::{CallError, Pipeline, Rejected};
use greenroom_resilience::registry::config::{ConfigChanges, ConfigError};
use greenroom_support::script::ScenarioRunner;
use tokio::time::{sleep, timeout};

const INITIAL_CONFIG: &str = r#"[instances.inventory]
timeout = "2s"
circuit_breaker = { consecutive_failures = 3, open_duration = "30s" }
"#;

const EDITED_CONFIG: &str = r#"[instances.inventory]
timeout = "300ms"
circuit_breaker = { consecutive_failures = 3, open_duration = "10s" }
bulkhead = { max_concurrent_calls = 2 }
"#;

const INVALID_CONFIG: &str = r#"[instances.inventory]
timeout = 300
circuit_breaker = { consecutive_failures =  0, open_duration = "10s" }
bulkhead = { max_concurent_calls = 3, max_concurrent_calls = 3 }
"#;

fn main() -> Result<(), Box<dyn Error>> {
    let mut script = ScenarioRunner::from_args();
    while script.next_round() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().start_paused(true).build()?;
        runtime.block_on(scenario())?;
    }
    Ok(())
}

async fn scenario() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("pipelines.toml");
    write_atomically(&path, INITIAL_CONFIG)?;

    let registry = Registry::new();
    let loaded = registry.load(&path)?;
    println!("loaded:\n{}", indented(&loaded));
    // Fetched once. It follows whatever is done to the file.
    let inventory = registry.get("inventory").ok_or("the file has it")?;

    for _ in 0..3 {
        let down = call_service(&inventory, Err("down"), Duration::ZERO).await;
        assert!(matches!(down, Err(CallError::Inner("down", _))));
    }
    let rejected = expect_rejection(&inventory).await;
    let reason = rejected.reason;
    println!(
        "three calls failed, the fourth was rejected: {reason}; {} to go",
        format_retry_after(&rejected)
    );
    assert_eq!(format_retry_after(&rejected), "30s");

    // A service would do this in a task of its own, for as long as it runs.
    let mut watcher = registry.watch(&path);
    sleep(Duration::from_secs(2)).await;
    write_atomically(&path, EDITED_CONFIG)?;
    let changes = watcher.changed().await?;
    println!("edited:\n{}", indented(&changes));
    assert_eq!(changes.as_slice().len(), 4);
    sleep(Duration::from_secs(2)).await;
    let rejected = expect_rejection(&inventory).await;
    println!(
        "the breaker that was open still is; {} to go",
        format_retry_after(&rejected)
    );

    write_atomically(&path, INVALID_CONFIG)?;
    let Err(ConfigError::Invalid(diagnostics)) = watcher.changed().await else {
        return Err("it was loaded with its mistakes".into());
    };
    println!("refused, and nothing changed:");
    for diagnostic in &diagnostics.list {
        println!("  line {}: {}", diagnostic.line, diagnostic.path);
        match &diagnostic.found {
            Some(found) => println!("    {}, found {found}", diagnostic.message),
            None => println!("    {}", diagnostic.message),
        }
    }
    assert_eq!(diagnostics.list.len(), 3);
    // As somebody would put it right again.
    write_atomically(&path, EDITED_CONFIG)?;
    assert!(
        timeout(Duration::from_secs(5), watcher.changed())
            .await
            .is_err()
    );

    let retry_after = expect_rejection(&inventory).await.retry_after;
    sleep(retry_after.ok_or("it is open for a time")?).await;
    let stock = call_service(&inventory, Ok(7), Duration::ZERO).await?;
    println!("30s after it opened the service works again: {stock} in stock");
    let slow = call_service(&inventory, Ok(7), Duration::from_millis(500)).await;
    let Err(CallError::Rejected(rejected)) = slow else {
        return Err("it had all the time it wanted".into());
    };
    println!("a slow call ended by the new time-out: {}", rejected.reason);
    Ok(())
}

/// Asks a service that answers this, after this time.
async fn call_service(
    inventory: &Pipeline,
    result: Result<u32, &'static str>,
    latency: Duration,
) -> Result<u32, CallError<&'static str>> {
    let attempt = || async {
        sleep(latency).await;
        result
    };
    inventory.call(attempt).await
}

/// What the breaker says to a call that would succeed.
async fn expect_rejection(inventory: &Pipeline) -> Rejected {
    match call_service(inventory, Ok(7), Duration::ZERO).await {
        Err(CallError::Rejected(rejected)) => rejected,
        other => panic!("the breaker is open, and yet: {other:?}"),
    }
}

/// How long it stays open, in seconds.
fn format_retry_after(rejected: &Rejected) -> String {
    let remaining = rejected.retry_after.unwrap_or_default();
    format!("{:.0}s", remaining.as_secs_f64())
}

/// Writes beside it and renames, so that nobody reads half a file.
fn write_atomically(path: &Path, text: &str) -> std::io::Result<()> {
    let temp_path = path.with_extension("new");
    fs::write(&temp_path, text)?;
    fs::rename(temp_path, path)
}

/// Two columns to the right.
fn indented(changes: &ConfigChanges) -> String {
    let lines: Vec<_> = changes
        .as_slice()
        .iter()
        .map(|change| format!("  {change}"))
        .collect();
    lines.join("\n")
}
