//! A durable counter, a saga and a loop of steps over HTTP, on one node of Greenroom and of
//! Restate.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use axum::Router;
use axum::extract::Path as Key;
use axum::response::ErrorResponse;
use axum::routing::post;
use bytes::Bytes;
use greenroom::durable::{StepError, TaskOutcome, Update};
use greenroom::prelude::*;
use greenroom::saga::Sagas;
use greenroom_benches::{BoxError, clock};
use greenroom_harness::ports;
use greenroom_support::child::Process;
use tempfile::TempDir;

use crate::ledger::{self, ACTIVE, Ledger, LedgerCalls as _};
use crate::load::WAIT_TIMEOUT;
use crate::node::Request;
use crate::report::{self, Row, number, row};
use crate::testbed::{Layout, Testbed, pause};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/restate");
const CALLERS: u64 = 64;
const LOOP_STEPS: u64 = 10;

/// More sagas than a run can start, so that no ID is repeated.
const IDS_PER_RUN: u64 = 1 << 30;

#[derive(clap::Args)]
pub struct Options {
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// The duration of each measurement, and of the warm-up before it.
    #[arg(long, default_value = "5")]
    seconds: NonZeroU32,
}

pub fn run(options: &Options) -> Result<Vec<Row>, BoxError> {
    let measure = |system| match system {
        "greenroom" => {
            let testbed = Testbed::start(Layout::new(1, 0))?;
            measure(system, testbed.nodes[0].call(&Request::ServeHttp)?, options)
        }
        _ => measure(system, Restate::start()?.port, options),
    };

    let mut rows = report::rounds(options.rounds, &["greenroom", "restate"], measure)?;
    let peer = rows[1].clone();
    for row in &mut rows {
        let ratios = ["counter_per_s", "saga_per_s", "loop_per_s"]
            .map(|column| number(row, column) / number(&peer, column));
        row.extend(row! {
            "counter_ratio": ratios[0],
            "saga_ratio": ratios[1],
            "loop_ratio": ratios[2],
        });
    }

    Ok(rows)
}

/// The result of one run of wrk.
struct Outcome {
    ok: u64,
    failed: u64,
    per_second: f64,
    p99_ms: f64,
}

fn measure(system: &str, port: u16, options: &Options) -> Result<Row, BoxError> {
    let load = |path, first, keys| wrk(port, (path, first, keys), options.seconds);
    let warm_up = load("/counter/%d/append", 0, ACTIVE)?;

    let counter = load("/counter/%d/append", 0, ACTIVE)?;
    let mut stored = 0;
    for key in 0..ACTIVE {
        stored += call(port, &format!("/counter/{key}/entries"), "null")?.parse::<u64>()?;
    }

    // The requests that failed, or were in flight at the end of a run, may have taken effect.
    let ok = warm_up.ok + counter.ok;
    let unknown = warm_up.failed + counter.failed + 2 * CALLERS;
    if !(ok..=ok + unknown).contains(&stored) {
        return Err(format!("{system} has counted {stored} of {ok} requests").into());
    }

    load("/saga/%d/run", 0, IDS_PER_RUN)?;
    let saga = load("/saga/%d/run", IDS_PER_RUN, IDS_PER_RUN)?;
    load("/loop/%d/run", 0, IDS_PER_RUN)?;

    let steps = load("/loop/%d/run", IDS_PER_RUN, IDS_PER_RUN)?;
    let sum: u64 = call(port, &format!("/loop/{}/run", 2 * IDS_PER_RUN), "null")?.parse()?;
    greenroom_benches::check_eq("steps of a loop", sum, LOOP_STEPS)?;

    Ok(row! {
        "system": system,
        "counter_per_s": counter.per_second,
        "counter_p99_ms": counter.p99_ms,
        "saga_per_s": saga.per_second,
        "saga_p99_ms": saga.p99_ms,
        "loop_per_s": steps.per_second,
        "loop_p99_ms": steps.p99_ms,
        "failed": counter.failed + saga.failed + steps.failed,
    })
}

fn wrk(
    port: u16,
    (path, first, keys): (&str, u64, u64),
    seconds: NonZeroU32,
) -> Result<Outcome, BoxError> {
    let mut wrk = Command::new("wrk");
    wrk.args([
        "-t1",
        &format!("-c{CALLERS}"),
        &format!("-d{seconds}s"),
        "--timeout=60s",
    ]);

    wrk.args([
        "-s",
        &format!("{FILES}/load.lua"),
        &format!("http://127.0.0.1:{port}"),
    ]);

    let output = wrk
        .args(["--", path, &first.to_string(), &keys.to_string()])
        .output();
    let output = output.map_err(|error| format!("cannot run wrk: {error}; install it"))?;
    let report = String::from_utf8(output.stdout)?;

    let [ok, failed, micros, p99]: [u64; 4] =
        serde_json::from_str(report.lines().last().unwrap_or_default()).map_err(|_| {
            format!(
                "wrk has failed: {}",
                String::from_utf8_lossy(&output.stderr)
            )
        })?;

    Ok(Outcome {
        ok,
        failed,
        per_second: ok as f64 * 1e6 / micros as f64,
        p99_ms: p99 as f64 / 1e3,
    })
}

/// Posts `json`, and returns the body of a successful response. HTTP/1.0 has no chunks to decode.
fn call(port: u16, path: &str, json: &str) -> Result<String, BoxError> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    let mut response = String::new();
    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;

    let headers = format!(
        "content-type: application/json\r\ncontent-length: {}",
        json.len()
    );
    stream.write_all(format!("POST {path} HTTP/1.0\r\n{headers}\r\n\r\n{json}").as_bytes())?;
    stream.read_to_string(&mut response)?;

    let is_ok = response
        .split(' ')
        .nth(1)
        .is_some_and(|status| status.starts_with('2'));

    match response.split_once("\r\n\r\n") {
        Some((_, body)) if is_ok => Ok(body.to_owned()),
        _ => Err(format!("POST {path} has failed: {response}").into()),
    }
}

/// Each step adds one to the result of the one before. The state is that of the last.
struct Steps;

#[entity(name = "loops", state = Option<u64>)]
impl Steps {
    #[message]
    fn begin(&self, ctx: &mut EntityContext<Self>) {
        if ctx.state().is_none() && !ctx.has_task("step") {
            ctx.run().step(0).then().stepped();
        }
    }

    #[task]
    async fn step(&self, count: u64) -> Result<u64, StepError> {
        Ok(count + 1)
    }

    #[message]
    fn stepped(&self, count: TaskOutcome<u64>, ctx: &mut EntityContext<Self>) {
        match count {
            TaskOutcome::Done(count @ ..LOOP_STEPS) => ctx.run().step(count).then().stepped(),
            TaskOutcome::Done(last) => *ctx.state_mut() = Some(last),
            TaskOutcome::Refused(_) | TaskOutcome::Unknown(_) => *ctx.state_mut() = Some(0),
        }
    }
}

/// Serves the routes of the service in `restate/` on a free port, and returns that.
pub async fn serve(
    cluster: &Cluster,
    ledgers: &DurableEntities<Ledger>,
    sagas: Sagas<String>,
) -> Result<u16, BoxError> {
    type Response = Result<String, ErrorResponse>;

    let writer = ledgers.clone();
    let reader = ledgers.clone();

    let append = async move |Key(index), entry: Bytes| -> Response {
        Ok(writer
            .get(&ledger::key(index))
            .append(entry)
            .await?
            .to_string())
    };

    let entries = async move |Key(index)| -> Response {
        Ok(reader.get(&ledger::key(index)).entries().await?.to_string())
    };

    let run = async move |Key(id): Key<String>, input: String| -> Response {
        let result = sagas.run(id, input).await?;
        Ok(result
            .map(|()| String::new())
            .map_err(|_| axum::http::StatusCode::CONFLICT)?)
    };

    let loops = cluster.durable(|_| Steps).await?;
    let run_loop = async move |Key(id): Key<String>, _: Bytes| -> Response {
        let steps = loops.get(&id);
        steps.begin().await?;

        let mut updates = steps.subscribe();
        loop {
            if let Update::State(Some(count)) = updates.next().await? {
                return Ok(count.to_string());
            }
        }
    };

    let routes = Router::new()
        .route("/loop/{id}/run", post(run_loop))
        .route("/counter/{key}/append", post(append))
        .route("/counter/{key}/entries", post(entries))
        .route("/saga/{id}/run", post(run));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(axum::serve(listener, routes).into_future());

    Ok(port)
}

/// A server with the default settings, and the process of its service. Both are killed on drop.
struct Restate {
    port: u16,
    // The processes are dropped before their files.
    _processes: [Process; 2],
    _data: TempDir,
}

impl Restate {
    fn start() -> Result<Self, BoxError> {
        let architecture = std::env::consts::ARCH
            .replace("x86_64", "x64")
            .replace("aarch64", "arm64");
        let package = format!("@restatedev/restate-server-linux-{architecture}");
        let program = format!("{FILES}/node_modules/{package}/bin/restate-server");

        if !Path::new(&program).exists() {
            return Err(format!("Restate is missing; run `npm install` in {FILES}").into());
        }

        let [port, admin, fabric, service] = ports::below_ephemeral(4)[..].try_into()?;
        let data = tempfile::tempdir()?;

        let mut server = Command::new(program);
        server.arg("--base-dir").arg(data.path()).envs([
            ("RESTATE_BIND_ADDRESS", format!("127.0.0.1:{fabric}")),
            ("RESTATE_ADMIN__BIND_ADDRESS", format!("127.0.0.1:{admin}")),
            ("RESTATE_INGRESS__BIND_ADDRESS", format!("127.0.0.1:{port}")),
        ]);

        server.envs([
            ("RESTATE_ADVERTISED_HOST", "127.0.0.1"),
            ("RESTATE_DISABLE_TELEMETRY", "true"),
            ("RESTATE_LISTEN_MODE", "tcp"),
            ("RESTATE_LOG_FILTER", "error,octocrab=off"),
        ]);

        let mut node = Command::new("node");
        node.args([format!("{FILES}/service.cjs"), service.to_string()]);

        let commands = [&mut server, node.env("RESTATE_LOGGING", "ERROR")];
        let processes = commands.map(|command| Process::spawn(command.stdout(Stdio::null())));

        retry(
            admin,
            "/deployments",
            &format!(r#"{{"uri": "http://127.0.0.1:{service}"}}"#),
        )?;

        // Waits for the partitions, which is not part of any measurement.
        for key in 0..200 {
            retry(port, &format!("/counter/{key}/entries"), "null")?;
        }

        Ok(Self {
            port,
            _processes: processes,
            _data: data,
        })
    }
}

fn retry(port: u16, path: &str, json: &str) -> Result<(), BoxError> {
    let started = clock::now();
    while let Err(error) = call(port, path, json) {
        if started.elapsed() > WAIT_TIMEOUT {
            return Err(format!("Restate has not started: {error}").into());
        }
        pause(Duration::from_millis(200));
    }

    Ok(())
}
