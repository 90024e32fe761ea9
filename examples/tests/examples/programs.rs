//! Runs the examples, each of which checks its own results and reports them in its exit code.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use greenroom_support::programs;
use tokio::process::Command;
use tokio::time::timeout;

/// The time limit for one run, generous enough for a loaded machine.
const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Command lines, each with a text that it must print. An example that is not listed here runs
/// without arguments, and only has to succeed.
const RUNS: &[(&str, &str)] = &[
    ("counter", "the count is 10006"),
    (
        "supervision",
        "shutdown: the system stopped after a fatal error: /user/tenant: decoder crashed",
    ),
    (
        "backpressure",
        "DropOldest      20        0       12  8 (13 to 20)",
    ),
    ("pool", "27 jobs done, 3 failed; the pool has 3 workers"),
    ("quiz", "bot wins, and has 1 point"),
    ("stash_and_timers", "request 7 through connection 3"),
    ("websocket_chat", "received: sent during the outage"),
    ("wordcount", "check: the result matches a sequential count"),
    (
        "wordcount --fail-every 3",
        "check: the result matches a sequential count",
    ),
    (
        "wordcount --check --nodes 3 --kill-worker actor",
        "check: only the 4 lost of 12 map partitions were recomputed",
    ),
    (
        "axum_tower",
        "a client that retries: 200; the breaker is closed again: 200 200",
    ),
    (
        "test_kit",
        "the session expired after 69 minutes of virtual time",
    ),
    ("simulate_shop", "the fixed shop passes"),
    ("simulate_machine", "schedule shrunk to 1 of"),
    ("resilient_client", "stock: circuit_breaker closed"),
    ("config_reload", r#"inventory: timeout: "2s" -> "300ms""#),
    (
        "cascade",
        "check: the outage outlasts the overload only without policies",
    ),
    ("opentelemetry", "/user/payments  Pay      linked to Buy"),
    ("remote_chat --headless", "* bob has left"),
    (
        "gossip_cluster",
        "node-4 resumed and rejoined with a new generation",
    ),
    ("leader_failover", "no acknowledged increment was lost"),
    ("rolling_restart", "and their guests heard all"),
    ("paxos", "one value was chosen in each register"),
    ("byzantine", "every balance was correct"),
    ("accounts", "all transfers delivered"),
    (
        "replicated_kv --headless",
        "each write was applied exactly once",
    ),
    (
        "consistency",
        "each anomaly occurred at the weaker level, and not at the stronger one",
    ),
    (
        "distributed_cache",
        "served the value from its replica, without a load",
    ),
    ("distributed_lock", r#"the store contains "today's prices""#),
    ("shopping_cart", "the removed product stayed removed"),
    (
        "global_rate_limit",
        "the busy node used the shares of the others, and the limit held",
    ),
    (
        "remote_pair",
        "bank-2 was killed, and the account terminated: its node was lost",
    ),
    ("remote_stream", "the camera was killed"),
    ("bank_two_phase", "the total balance never changed"),
    ("choreography", "piano: Compensated"),
    (
        "trip_saga",
        "every trip was either completed or fully compensated",
    ),
    ("cluster --headless --seconds 5", "all invariants hold"),
    // It needs a server, so `tests/integrations/nats` runs it.
    ("nats_feed --help", "--nats <URL>"),
    // These run until they receive a signal, and have tests of their own.
    ("http_service --help", "one actor per account"),
    ("gateway --help", "REST, gRPC and GraphQL"),
    ("shop --help", "Serves carts and orders"),
    ("sqlx_service --help", "--postgres <URL>"),
    ("billing", "the subscription of bob is canceled"),
    (
        "line_items",
        "the supplier holds only the reservations of order 1",
    ),
    ("tool_loop", r#"ToolResult("refund succeeded")"#),
    ("transfer", "50 cents have returned to ann"),
];

/// Returns the name of the example that `command_line` runs.
fn name_of(command_line: &str) -> &str {
    command_line
        .split_once(' ')
        .map_or(command_line, |(name, _)| name)
}

/// Runs `command_line` in the root of the workspace, without input.
async fn run(command_line: &str) -> Output {
    let output = Command::from(programs::example(name_of(command_line)))
        .args(command_line.split(' ').skip(1))
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();

    match timeout(TIME_LIMIT, output).await {
        Ok(output) => output.expect("run the example"),
        Err(_) => panic!("`{command_line}` did not end within {TIME_LIMIT:?}"),
    }
}

/// Asserts that the example `name` passes each of its [`RUNS`].
async fn assert_passes(name: &str) {
    let mut runs = RUNS.to_vec();
    runs.retain(|(command_line, _)| name_of(command_line) == name);
    if runs.is_empty() {
        runs.push((name, ""));
    }

    for (command_line, expected) in runs {
        println!("running `{command_line}`");
        let output = run(command_line).await;

        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        assert!(output.status.success(), "`{command_line}` failed:\n{text}");
        assert!(
            text.contains(expected),
            "`{command_line}` did not print {expected:?}:\n{text}"
        );
    }
}

#[tokio::test]
async fn short_examples_pass() {
    for name in [
        "axum_tower",
        "backpressure",
        "counter",
        "pool",
        "resilient_client",
        "simulate_machine",
        "stash_and_timers",
        "supervision",
        "test_kit",
        "websocket_chat",
    ] {
        assert_passes(name).await;
    }
}

#[tokio::test]
async fn unknown_option_is_a_usage_error() {
    let mut examples = examples_in_manifests();
    examples.retain(|_, source| fs::read_to_string(source).unwrap().contains("use clap::"));
    assert!(
        examples.contains_key("wordcount"),
        "expected the examples that take options"
    );

    for name in examples.keys() {
        let output = run(&format!("{name} --unknown")).await;
        assert_eq!(output.status.code(), Some(2), "{name}");
    }
}

#[test]
#[cfg(unix)]
#[ignore = "requires PostgreSQL"]
fn bank_two_phase_passes_on_postgres() {
    let server = greenroom_support::postgres::Server::start().expect("PostgreSQL is installed");
    let output = programs::example("bank_two_phase")
        .args(["--postgres", &server.connection_string()])
        .output()
        .expect("run the example");
    assert!(output.status.success(), "{output:?}");

    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        stdout.contains("using two PostgreSQL databases"),
        "{stdout}"
    );
    assert!(
        stdout.contains("the total balance never changed"),
        "{stdout}"
    );
}

/// Returns the main source file of each `[[example]]` target, by name.
fn examples_in_manifests() -> BTreeMap<String, PathBuf> {
    let mut examples = BTreeMap::new();
    for package in [".", "cluster", "gateway", "service"] {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join(package);
        let manifest = fs::read_to_string(dir.join("Cargo.toml")).expect("read the manifest");

        for table in manifest.split("[[example]]").skip(1) {
            let value = |prefix: &str| {
                let quoted = table.lines().find_map(|line| line.strip_prefix(prefix));
                quoted
                    .expect("an example has a name and a path")
                    .trim_matches('"')
            };
            examples.insert(value("name = ").to_owned(), dir.join(value("path = ")));
        }
    }

    examples
}

#[tokio::test]
#[ignore = "slow"]
async fn every_example_passes_slow() {
    let examples = examples_in_manifests();
    for (command_line, _) in RUNS {
        let name = name_of(command_line);
        assert!(examples.contains_key(name), "no manifest lists {name}");
    }

    for name in examples.keys() {
        assert_passes(name).await;
    }
}
