//! An HTTP client with a resilience pipeline, whose server slows down, fails and recovers.
//!
//! Eight callers send requests in a loop through a pipeline with timeouts, retries, a circuit
//! breaker and a bulkhead. Below the event log, three live lines show the breaker state, the number
//! of calls in flight and the latency.
//!
//! 1. The server is healthy, and every call succeeds.
//! 2. The server slows down. Attempts time out until the breaker opens. Calls then fail fast
//!    without reaching the server.
//! 3. The server returns errors. The half-open breaker allows three trial calls and opens again.
//! 4. The server recovers. The next trial calls succeed, and the breaker closes.
//!
//! ```sh
//! cargo run -p greenroom-examples --example resilient_client
//! ```
//!
//! ```text
//! the server is healthy: all calls succeed
//! the server slows down
//!   stock: circuit_breaker opened for 1s
//!   calls fail fast: circuit breaker is open
//! the server returns errors
//!   stock: circuit_breaker is half-open
//!   stock: circuit_breaker opened for 1s
//!   2 of 1176 calls reached the server
//! the server recovers
//!   stock: circuit_breaker is half-open
//!   stock: circuit_breaker closed
//!   all calls succeed
//! Breaker state  closed, 0% of 20 calls failed
//! In flight      ██████████░░░░░░ 5 of 8
//! Latency        ▁▁▁▁▁▁▁▁▁▁████▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁ 0 ms
//! ```
//!
//! A copy needs `greenroom` with the feature `http`, `tokio` with `macros` and `rt-multi-thread`,
//! `axum`, `http-body-util`, `hyper-util` with `client-legacy`, `http1` and `tokio`, and
//! `indicatif`.

use std::collections::VecDeque;
use std::error::Error;
use std::io::{IsTerminal, stderr};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Request, StatusCode};
use axum::routing::get;
use greenroom::resilience::breaker::{HalfOpen, Window};
use greenroom::resilience::http::StatusClassifier;
use greenroom::resilience::pipeline::{CallError, EventKind, PipelineEvents, PipelineSnapshot};
use greenroom::resilience::{BulkheadConfig, CircuitBreakerConfig, Pipeline, RetryConfig};
use http_body_util::Full;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

type Client = legacy::Client<HttpConnector, Full<Bytes>>;
type BoxError = Box<dyn Error + Send + Sync>;

const CALLERS: usize = 8;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn pipeline() -> Result<Pipeline, BoxError> {
    let breaker = CircuitBreakerConfig::failure_rate(0.5)
        .window(Window::calls(20))
        .open_duration(ms(1_000))
        .half_open(HalfOpen::Calls(3));

    let pipeline = Pipeline::builder("stock")
        .timeout(ms(900))
        .retry(RetryConfig::exponential(ms(20)..=ms(200)))
        .circuit_breaker(breaker)
        .bulkhead(BulkheadConfig::max_concurrent_calls(CALLERS))
        .attempt_timeout(ms(250))
        .idempotent()
        .build()?;
    Ok(pipeline)
}

#[derive(Clone, Copy, PartialEq)]
enum ServerMode {
    Healthy,
    Slow,
    Failing,
}

/// The state of the simulated server.
struct Server {
    mode: watch::Sender<ServerMode>,
    calls: AtomicU64,
}

async fn stock(State(server): State<Arc<Server>>) -> Result<&'static str, StatusCode> {
    server.calls.fetch_add(1, Ordering::Relaxed);
    let mode = *server.mode.borrow();
    match mode {
        ServerMode::Healthy => {}
        ServerMode::Slow => sleep(ms(5_000)).await,
        ServerMode::Failing => return Err(StatusCode::INTERNAL_SERVER_ERROR),
    }

    Ok("7 of sku-1")
}

async fn serve(server: Arc<Server>) -> Result<SocketAddr, BoxError> {
    let router = Router::new().route("/stock", get(stock)).with_state(server);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async { axum::serve(listener, router).await });
    Ok(address)
}

/// An HTTP client with its pipeline and the statistics for the status view.
struct StockClient {
    pipeline: Pipeline,
    client: Client,
    server: SocketAddr,
    calls: AtomicU64,
    /// The latency of the most recent call, in milliseconds.
    latency_ms: AtomicU64,
}

impl StockClient {
    /// Sends one request through the pipeline, which accepts any closure that returns a future.
    async fn get_stock(&self) -> Result<StatusCode, CallError<legacy::Error>> {
        let attempt = || {
            let request = Request::get(format!("http://{}/stock", self.server))
                .body(Full::default())
                .expect("the request is valid");
            self.client.request(request)
        };

        let response = self
            .pipeline
            .call_builder()
            .classify(StatusClassifier)
            .call(attempt)
            .await?;
        Ok(response.status())
    }

    async fn run_caller(&self) {
        loop {
            let start = Instant::now();
            // Failures are expected. The status view shows them through the breaker.
            let _ = self.get_stock().await;

            let latency_ms = start.elapsed().as_millis() as u64;
            self.latency_ms.store(latency_ms, Ordering::Relaxed);
            self.calls.fetch_add(1, Ordering::Relaxed);

            sleep(ms(5)).await;
        }
    }

    async fn assert_healthy(&self) -> Result<(), BoxError> {
        for _ in 0..20 {
            assert_eq!(self.get_stock().await?, StatusCode::OK);
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let server = Arc::new(Server {
        mode: watch::Sender::new(ServerMode::Healthy),
        calls: AtomicU64::new(0),
    });

    let client = Arc::new(StockClient {
        pipeline: pipeline()?,
        client: legacy::Client::builder(TokioExecutor::new()).build_http(),
        server: serve(Arc::clone(&server)).await?,
        calls: AtomicU64::new(0),
        latency_ms: AtomicU64::new(0),
    });

    let view = Arc::new(StatusView::new()?);
    // Dropping the `JoinSet` aborts its tasks. `run_phases` is the last of the `CALLERS` callers,
    // so the bulkhead has a permit for each.
    let mut tasks = JoinSet::new();
    for _ in 1..CALLERS {
        let client = Arc::clone(&client);
        tasks.spawn(async move { client.run_caller().await });
    }

    let task_view = Arc::clone(&view);
    let task_client = Arc::clone(&client);
    tasks.spawn(async move { task_view.run_refresh_loop(&task_client).await });

    timeout(ms(60_000), run_phases(&server, &client, &view)).await?
}

async fn run_phases(
    server: &Server,
    client: &StockClient,
    view: &StatusView,
) -> Result<(), BoxError> {
    let mut events = client.pipeline.subscribe();

    let has_opened = |kind| matches!(kind, EventKind::BreakerOpened { .. });
    let has_closed = |kind| matches!(kind, EventKind::BreakerClosed);

    client.assert_healthy().await?;
    view.print("the server is healthy: all calls succeed");
    view.pause().await;

    view.print("the server slows down");
    server.mode.send_replace(ServerMode::Slow);
    view.wait_for_event(&mut events, has_opened).await?;

    let Err(CallError::Rejected(rejected, _)) = client.get_stock().await else {
        return Err("expected the open breaker to reject the call".into());
    };
    view.print(format!("  calls fail fast: {}", rejected.reason));

    view.print("the server returns errors");
    server.mode.send_replace(ServerMode::Failing);
    let attempted_before = client.calls.load(Ordering::Relaxed);
    let received_before = server.calls.load(Ordering::Relaxed);
    view.wait_for_event(&mut events, has_opened).await?;

    let attempted = client.calls.load(Ordering::Relaxed) - attempted_before;
    let received = server.calls.load(Ordering::Relaxed) - received_before;
    view.print(format!(
        "  {received} of {attempted} calls reached the server"
    ));

    // The breaker allows three trial calls, and each caller may have had one call in flight.
    assert!(received <= 3 + CALLERS as u64);
    assert!(received < attempted);
    view.pause().await;

    view.print("the server recovers");
    server.mode.send_replace(ServerMode::Healthy);
    view.wait_for_event(&mut events, has_closed).await?;
    client.assert_healthy().await?;
    view.print("  all calls succeed");
    view.pause().await;

    Ok(())
}

/// Three status lines that are redrawn below the event log.
struct StatusView {
    screen: MultiProgress,
    breaker: ProgressBar,
    in_flight: ProgressBar,
    latency: ProgressBar,
}

impl StatusView {
    fn new() -> Result<Self, BoxError> {
        // indicatif draws nothing if stderr is not a terminal.
        let screen = MultiProgress::new();
        let line = |template| {
            let style = ProgressStyle::with_template(template)?.progress_chars("█░");
            let line = ProgressBar::new(CALLERS as u64).with_style(style);
            Ok::<_, BoxError>(screen.add(line))
        };

        Ok(Self {
            breaker: line("Breaker state  {msg}")?,
            in_flight: line("In flight      {bar:16} {pos} of {len}")?,
            latency: line("Latency        {msg}")?,
            screen,
        })
    }

    fn print(&self, text: impl std::fmt::Display) {
        self.screen.suspend(|| println!("{text}"));
    }

    /// Waits 2 s if the output goes to a terminal, so that the user can read the screen.
    async fn pause(&self) {
        if stderr().is_terminal() {
            sleep(ms(2_000)).await;
        }
    }

    /// Prints breaker state transitions until an event matches `predicate`.
    async fn wait_for_event(
        &self,
        events: &mut PipelineEvents,
        predicate: impl Fn(EventKind) -> bool,
    ) -> Result<(), BoxError> {
        loop {
            let event = events.recv().await.ok_or("the pipeline was dropped")?;
            if let EventKind::BreakerOpened { .. }
            | EventKind::BreakerHalfOpened
            | EventKind::BreakerClosed = event.kind
            {
                self.print(format!("  {event}"));
            }

            if predicate(event.kind) {
                return Ok(());
            }
        }
    }

    async fn run_refresh_loop(&self, client: &StockClient) {
        let mut ticks = interval(ms(100));
        let mut latencies = VecDeque::from([0; 32]);
        loop {
            ticks.tick().await;
            self.draw(&client.pipeline.snapshot());

            let latest = client.latency_ms.load(Ordering::Relaxed);
            latencies.pop_front();
            latencies.push_back(latest);

            // Each step is 35 ms, so the highest bar is about the timeout of an attempt.
            let sparkline: String = latencies
                .iter()
                .map(|millis| SPARKLINE_BARS[(*millis as usize / 35).min(7)])
                .collect();
            self.latency.set_message(format!("{sparkline} {latest} ms"));
        }
    }

    fn draw(&self, snapshot: &PipelineSnapshot) {
        if let Some(breaker) = &snapshot.breaker {
            let state = breaker.state;
            let calls = breaker.window.calls;
            let percent = breaker.window.failure_rate() * 100.0;
            let text = format!("{state}, {percent:.0}% of {calls} calls failed");
            self.breaker.set_message(text);
        }

        if let Some(bulkhead) = &snapshot.bulkhead {
            self.in_flight.set_position(bulkhead.in_use as u64);
        }
    }
}

const SPARKLINE_BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
