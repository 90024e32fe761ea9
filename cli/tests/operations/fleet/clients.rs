//! [`Clients`]: an open-loop load on a [`Fleet`], and the check of its history.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use greenroom::unstable::sim::check::{CallId, History, Model, linearizable};
use greenroom_harness::DEADLINE;
use greenroom_harness::http::send;
use greenroom_harness::open_loop::OpenLoop;
use greenroom_support::wait::Wait;
use reqwest::Method;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::hosts::Fleet;

const INTERVAL: Duration = Duration::from_millis(20);

/// The number of counters and of keys in use at a time. Each node owns some of the counters.
const KEYS: u64 = 31;

/// After this many requests, others are used. That keeps each part of the history short.
const REQUESTS_PER_KEY_SET: u64 = 1_000;

/// The requests of the clients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mix {
    /// Durable counters, the keys of a replicated log, and a lock.
    All,
    /// Increments of counters that never become idle.
    SameCounters,
}

#[derive(Debug, Clone)]
enum Operation {
    Increment { counter: u64 },
    ReadCounter { counter: u64 },
    Put { key: u64, value: u64 },
    Get { key: u64 },
}

/// The value of one counter or key.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Cell(u64);

impl Model for Cell {
    type Op = Operation;
    type Ret = u64;

    fn apply(&mut self, operation: &Operation) -> u64 {
        match *operation {
            Operation::Increment { .. } => self.0 += 1,
            Operation::Put { value, .. } => self.0 = value,
            Operation::ReadCounter { .. } | Operation::Get { .. } => {}
        }
        self.0
    }

    fn partition(operation: &Operation) -> u64 {
        match *operation {
            Operation::Increment { counter } | Operation::ReadCounter { counter } => 2 * counter,
            Operation::Put { key, .. } | Operation::Get { key } => 2 * key + 1,
        }
    }
}

pub(super) struct Clients {
    shared: Arc<Shared>,
    requests: OpenLoop<()>,
}

struct Shared {
    client: reqwest::Client,
    in_service: watch::Receiver<BTreeSet<String>>,
    started: Instant,
    record: Mutex<Record>,
}

#[derive(Default)]
struct Record {
    history: History<Cell>,
    /// The fencing tokens of all holders of the lock.
    tokens: BTreeSet<u64>,
    failures: Vec<String>,
    /// When the latest answered increment began, for each of the [`KEYS`] counters.
    incremented: BTreeMap<u64, Instant>,
}

impl Clients {
    pub(super) fn start(fleet: &Fleet, mix: Mix) -> Self {
        let shared = Arc::new(Shared {
            client: fleet.client.clone(),
            in_service: fleet.in_service.subscribe(),
            started: Instant::now(),
            record: Mutex::default(),
        });

        // Each pause starts after the last request, so no burst follows when this process stalls.
        let later = iter::repeat_with(|| Instant::now() + INTERVAL);
        let schedule = iter::once(Instant::now()).chain(later);
        let requests = OpenLoop::start(schedule, {
            let shared = Arc::clone(&shared);
            move |number, _| Arc::clone(&shared).request(number + 1, mix)
        });

        Self { shared, requests }
    }

    /// Waits until each counter has answered an increment that began after this call.
    pub(super) async fn make_progress(&self) {
        let since = Instant::now();
        let have_answered = async || {
            let record = self.shared.record();
            let answered = record.incremented.values().filter(|began| **began >= since);
            answered.count() as u64 == KEYS
        };

        let wait = Wait::up_to(DEADLINE).every(INTERVAL);
        wait.until("all counters answer", have_answered).await;
    }

    /// Stops the load and checks its history. Returns the requests that have failed.
    #[expect(
        clippy::print_stdout,
        reason = "it shows how much the test has checked"
    )]
    pub(super) async fn finish(self) -> Vec<String> {
        self.requests.finish().await;

        let record = std::mem::take(&mut *self.shared.record());
        if let Err(violation) = linearizable(&record.history) {
            panic!("{violation}");
        }

        let answers = record.history.ok_count();
        let tokens = record.tokens.len();
        let failures = record.failures.len();
        println!("checked {answers} answers and {tokens} tokens; {failures} requests have failed");
        record.failures
    }
}

impl Shared {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("no client has panicked")
    }

    async fn request(self: Arc<Self>, number: u64, mix: Mix) {
        let key = match mix {
            Mix::All => number / REQUESTS_PER_KEY_SET * KEYS + number % KEYS,
            Mix::SameCounters => return self.increment(number, number % KEYS).await,
        };

        // A prime, so that each kind of request gets to each key and to each node.
        match number % 11 {
            0..5 => self.increment(number, key).await,
            5..7 => {
                self.call(number, Operation::ReadCounter { counter: key })
                    .await
            }
            7 => {
                self.call(number, Operation::Put { key, value: number })
                    .await
            }
            8..10 => self.call(number, Operation::Get { key }).await,
            _ => self.lock(number).await,
        }
    }

    /// Sends a request to the node whose `turn` it is. Returns the body, or records the failure.
    async fn send(&self, turn: u64, method: Method, path: &str, id: u64) -> Option<String> {
        let nodes = Vec::from_iter(self.in_service.borrow().iter().cloned());
        let node = &nodes[turn as usize % nodes.len()];
        let request = self.client.request(method, format!("{node}{path}"));

        match send(request.header("idempotency-key", id).body(id.to_string())).await {
            (200, body) => Some(body),
            (404, _) if path.starts_with("/kv") => Some("0".to_owned()),
            (status, body) => {
                let time = self.started.elapsed();
                let failure = format!("{node}{path} at {time:.1?}: {status} {body}");
                self.record().failures.push(failure);
                None
            }
        }
    }

    /// Repeats the increment until it is answered, so the history also shows one that ran twice.
    async fn increment(&self, number: u64, counter: u64) {
        let began = Instant::now();
        let operation = Operation::Increment { counter };
        let call = self.invoke(operation);

        let path = format!("/counters/c{counter}");
        for turn in number.. {
            if let Some(value) = self.send(turn, Method::POST, &path, number).await {
                let mut record = self.record();
                let value = value.parse().expect("a number");
                record.history.ok(self.started.elapsed(), call, value);

                let latest = record.incremented.entry(counter % KEYS).or_insert(began);
                *latest = began.max(*latest);
                return;
            }

            assert!(began.elapsed() < DEADLINE, "{path} does not answer");
            sleep(5 * INTERVAL).await;
        }
    }

    fn invoke(&self, operation: Operation) -> CallId {
        let mut record = self.record();
        record.history.invoke(self.started.elapsed(), operation)
    }

    /// Sends `operation` once. The outcome of a put that fails stays unknown.
    async fn call(&self, number: u64, operation: Operation) {
        let call = self.invoke(operation.clone());
        let (method, path) = match operation {
            Operation::Put { key, .. } => (Method::PUT, format!("/kv/k{key}")),
            Operation::Get { key } => (Method::GET, format!("/kv/k{key}")),
            Operation::ReadCounter { counter } | Operation::Increment { counter } => {
                (Method::GET, format!("/counters/c{counter}"))
            }
        };

        let response = self.send(number, method, &path, number).await;
        let history = &mut self.record().history;
        let now = self.started.elapsed();
        match (operation, response) {
            (Operation::Put { value, .. }, Some(_)) => history.ok(now, call, value),
            (Operation::Put { .. }, None) => {}
            (_, Some(value)) => history.ok(now, call, value.parse().expect("a number")),
            (_, None) => history.fail(call),
        }
    }

    /// Takes the lock, whose token must be new, and above those of the holders that have finished.
    async fn lock(&self, number: u64) {
        let highest = self.record().tokens.last().copied();
        let Some(token) = self.send(number, Method::POST, "/locks/only", number).await else {
            return;
        };

        let token = token.parse().expect("a number");
        let is_new = self.record().tokens.insert(token);
        assert!(is_new, "two holders have the token {token}");
        assert!(Some(token) > highest, "{token} is not above {highest:?}");
    }
}
