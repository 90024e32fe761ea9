//! Reloading a pipeline's configuration file at run time: which settings change, which state is
//! preserved and which edits are rejected.
//!
//! 1. A pipeline is loaded from a file. It has a timeout and a circuit breaker that opens after
//!    three consecutive failures.
//! 2. The service goes down, and the breaker opens for 30 seconds.
//! 3. The file is edited. The registry reports the changed settings, and the breaker stays open.
//! 4. An invalid edit is rejected as a whole. The error names the line and the key.
//! 5. The service recovers. Calls through the original handle succeed and use the new settings.
//!
//! The example uses virtual time, so it does not actually wait for 30 seconds.
//!
//! ```sh
//! cargo run -p greenroom-examples --example config_reload
//! ```
//!
//! ```text
//! loaded:
//!   + inventory
//! three calls failed, the fourth was rejected: circuit breaker is open; retry after 30s
//! edited:
//!   inventory: bulkhead: unset -> on
//!   inventory: bulkhead.max_concurrent_calls: unset -> 2
//!   inventory: circuit_breaker.open_duration: "30s" -> "10s"
//!   inventory: timeout: "2s" -> "300ms"
//! the breaker is still open; retry after 25s
//! invalid edit rejected, configuration unchanged:
//!   line 4: instances.inventory.bulkhead.max_queue
//!     unknown field `max_queue`, expected one of `max_concurrent_calls`, `max_queued`, ...
//! 30s after the breaker opened, calls succeed again: 7 in stock
//! a slow call hits the new timeout: call timed out after 300ms
//! ```
//!
//! A copy needs `greenroom` with the feature `config`, `tokio` with `macros` and `test-util`, and
//! `tempfile`.

use std::error::Error;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use greenroom::resilience::Registry;
use greenroom::resilience::pipeline::{CallError, Pipeline, Rejected};
use greenroom::resilience::registry::config::{ConfigChanges, ConfigFileError};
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
timeout = "100ms"
circuit_breaker = { consecutive_failures = 3, open_duration = "10s" }
bulkhead = { max_concurrent_calls = 2, max_queue = 8 }
"#;

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("pipelines.toml");
    write_atomically(&path, INITIAL_CONFIG)?;

    let registry = Registry::new();
    let loaded = registry.load(&path)?;
    println!("loaded:\n{}", indented(&loaded));

    // The handle is fetched once and picks up every later reload.
    let inventory = registry.get("inventory").ok_or("no `inventory` pipeline")?;

    for _ in 0..3 {
        let reset = Err(io::ErrorKind::ConnectionReset);
        let result = call_service(&inventory, reset, Duration::ZERO).await;
        assert!(matches!(result, Err(CallError::Inner(..))));
    }

    let rejected = expect_rejection(&inventory).await;
    let reason = rejected.reason;
    println!(
        "three calls failed, the fourth was rejected: {reason}; retry after {}",
        format_retry_after(&rejected)
    );
    assert_eq!(format_retry_after(&rejected), "30s");

    // A real service would run the watcher in a background task for its whole lifetime.
    let mut watcher = registry.watch(&path);
    sleep(Duration::from_secs(2)).await;
    write_atomically(&path, EDITED_CONFIG)?;

    let changes = watcher.changed().await?;
    println!("edited:\n{}", indented(&changes));
    assert_eq!(changes.as_slice().len(), 4);

    sleep(Duration::from_secs(2)).await;
    let rejected = expect_rejection(&inventory).await;
    println!(
        "the breaker is still open; retry after {}",
        format_retry_after(&rejected)
    );

    write_atomically(&path, INVALID_CONFIG)?;
    let Err(ConfigFileError::Invalid(diagnostic)) = watcher.changed().await else {
        return Err("expected the invalid configuration to be rejected".into());
    };

    println!("invalid edit rejected, configuration unchanged:");
    let (line, _column) = diagnostic.location.ok_or("expected a location")?;
    println!("  line {line}: {}", diagnostic.path);
    println!("    {}", diagnostic.message);
    assert_eq!(line, 4);

    // Restoring the last valid configuration changes no setting, so no change is reported.
    write_atomically(&path, EDITED_CONFIG)?;
    let change = timeout(Duration::from_secs(5), watcher.changed()).await;
    assert!(change.is_err(), "expected no change");

    let retry_after = expect_rejection(&inventory).await.retry_after;
    sleep(retry_after.ok_or("expected the rejection to include `retry_after`")?).await;

    let stock = call_service(&inventory, Ok(7), Duration::ZERO).await?;
    println!("30s after the breaker opened, calls succeed again: {stock} in stock");

    let slow = call_service(&inventory, Ok(7), Duration::from_millis(500)).await;
    let Err(CallError::Rejected(rejected, _)) = slow else {
        return Err("expected the slow call to time out".into());
    };

    println!("a slow call hits the new timeout: {}", rejected.reason);
    Ok(())
}

/// Calls a simulated service that returns `result` after `latency`.
async fn call_service(
    inventory: &Pipeline,
    result: Result<u32, io::ErrorKind>,
    latency: Duration,
) -> Result<u32, CallError<io::Error>> {
    let attempt = || async {
        sleep(latency).await;
        Ok(result?)
    };
    inventory.call(attempt).await
}

/// Makes a call that would succeed, and returns the open breaker's rejection of it.
async fn expect_rejection(inventory: &Pipeline) -> Rejected {
    match call_service(inventory, Ok(7), Duration::ZERO).await {
        Err(CallError::Rejected(rejected, _)) => rejected,
        other => panic!("expected the open breaker to reject the call, got {other:?}"),
    }
}

/// Formats the time for which the breaker stays open, in whole seconds.
fn format_retry_after(rejected: &Rejected) -> String {
    let remaining = rejected.retry_after.unwrap_or_default();
    format!("{:.0}s", remaining.as_secs_f64())
}

/// Writes a temporary file and renames it to `path`, so that readers never see a partial file.
fn write_atomically(path: &Path, text: &str) -> io::Result<()> {
    let temp_path = path.with_extension("new");
    fs::write(&temp_path, text)?;
    fs::rename(temp_path, path)
}

/// Formats `changes` one per line, indented by two spaces.
fn indented(changes: &ConfigChanges) -> String {
    let lines: Vec<_> = changes
        .as_slice()
        .iter()
        .map(|change| format!("  {change}"))
        .collect();
    lines.join("\n")
}
