//! The anomalies that weaker consistency levels allow, on three processes with two replicated logs.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example consistency
//! ```
//!
//! One node is partitioned, and clients send some of their reads to it. Each scenario runs at two
//! levels. At the weaker level, the partitioned node answers, and the clients see the anomaly. At
//! the stronger one, the node refuses, and the client retries on another node.

mod node;

use std::error::Error;
use std::time::Duration;

use Log::{Posts, Replies};
use Step::{Read, ReadPartitioned, Write};
use greenroom::consistency::Consistency::{self, Causal, Eventual, Linearizable, Sequential};
use greenroom::consistency::SessionToken;
use greenroom_launcher::{NodeSpec, ProcessCluster};
use node::{Log, Request, Response};
use tokio::time::{Instant, sleep};

const CONNECTED: usize = 0;
const PARTITIONED: usize = 2;

/// The timeout of a read that is expected to be refused.
const SHORT_TIMEOUT: Duration = Duration::from_millis(150);

/// The time limit for anything that is expected to succeed.
const LONG_TIMEOUT: Duration = Duration::from_secs(50);

type Nodes = ProcessCluster<Response>;

#[derive(Debug, Clone, Copy)]
enum Step {
    Write,
    Read,
    ReadPartitioned,
}

/// A sequence of calls that can show an anomaly. The anomaly has occurred if each `Read` finds the
/// write, and no `ReadPartitioned` does.
struct Scenario {
    anomaly: &'static str,
    allowed_by: Consistency,
    excluded_by: Consistency,
    /// The client, the step and the log of each call.
    steps: &'static [(usize, Step, Log)],
}

/// The first scenario needs logs that do not yet depend on writes that the partitioned node lacks.
const SCENARIOS: [Scenario; 5] = [
    Scenario {
        anomaly: "two clients each miss the other's write to another log",
        allowed_by: Causal,
        excluded_by: Sequential,
        steps: &[
            (0, Write, Posts),
            (1, Write, Replies),
            (0, ReadPartitioned, Replies),
            (1, ReadPartitioned, Posts),
        ],
    },
    Scenario {
        anomaly: "a client misses a write that another has completed",
        allowed_by: Sequential,
        excluded_by: Linearizable,
        steps: &[(0, Write, Posts), (1, ReadPartitioned, Posts)],
    },
    Scenario {
        anomaly: "a client misses its own write",
        allowed_by: Eventual,
        excluded_by: Causal,
        steps: &[(0, Write, Posts), (0, ReadPartitioned, Posts)],
    },
    Scenario {
        anomaly: "a post disappears after a client has read it",
        allowed_by: Eventual,
        excluded_by: Causal,
        steps: &[
            (0, Write, Posts),
            (1, Read, Posts),
            (1, ReadPartitioned, Posts),
        ],
    },
    Scenario {
        anomaly: "a client sees a reply without its post",
        allowed_by: Eventual,
        excluded_by: Causal,
        steps: &[
            (0, Write, Posts),
            (1, Read, Posts),
            (1, Write, Replies),
            (2, Read, Replies),
            (2, ReadPartitioned, Posts),
        ],
    },
];

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(spec) = NodeSpec::from_env() {
        return node::run(&spec).await;
    }

    let mut nodes = Nodes::start(3).await?;
    catch_up(&mut nodes, PARTITIONED).await?;
    nodes.set_isolated(PARTITIONED, true);

    // The links close asynchronously, so wait until the partitioned node refuses a read.
    let probe = read(Posts, "", Linearizable, SHORT_TIMEOUT);
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        let response = nodes.call(PARTITIONED, &probe).await?;
        if response.is_err() || Instant::now() >= deadline {
            break;
        }
    }

    for scenario in &SCENARIOS {
        check_scenario(&mut nodes, scenario).await?;
    }

    nodes.set_isolated(PARTITIONED, false);
    let last_key = key(&SCENARIOS[SCENARIOS.len() - 1], Causal);
    let request = read(Posts, &last_key, Eventual, LONG_TIMEOUT);
    call_until(&mut nodes, PARTITIONED, &request, |exists| exists).await?;
    println!("\nafter the partition, eventual reads converged");

    println!("each anomaly occurred at the weaker level, and not at the stronger one");
    Ok(())
}

async fn check_scenario(nodes: &mut Nodes, scenario: &Scenario) -> Result<(), Box<dyn Error>> {
    println!("\n{}", scenario.anomaly);

    if !run(nodes, scenario, scenario.allowed_by).await? {
        return Err(format!("expected the anomaly at {:?}", scenario.allowed_by).into());
    }

    if run(nodes, scenario, scenario.excluded_by).await? {
        return Err(format!("the anomaly occurred at {:?}", scenario.excluded_by).into());
    }

    Ok(())
}

/// Runs the steps of `scenario` with new sessions and a new key, and reads at `level`. Returns
/// whether the anomaly occurred.
async fn run(
    nodes: &mut Nodes,
    scenario: &Scenario,
    level: Consistency,
) -> Result<bool, Box<dyn Error>> {
    println!("  {level:?}");

    let mut is_anomaly = true;
    let mut tokens = <[SessionToken; 3]>::default();
    let key = key(scenario, level);

    for &(client, step, log) in scenario.steps {
        // Ensures that only the partitioned node lags, whichever node is the leader.
        catch_up(nodes, CONNECTED).await?;

        let mut request = read(log, &key, level, LONG_TIMEOUT);
        request.token = tokens[client].clone();

        let mut response = None;
        let mut note = "";
        if let ReadPartitioned = step {
            if level == scenario.excluded_by {
                request.read = Some((level, SHORT_TIMEOUT));
            }

            response = nodes.call(PARTITIONED, &request).await?.ok();
            note = match response {
                Some(_) => " (on the partitioned node)",
                None => " (the partitioned node refused, and another answered)",
            };
        }

        request.read = match step {
            Write => None,
            Read | ReadPartitioned => Some((level, LONG_TIMEOUT)),
        };
        let (token, exists) = match response {
            Some(response) => response,
            None => call_until(nodes, CONNECTED, &request, |_| true).await?,
        };
        tokens[client] = token;

        is_anomaly &= match step {
            Write | Read => exists,
            ReadPartitioned => !exists,
        };

        let verb = match step {
            Write => "writes to",
            Read | ReadPartitioned if exists => "finds the write in",
            Read | ReadPartitioned => "finds nothing in",
        };
        println!("    client {client} {verb} {log:?}{note}");
    }

    Ok(is_anomaly)
}

fn key(scenario: &Scenario, level: Consistency) -> String {
    format!("{}: {level:?}", scenario.anomaly)
}

fn read(log: Log, key: &str, level: Consistency, timeout: Duration) -> Request {
    Request {
        token: SessionToken::default(),
        log,
        key: key.to_owned(),
        read: Some((level, timeout)),
    }
}

/// Waits until both logs have a leader, and `node` has applied all of their writes.
async fn catch_up(nodes: &mut Nodes, node: usize) -> Result<(), Box<dyn Error>> {
    for log in [Posts, Replies] {
        let request = read(log, "", Linearizable, LONG_TIMEOUT);
        call_until(nodes, node, &request, |_| true).await?;
    }
    Ok(())
}

/// Repeats `request` until it succeeds and `is_expected` accepts whether the key exists. The writes
/// are idempotent, so it is safe to repeat them.
async fn call_until(
    nodes: &mut Nodes,
    node: usize,
    request: &Request,
    is_expected: fn(bool) -> bool,
) -> Result<(SessionToken, bool), Box<dyn Error>> {
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        match nodes.call(node, request).await? {
            Ok((token, exists)) if is_expected(exists) => return Ok((token, exists)),
            response if Instant::now() > deadline => {
                return Err(format!("node {node} still responds with {response:?}").into());
            }
            _ => sleep(Duration::from_millis(20)).await,
        }
    }
}
