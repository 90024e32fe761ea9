//! Supervision: restart with backoff, the rest-for-one strategy and escalation.
//!
//! 1. A flaky worker is restarted with exponential backoff. Its reference and mailbox survive, so
//!    the new instance handles the queued messages. Only the message that failed is lost.
//! 2. A pipeline whose stages depend on the earlier ones is supervised *rest for one*. When the
//!    decoder fails, the decoder and the writer restart, and the connection keeps its state.
//! 3. A child that exceeds the restart intensity is not restarted again, and the failure
//!    *escalates*: the parent fails and restarts with new children. A top-level actor restarts
//!    without limit by default. This one is *essential* and has a limit, so its second failure is a
//!    fatal error, which shuts the system down.
//!
//! ```sh
//! cargo run -p greenroom-examples --example supervision
//! ```
//!
//! ```text
//! 1. a flaky worker, restarted with backoff
//!   /user/fetcher starts
//!   /user/fetcher starts
//!   /user/fetcher starts
//!   /user/fetcher starts
//!   messages handled by the fourth instance, which has fresh state: 1
//!   the reply took at least 140 ms of backoff: true
//! 2. a pipeline, supervised rest for one
//!   /user/pipeline starts
//!   /user/pipeline/connection starts
//!   /user/pipeline/decoder starts
//!   /user/pipeline/writer starts
//!   failing the decoder
//!   /user/pipeline/decoder starts
//!   /user/pipeline/writer starts
//!   handled by connection, decoder and writer: [2, 1, 1]
//! 3. escalation
//!   /user/tenant starts
//!   /user/tenant/connection starts
//!   /user/tenant/decoder starts
//!   /user/tenant/writer starts
//!   round 1: failing the decoder three times
//!   /user/tenant/decoder starts
//!   /user/tenant/decoder starts
//!   decoder terminated: failed: decoder crashed
//!   /user/tenant starts
//!   /user/tenant/connection starts
//!   /user/tenant/decoder starts
//!   /user/tenant/writer starts
//!   round 2: failing the decoder three times
//!   /user/tenant/decoder starts
//!   /user/tenant/decoder starts
//!   decoder terminated: failed: decoder crashed
//!   system terminated: failed: /user/tenant: decoder crashed
//!   shutdown: the system stopped after a fatal error: /user/tenant: decoder crashed
//! ```
//!
//! A copy needs `greenroom`, and `tokio` with `macros` and `rt-multi-thread`.

use std::error::Error;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{Backoff, Jitter, Strategy};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// A channel on which actors report each start, so that the example can check the order.
type StartSender = mpsc::UnboundedSender<String>;

/// An actor that counts the requests it has handled and fails on demand.
struct Worker {
    starts: StartSender,
    handled: u64,
}

enum WorkerMsg {
    Work(Reply<u64>),
    Fail,
}

impl Worker {
    /// Returns the factory that creates the worker on spawn and on each restart.
    fn factory(starts: &StartSender) -> impl FnMut() -> Self + Send + 'static {
        let starts = starts.clone();
        move || Self {
            starts: starts.clone(),
            handled: 0,
        }
    }
}

impl Actor for Worker {
    type Msg = WorkerMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.starts.send(ctx.path().to_string())?;
        Ok(())
    }

    async fn handle(&mut self, msg: WorkerMsg, ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            WorkerMsg::Work(reply) => {
                self.handled += 1;
                reply.send(self.handled);
                Ok(())
            }
            // A panic would have the same effect.
            WorkerMsg::Fail => Err(Failure::message(format!("{} crashed", ctx.path().name()))),
        }
    }
}

/// An actor that supervises three workers with the given strategy.
struct Supervisor {
    starts: StartSender,
    strategy: Strategy,
    children: Vec<ActorRef<WorkerMsg>>,
}

enum SupervisorMsg {
    Children(Reply<Vec<ActorRef<WorkerMsg>>>),
}

impl Supervisor {
    fn factory(strategy: Strategy, starts: &StartSender) -> impl FnMut() -> Self + Send + 'static {
        let starts = starts.clone();
        move || Self {
            starts: starts.clone(),
            strategy: strategy.clone(),
            children: Vec::new(),
        }
    }
}

impl Actor for Supervisor {
    type Msg = SupervisorMsg;

    /// Spawns the workers. Children belong to one instance, so this is repeated after a restart.
    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.starts.send(ctx.path().to_string())?;
        ctx.supervise(self.strategy.clone());

        for name in ["connection", "decoder", "writer"] {
            let child = ctx.spawn(name, Worker::factory(&self.starts)).await?;
            self.children.push(child);
        }

        Ok(())
    }

    async fn handle(&mut self, msg: SupervisorMsg, _ctx: &mut Context<Self>) -> ActorResult {
        let SupervisorMsg::Children(reply) = msg;
        reply.send(self.children.clone());
        Ok(())
    }
}

/// Asserts that the actors in `expected` start in that order, and prints their paths.
async fn expect_starts(
    starts: &mut mpsc::UnboundedReceiver<String>,
    expected: &[&str],
) -> Result<(), Box<dyn Error>> {
    for path in expected {
        let started = timeout(Duration::from_secs(5), starts.recv()).await?;
        assert_eq!(started.as_deref(), Some(*path));
        println!("  {path} starts");
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    flaky_worker().await?;
    rest_for_one().await?;
    escalation().await
}

async fn flaky_worker() -> Result<(), Box<dyn Error>> {
    println!("1. a flaky worker, restarted with backoff");
    let system = System::new("flaky");

    let delays = Duration::from_millis(20)..=Duration::from_secs(1);
    let backoff = Backoff::exponential(delays).jitter(Jitter::None);
    let (starts, mut started) = mpsc::unbounded_channel();
    let fetcher = system
        .spawn("fetcher", Worker::factory(&starts))
        .backoff(backoff)
        .await?;
    assert_eq!(fetcher.ask(WorkerMsg::Work).await?, 1);

    let start = Instant::now();
    for _ in 0..3 {
        fetcher.tell(WorkerMsg::Fail).await?;
    }

    // This request is queued behind the failures and stays in the mailbox across the restarts.
    let handled = fetcher.ask(WorkerMsg::Work).await?;
    let elapsed = start.elapsed();

    expect_starts(&mut started, &["/user/fetcher"; 4]).await?;
    println!("  messages handled by the fourth instance, which has fresh state: {handled}");
    assert_eq!(handled, 1);

    // The backoff delays are 20, 40 and 80 ms.
    let has_backed_off = elapsed >= Duration::from_millis(140);
    println!("  the reply took at least 140 ms of backoff: {has_backed_off}");
    assert!(has_backed_off);

    system.shutdown().await?;
    Ok(())
}

async fn rest_for_one() -> Result<(), Box<dyn Error>> {
    println!("2. a pipeline, supervised rest for one");
    let system = System::new("chain");

    let (starts, mut started) = mpsc::unbounded_channel();
    let factory = Supervisor::factory(Strategy::rest_for_one(), &starts);
    let pipeline = system.spawn("pipeline", factory).await?;
    let paths = [
        "/user/pipeline",
        "/user/pipeline/connection",
        "/user/pipeline/decoder",
        "/user/pipeline/writer",
    ];
    expect_starts(&mut started, &paths).await?;

    let children = pipeline.ask(SupervisorMsg::Children).await?;
    for child in &children {
        assert_eq!(child.ask(WorkerMsg::Work).await?, 1);
    }

    println!("  failing the decoder");
    let decoder = &children[1];
    decoder.tell(WorkerMsg::Fail).await?;
    expect_starts(&mut started, &paths[2..]).await?;

    let mut handled = Vec::new();
    for child in &children {
        handled.push(child.ask(WorkerMsg::Work).await?);
    }

    println!("  handled by connection, decoder and writer: {handled:?}");
    assert_eq!(handled, [2, 1, 1]);

    system.shutdown().await?;
    Ok(())
}

async fn escalation() -> Result<(), Box<dyn Error>> {
    println!("3. escalation");
    let system = System::new("escalation");

    // The tenant may restart once, and allows two restarts of a child.
    let window = Duration::from_secs(10);
    let (starts, mut started) = mpsc::unbounded_channel();
    let factory = Supervisor::factory(Strategy::one_for_one().intensity(2, window), &starts);
    let tenant = system
        .spawn("tenant", factory)
        .intensity(1, window)
        .essential()
        .await?;
    let paths = [
        "/user/tenant",
        "/user/tenant/connection",
        "/user/tenant/decoder",
        "/user/tenant/writer",
    ];

    for round in 1..=2 {
        expect_starts(&mut started, &paths).await?;
        let children = tenant.ask(SupervisorMsg::Children).await?;
        let connection = &children[0];
        let decoder = &children[1];

        println!("  round {round}: failing the decoder three times");
        for _ in 0..3 {
            decoder.tell(WorkerMsg::Fail).await?;
        }

        expect_starts(&mut started, &["/user/tenant/decoder"; 2]).await?;
        let reason = decoder.terminated().await;
        println!("  decoder terminated: {reason}");

        // The decoder's siblings stop too, because they belong to the failed tenant instance.
        connection.terminated().await;
    }

    let reason = system.terminated().await;
    println!("  system terminated: {reason}");
    assert!(reason.failure().is_some());

    let error = system
        .shutdown()
        .await
        .expect_err("the system has already failed");
    println!("  shutdown: {error}");

    Ok(())
}
