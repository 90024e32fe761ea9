//! Two runs with the same seed are identical, including failures, jittered restarts and timers.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{Backoff, Jitter, Strategy};
use tokio::time::Instant;

/// A timestamped event log shared by all actors of a run.
#[derive(Clone)]
struct Trace {
    start: Instant,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Trace {
    fn record(&self, path: impl std::fmt::Display, event: &str) {
        let micros = self.start.elapsed().as_micros();
        let line = format!("{micros:>9} {path} {event}");
        self.lines.lock().unwrap().push(line);
    }
}

enum Msg {
    Tick,
    Work(u32),
    Ask(u32, Reply<u32>),
    SetPeers(Vec<ActorRef<Self>>),
}

/// On each tick, sends work to one peer and asks its neighbor. Fails on some work items.
struct Worker {
    number: u32,
    trace: Trace,
    peers: Vec<ActorRef<Msg>>,
    handled: u32,
    /// The failure count of all workers. Survives restarts, so that the total can be capped.
    failures: Arc<Mutex<u32>>,
}

impl Worker {
    fn peer(&self, offset: u32) -> Option<&ActorRef<Msg>> {
        let index = (self.number + offset) as usize;
        self.peers.get(index % self.peers.len().max(1))
    }
}

impl Actor for Worker {
    type Msg = Msg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.trace.record(ctx.path(), "started");
        let period = Duration::from_millis(7 + u64::from(self.number % 5));
        ctx.set_interval("tick", period, || Msg::Tick)?;

        if let Some(peer) = self.peers.first() {
            ctx.watch(peer);
        }
        Ok(())
    }

    async fn handle(&mut self, msg: Msg, ctx: &mut Context<Self>) -> ActorResult {
        self.handled += 1;
        match msg {
            Msg::SetPeers(peers) => self.peers = peers,
            Msg::Tick => {
                self.trace.record(ctx.path(), "tick");
                if let Some(peer) = self.peer(self.handled) {
                    drop(peer.try_tell(Msg::Work(self.handled)));
                }

                if let Some(peer) = self.peer(1).cloned() {
                    let number = self.number;
                    let response = async move {
                        let response = peer.ask(|reply| Msg::Ask(number, reply));
                        response.timeout(Duration::from_millis(20)).await
                    };
                    ctx.pipe_to_self(response, |result| match result {
                        Ok(Ok(answer)) => Msg::Work(1_000 + answer),
                        Ok(Err(_)) | Err(_) => Msg::Work(9_999),
                    })?;
                }
            }
            Msg::Ask(number, reply) => {
                tokio::time::sleep(Duration::from_millis(u64::from(number % 3))).await;
                reply.send(self.number);
            }
            Msg::Work(number) => {
                self.trace.record(ctx.path(), &format!("work {number}"));
                if (number + self.number).is_multiple_of(11) && self.may_fail() {
                    return Err(Failure::message("injected failure"));
                }
            }
        }

        Ok(())
    }

    async fn signal(&mut self, signal: Signal, ctx: &mut Context<Self>) -> ActorResult {
        self.trace.record(ctx.path(), &format!("{signal:?}"));
        Ok(())
    }
}

impl Worker {
    fn may_fail(&self) -> bool {
        let mut failures = self.failures.lock().unwrap();
        *failures += 1;
        *failures <= 40
    }
}

/// Runs the workload with `seed` and returns its trace.
fn run(seed: u8) -> Vec<String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();

    runtime.block_on(async {
        let backoff = Duration::from_millis(1)..=Duration::from_millis(20);
        let strategy = Strategy::rest_for_one()
            .backoff(Backoff::exponential(backoff).jitter(Jitter::Full))
            .intensity(1_000, Duration::from_secs(1));
        let system = System::builder("seeded")
            .seed([seed; 32])
            .supervision(strategy)
            .build();
        let trace = Trace {
            start: Instant::now(),
            lines: Arc::default(),
        };

        let failures = Arc::<Mutex<u32>>::default();
        let mut workers = Vec::new();
        for number in 0..24 {
            let trace = trace.clone();
            let failures = Arc::clone(&failures);
            let peers = workers.clone();
            let factory = move || Worker {
                number,
                trace: trace.clone(),
                peers: peers.clone(),
                handled: 0,
                failures: Arc::clone(&failures),
            };

            workers.push(
                system
                    .spawn(format!("worker-{number}"), factory)
                    .await
                    .unwrap(),
            );
        }

        for worker in &workers {
            worker.tell(Msg::SetPeers(workers.clone())).await.unwrap();
        }

        tokio::time::sleep(Duration::from_secs(1)).await;
        workers[0].kill();
        tokio::time::sleep(Duration::from_secs(1)).await;
        system.shutdown().await.unwrap();

        let counts = system.dead_letter_counts();
        trace.record("end", &format!("{counts:?}"));
        trace.lines.lock().unwrap().clone()
    })
}

#[test]
fn same_seed_gives_identical_run() {
    let first = run(1);
    let second = run(1);
    assert!(first.len() > 2_000, "{} lines", first.len());

    let restarts = first
        .iter()
        .filter(|line| line.ends_with("started"))
        .count();
    assert!(restarts > 100, "{restarts} starts");

    let first_difference = first.iter().zip(&second).position(|(a, b)| a != b);
    if let Some(index) = first_difference {
        panic!("line {index}: {:?} != {:?}", first[index], second[index]);
    }

    assert_eq!(first.len(), second.len());
}

#[test]
fn different_seed_gives_different_run() {
    assert_ne!(run(1), run(2));
}
