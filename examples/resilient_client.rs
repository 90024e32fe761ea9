//! A pipeline around an HTTP client, while the server turns slow, fails and recovers.
//!
//! Eight callers ask a server for its stock, again and again. The pipeline around their client has
//! time-outs, a retry, a circuit breaker and a bulkhead; below what happens, three lines show what
//! the breaker is, how many calls are on their way, and how long they take.
//!
//! 1. The server is well, and every call is answered.
//! 2. It turns slow. Attempts time out until the breaker opens: from then on callers are told at
//!    once instead of waiting, and the server is left alone.
//! 3. It fails. The breaker tries with three calls, and opens again.
//! 4. It is well again. The breaker finds out by itself, and closes.
//!
//! ```sh
//! cargo run --example resilient_client
//! ```
//!
//! ```text
//! the server is well: every call is answered
//! the server turns slow
//!   stock: circuit_breaker opened for 1s
//!   callers are told at once: its circuit breaker is open
//! the server fails
//!   stock: circuit_breaker tries whether the service works
//!   stock: circuit_breaker opened for 1s
//!   of 1176 calls meanwhile 2 came to the server
//! the server is well again
//!   stock: circuit_breaker tries whether the service works
//!   stock: circuit_breaker closed
//!   every call is answered
//! breaker  closed, 0 % of 20 calls failed
//! running  ██████████░░░░░░ 5 of 8
//! latency  ▁▁▁▁▁▁▁▁▁▁████▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁ 0 ms
//! ```

use std::collections::VecDeque;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Request, StatusCode};
use axum::routing::get;
use greenroom_resilience::breaker::{HalfOpen, Window};
use greenroom_resilience::http::ByStatus;
use greenroom_resilience::pipeline::{CallError, EventKind, Events, Snapshot};
use greenroom_resilience::{Breaker, Bulkhead, Pipeline, Retry};
use greenroom_support::script::Script;
use http_body_util::Full;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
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

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let mut script = Script::parse();
    while script.goes_on() {
        scenario(script.is_watched()).await?;
    }
    Ok(())
}

fn pipeline() -> Result<Pipeline, BoxError> {
    let breaker = Breaker::rate(0.5)
        .window(Window::calls(20))
        .open_for(ms(1_000))
        .half_open(HalfOpen::Calls(3));
    let pipeline = Pipeline::builder("stock")
        .timeout(ms(900))
        .retry(Retry::exponential(ms(20)..=ms(200)).retry_after_max(ms(50)))
        .circuit_breaker(breaker)
        .bulkhead(Bulkhead::concurrent(CALLERS))
        .attempt_timeout(ms(250))
        .idempotent()
        .build()?;
    Ok(pipeline)
}

#[derive(Clone, Copy, PartialEq)]
enum Mood {
    Well,
    Slow,
    Failing,
}

/// What is behind the client.
struct Server {
    mood: watch::Sender<Mood>,
    calls: AtomicU64,
}

async fn stock(State(server): State<Arc<Server>>) -> Result<&'static str, StatusCode> {
    server.calls.fetch_add(1, Ordering::Relaxed);
    let mood = *server.mood.borrow();
    match mood {
        Mood::Well => {}
        Mood::Slow => sleep(ms(5_000)).await,
        Mood::Failing => return Err(StatusCode::INTERNAL_SERVER_ERROR),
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

/// The client with its pipeline, and what the view shows of its calls.
struct Shop {
    pipeline: Pipeline,
    client: Client,
    server: SocketAddr,
    calls: AtomicU64,
    /// How long the last call took, in milliseconds.
    latency: AtomicU64,
}

impl Shop {
    /// The call itself: any closure that makes a future can stand here.
    async fn ask(&self) -> Result<StatusCode, CallError<legacy::Error>> {
        let request = || {
            let request = Request::get(format!("http://{}/stock", self.server));
            self.client
                .request(request.body(Full::default()).expect("a request"))
        };
        let response = self
            .pipeline
            .with()
            .classify(ByStatus)
            .call(request)
            .await?;
        Ok(response.status())
    }

    async fn ask_for_ever(&self) {
        loop {
            let began = Instant::now();
            let _ = self.ask().await;
            self.latency
                .store(began.elapsed().as_millis() as u64, Ordering::Relaxed);
            self.calls.fetch_add(1, Ordering::Relaxed);
            sleep(ms(5)).await;
        }
    }

    async fn is_well(&self) -> Result<(), BoxError> {
        for _ in 0..20 {
            assert_eq!(self.ask().await?, StatusCode::OK);
        }
        Ok(())
    }
}

async fn scenario(watched: bool) -> Result<(), BoxError> {
    let server = Arc::new(Server {
        mood: watch::Sender::new(Mood::Well),
        calls: AtomicU64::new(0),
    });
    let shop = Arc::new(Shop {
        pipeline: pipeline()?,
        client: legacy::Client::builder(TokioExecutor::new()).build_http(),
        server: serve(Arc::clone(&server)).await?,
        calls: AtomicU64::new(0),
        latency: AtomicU64::new(0),
    });
    let view = Arc::new(View::new(watched)?);
    // All of them end with it. The story itself is the last of the callers, so that there is a
    // place for each.
    let mut crowd = JoinSet::new();
    for _ in 1..CALLERS {
        let shop = Arc::clone(&shop);
        crowd.spawn(async move { shop.ask_for_ever().await });
    }
    let (drawn, shown) = (Arc::clone(&view), Arc::clone(&shop));
    crowd.spawn(async move { drawn.follow(&shown).await });
    timeout(ms(60_000), story(&server, &shop, &view)).await?
}

async fn story(server: &Server, shop: &Shop, view: &View) -> Result<(), BoxError> {
    let mut events = shop.pipeline.subscribe();
    shop.is_well().await?;
    view.say("the server is well: every call is answered");
    view.pause().await;

    view.say("the server turns slow");
    server.mood.send_replace(Mood::Slow);
    view.until(&mut events, |kind| {
        matches!(kind, EventKind::BreakerOpened { .. })
    })
    .await?;
    let Err(CallError::Rejected(rejected)) = shop.ask().await else {
        return Err("the breaker let a call through".into());
    };
    view.say(format!("  callers are told at once: {}", rejected.reason));

    view.say("the server fails");
    server.mood.send_replace(Mood::Failing);
    let before = [&shop.calls, &server.calls].map(|calls| calls.load(Ordering::Relaxed));
    view.until(&mut events, |kind| {
        matches!(kind, EventKind::BreakerOpened { .. })
    })
    .await?;
    let after = [&shop.calls, &server.calls].map(|calls| calls.load(Ordering::Relaxed));
    let (made, came) = (after[0] - before[0], after[1] - before[1]);
    view.say(format!(
        "  of {made} calls meanwhile {came} came to the server"
    ));
    // It tries with three; as many as there are callers may have been on their way.
    assert!(came <= 3 + CALLERS as u64 && came < made);

    view.pause().await;
    view.say("the server is well again");
    server.mood.send_replace(Mood::Well);
    view.until(&mut events, |kind| matches!(kind, EventKind::BreakerClosed))
        .await?;
    shop.is_well().await?;
    view.say("  every call is answered");
    view.pause().await;
    Ok(())
}

/// Three lines that are drawn again and again, below what is said.
struct View {
    screen: MultiProgress,
    breaker: ProgressBar,
    running: ProgressBar,
    latency: ProgressBar,
    watched: bool,
}

impl View {
    fn new(watched: bool) -> Result<Self, BoxError> {
        let target = match watched {
            // Not drawn either where this is no terminal.
            true => ProgressDrawTarget::stderr(),
            false => ProgressDrawTarget::hidden(),
        };
        let screen = MultiProgress::with_draw_target(target);
        let line = |template| {
            let style = ProgressStyle::with_template(template)?.progress_chars("█░");
            let line = ProgressBar::new(CALLERS as u64).with_style(style);
            Ok::<_, BoxError>(screen.add(line))
        };
        Ok(Self {
            breaker: line("breaker  {msg}")?,
            running: line("running  {bar:16} {pos} of {len}")?,
            latency: line("latency  {msg}")?,
            screen,
            watched,
        })
    }

    fn say(&self, text: impl std::fmt::Display) {
        self.screen.suspend(|| println!("{text}"));
    }

    /// Gives who looks on the time to.
    async fn pause(&self) {
        if self.watched {
            sleep(ms(2_000)).await;
        }
    }

    /// Says what becomes of the breaker, until that has happened.
    async fn until(
        &self,
        events: &mut Events,
        happened: impl Fn(EventKind) -> bool,
    ) -> Result<(), BoxError> {
        loop {
            let event = events.recv().await.ok_or("the pipeline is gone")?;
            if let EventKind::BreakerOpened { .. }
            | EventKind::BreakerHalfOpened
            | EventKind::BreakerClosed = event.kind
            {
                self.say(format!("  {event}"));
            }
            if happened(event.kind) {
                return Ok(());
            }
        }
    }

    async fn follow(&self, shop: &Shop) {
        let mut every = interval(ms(100));
        let mut latencies = VecDeque::from([0; 32]);
        loop {
            every.tick().await;
            self.draw(&shop.pipeline.snapshot());
            latencies.pop_front();
            latencies.push_back(shop.latency.load(Ordering::Relaxed));
            let heights = latencies
                .iter()
                .map(|millis| HEIGHTS[(*millis as usize / 35).min(7)]);
            let (curve, last) = (heights.collect::<String>(), latencies[31]);
            self.latency.set_message(format!("{curve} {last} ms"));
        }
    }

    fn draw(&self, now: &Snapshot) {
        if let Some(breaker) = &now.breaker {
            let (state, calls) = (breaker.state, breaker.window.calls);
            let percent = breaker.window.failure_rate() * 100.0;
            let text = format!("{state}, {percent:.0} % of {calls} calls failed");
            self.breaker.set_message(text);
        }
        if let Some(bulkhead) = &now.bulkhead {
            self.running.set_position(bulkhead.in_use as u64);
        }
    }
}

const HEIGHTS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
