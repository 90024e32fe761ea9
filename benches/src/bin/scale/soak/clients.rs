//! [`Clients`]: the load on the parcel service, and the check of what it has acknowledged.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use greenroom_benches::{BoxError, check_eq, clock};
use reqwest::{Client, Method, Response, StatusCode};
use serde::Serialize;
use tokio::time::{sleep, sleep_until};

use super::parcels::{CARRIER_MAX_GRAMS, Refund, Shipment, Status};

/// Each client has keys of its own, so it knows what their states must be.
const CLIENTS: u64 = 100;
const KEYS_PER_CLIENT: u64 = 100;

/// A client also asks for a refund in one of this many steps.
const REFUND_INTERVAL: u64 = 10;

const ACCOUNTS: u64 = 100;
const OPENING_CENTS: u64 = 1_000_000;

/// A little more than the timeout of a command.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long a request is repeated, or a result awaited. It is within the retention.
const PATIENCE: Duration = Duration::from_secs(60);

pub struct Clients {
    http: Client,
    ports: Vec<u16>,
    /// The attempts so far. They go to the nodes in turn.
    attempts: AtomicUsize,
    /// The time from when each step was due until its end, since these were last taken.
    latencies: Mutex<Vec<Duration>>,
    pub created: AtomicU64,
    pub retries: AtomicU64,
}

impl Clients {
    /// Creates the clients of the nodes on `ports`, and opens the accounts.
    pub async fn start(ports: Vec<u16>) -> Result<Self, BoxError> {
        let clients = Self {
            http: Client::builder()
                .no_proxy()
                .timeout(ATTEMPT_TIMEOUT)
                .build()?,
            ports,
            attempts: AtomicUsize::new(0),
            latencies: Mutex::default(),
            created: AtomicU64::new(0),
            retries: AtomicU64::new(0),
        };

        for account in 0..ACCOUNTS {
            let path = format!("accounts/{account}/deposits");
            let opened = clients.send(Method::POST, &path, "opening", &OPENING_CENTS);
            opened.await?.error_for_status()?;
        }
        Ok(clients)
    }

    pub fn take_latencies(&self) -> Vec<Duration> {
        std::mem::take(
            &mut self
                .latencies
                .lock()
                .expect("nothing panics under the lock"),
        )
    }

    /// Makes `rate` steps per second until `end`, and then checks the service's data.
    pub async fn run(&self, rate: u32, end: Instant) -> Result<(), BoxError> {
        let start = clock::now();
        let interval = Duration::from_secs(1) / rate;

        let client = async |client: u64| {
            let mut step = 0;
            loop {
                let due = start + interval.mul_f64((step * CLIENTS + client) as f64);
                if due >= end {
                    return Ok::<_, BoxError>(step);
                }

                sleep_until(due.into()).await;
                self.step(client, step).await?;
                let mut latencies = self
                    .latencies
                    .lock()
                    .expect("nothing panics under the lock");
                latencies.push(due.elapsed());
                step += 1;
            }
        };
        let steps = try_join_all((0..CLIENTS).map(client)).await?;

        self.check_money().await?;
        self.check_listing(&steps).await
    }

    /// A client creates a parcel for each of its keys, then reads and deletes each, and so on.
    async fn step(&self, client: u64, step: u64) -> Result<(), BoxError> {
        let path = format!("parcels/{client}-{}", step % KEYS_PER_CLIENT);
        let id = format!("{client}-{step}");

        if (step / KEYS_PER_CLIENT).is_multiple_of(2) {
            let created = self.send(Method::PUT, &path, &id, &grams(step)).await?;
            created.error_for_status()?;
            self.created.fetch_add(1, Ordering::Relaxed);
        } else {
            self.check_parcel(&path, grams(step - KEYS_PER_CLIENT))
                .await?;
            self.send(Method::DELETE, &path, &id, &())
                .await?
                .error_for_status()?;
        }

        if (step + client).is_multiple_of(REFUND_INTERVAL) {
            self.refund(&id, client, step / REFUND_INTERVAL).await?;
        }
        Ok(())
    }

    /// Waits until the parcel at `path` has the carrier's answer for its `grams`.
    async fn check_parcel(&self, path: &str, grams: u32) -> Result<(), BoxError> {
        let start = clock::now();
        loop {
            let shipment: Shipment = self.get(path).await?.json().await?;
            if (shipment.grams, shipment.status) == (grams, final_status(grams)) {
                return Ok(());
            }
            if shipment.status != Status::Booking || start.elapsed() > PATIENCE {
                return Err(format!("{path} has {shipment:?} for {grams} g").into());
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Each fifth refund goes to a closed account, and is compensated.
    async fn refund(&self, id: &str, client: u64, number: u64) -> Result<(), BoxError> {
        let (customer, expected) = match (number + client) % 5 {
            0 => (format!("closed-{client}"), StatusCode::UNPROCESSABLE_ENTITY),
            _ => (((client + number) % ACCOUNTS).to_string(), StatusCode::OK),
        };
        let refund = Refund {
            merchant: (client % ACCOUNTS).to_string(),
            customer,
            cents: 1 + number % 7,
        };

        let path = format!("refunds/{id}");
        match self.send(Method::PUT, &path, id, &refund).await?.status() {
            status if status == expected => Ok(()),
            status => Err(format!("{path} has the status {status}").into()),
        }
    }

    async fn check_money(&self) -> Result<(), BoxError> {
        let mut cents = 0;
        for account in 0..ACCOUNTS {
            let balance = self.get(&format!("accounts/{account}")).await?;
            cents += balance.json::<u64>().await?;
        }
        check_eq("cents in all accounts", cents, ACCOUNTS * OPENING_CENTS)
    }

    /// Waits until the table counts the parcels that remain after the `steps` of each client.
    async fn check_listing(&self, steps: &[u64]) -> Result<(), BoxError> {
        let mut expected = BTreeMap::<String, u64>::new();
        for &end in steps {
            let last_of_each_key = end.saturating_sub(KEYS_PER_CLIENT)..end;
            for step in last_of_each_key.filter(|step| (step / KEYS_PER_CLIENT).is_multiple_of(2)) {
                let status = final_status(grams(step));
                *expected.entry(format!("{status:?}")).or_default() += 1;
            }
        }

        let start = clock::now();
        loop {
            let counts: BTreeMap<String, u64> = self.get("statuses").await?.json().await?;
            if counts == expected {
                return Ok(());
            }
            if start.elapsed() > PATIENCE {
                return Err(format!("the table has {counts:?}, and not {expected:?}").into());
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn get(&self, path: &str) -> Result<Response, BoxError> {
        Ok(self
            .send(Method::GET, path, "", &())
            .await?
            .error_for_status()?)
    }

    /// Repeats a request on the next node until it has a final answer.
    async fn send(
        &self,
        method: Method,
        path: &str,
        id: &str,
        body: &impl Serialize,
    ) -> Result<Response, BoxError> {
        let start = clock::now();
        loop {
            let port = self.ports[self.attempts.fetch_add(1, Ordering::Relaxed) % self.ports.len()];
            let request = self
                .http
                .request(method.clone(), format!("http://127.0.0.1:{port}/{path}"));
            let problem = match request
                .header("idempotency-key", id)
                .json(body)
                .send()
                .await
            {
                Ok(response) if !matches!(response.status().as_u16(), 503 | 504) => {
                    return Ok(response);
                }
                Ok(response) => response.status().to_string(),
                Err(error) => error.to_string(),
            };

            if start.elapsed() > PATIENCE {
                return Err(format!("{method} {path} keeps failing: {problem}").into());
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns the weight of the parcel that is created in `step`. About a tenth are too heavy.
const fn grams(step: u64) -> u32 {
    (step * 7_919 % 33_333) as u32
}

const fn final_status(grams: u32) -> Status {
    match grams {
        ..=CARRIER_MAX_GRAMS => Status::Booked,
        _ => Status::Rejected,
    }
}
