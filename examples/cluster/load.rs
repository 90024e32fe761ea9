//! Generates orders and wallet transfers, and records their outcomes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use greenroom::remote::ReconnectingRef;
use greenroom::saga::SagaOutcome;
use hdrhistogram::Histogram;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::deployment::Deployment;
use crate::gateway::{GatewayCalls as _, GatewayMsg, OrderReply, Reserved};
use crate::order::Order;

/// The time that a client waits for a reply before it repeats its order.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Counters and latency histograms for the generated load.
pub struct LoadStats {
    pub completed: u64,
    pub compensated: u64,
    /// Number of requests that were refused because of overload.
    pub refused: u64,
    /// Number of committed wallet transfers.
    pub transfers: u64,
    /// The stock and funds that the completed orders reserved.
    pub reserved: Reserved,
    /// Order latency in microseconds.
    pub latency: Histogram<u64>,
    /// Order latency since the last call to `take_recent_percentiles`.
    recent_latency: Histogram<u64>,
    /// For each node, the latest submission time among its finished orders.
    last_finished_submit_time: Vec<Option<Instant>>,
}

impl LoadStats {
    /// Returns the p50 and p99 order latency since the previous call, in milliseconds.
    pub fn take_recent_percentiles(&mut self) -> [f64; 2] {
        let percentiles = [0.5, 0.99]
            .map(|quantile| self.recent_latency.value_at_quantile(quantile) as f64 / 1e3);
        self.recent_latency.reset();
        percentiles
    }
}

/// Creates a histogram for up to one hour in microseconds, with three significant digits.
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_max(3_600_000_000, 3).expect("the histogram bounds are valid")
}

/// A closed-loop load generator with a fixed number of clients per node.
pub struct LoadGenerator {
    gateways: Vec<ReconnectingRef<GatewayMsg>>,
    /// One queue per node. An order is always retried on the same node, which deduplicates it.
    queues: Vec<Mutex<VecDeque<Order>>>,
    /// The ID of the next order.
    next_id: AtomicU64,
    stats: Mutex<LoadStats>,
    /// Number of orders submitted and not yet finished.
    in_flight: AtomicUsize,
    enabled: watch::Sender<bool>,
}

impl LoadGenerator {
    /// Spawns `concurrency` clients per node that replay `orders` in a loop, and one client that
    /// transfers money between wallets. The load is initially disabled.
    pub fn start(orders: Vec<Order>, deployment: &Deployment, concurrency: usize) -> Arc<Self> {
        let gateways = deployment.gateways.clone();
        let mut queues = vec![VecDeque::new(); gateways.len()];
        for (index, order) in orders.into_iter().enumerate() {
            queues[index % gateways.len()].push_back(order);
        }

        // Avoid the order IDs of earlier runs, which the nodes may still have stored.
        let first_id = deployment.run_id << 32;
        let load = Arc::new(Self {
            gateways: gateways.clone(),
            queues: queues.into_iter().map(Mutex::new).collect(),
            next_id: AtomicU64::new(first_id),
            stats: Mutex::new(LoadStats {
                completed: 0,
                compensated: 0,
                refused: 0,
                transfers: 0,
                reserved: Reserved::default(),
                latency: histogram(),
                recent_latency: histogram(),
                last_finished_submit_time: vec![None; gateways.len()],
            }),
            in_flight: AtomicUsize::new(0),
            enabled: watch::Sender::new(false),
        });

        let transfer_load = Arc::clone(&load);
        tokio::spawn(async move { transfer_load.run_transfers().await });

        for node in 0..gateways.len() {
            for _ in 0..concurrency {
                let load = Arc::clone(&load);
                tokio::spawn(async move { load.run_client(node).await });
            }
        }

        load
    }

    pub fn stats(&self) -> MutexGuard<'_, LoadStats> {
        self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether every node other than `except` has finished an order submitted after
    /// `since`.
    pub fn has_progressed(&self, since: Instant, except: Option<usize>) -> bool {
        let stats = self.stats();
        stats
            .last_finished_submit_time
            .iter()
            .enumerate()
            .filter(|&(node, _)| Some(node) != except)
            .all(|(_, submitted_at)| submitted_at.is_some_and(|time| time > since))
    }

    /// Resumes or pauses the submission of new orders and transfers.
    pub fn set_enabled(&self, enabled: bool) {
        self.enabled.send_replace(enabled);
    }

    /// Returns whether no order is in flight.
    pub fn is_idle(&self) -> bool {
        self.in_flight.load(Ordering::SeqCst) == 0
    }

    /// Repeatedly transfers a few cents from the wallet of node `n` to that of node `n + 2`.
    async fn run_transfers(&self) {
        let gateways = &self.gateways;
        let mut enabled = self.enabled.subscribe();
        for index in 0.. {
            if enabled.wait_for(|is_enabled| *is_enabled).await.is_err() {
                return;
            }

            let from = index % gateways.len();
            let to = (index + 2) % gateways.len();
            let cents = 1 + index as i64 % 9;

            if let Ok(gateway) = gateways[from].resolve().await {
                // No retry is needed: the sum of the wallets is the same whatever the outcome.
                let reply = gateway.transfer(format!("node-{}", to + 1), cents).await;
                let is_committed = reply.unwrap_or(false);
                if is_committed {
                    self.stats().transfers += 1;
                }
            }

            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Returns the next order for `node`, with a new ID.
    pub fn next_order(&self, node: usize) -> Option<Order> {
        let mut queue = self.queues[node].lock().ok()?;
        let mut order = queue.pop_front()?;
        queue.push_back(order.clone());

        order.id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Some(order)
    }

    async fn run_client(&self, node: usize) {
        let mut enabled = self.enabled.subscribe();
        while enabled.wait_for(|is_enabled| *is_enabled).await.is_ok() {
            // Increment before checking `enabled` again. A task that disables the load then either
            // sees this order in flight, or this client sees that the load is disabled.
            self.in_flight.fetch_add(1, Ordering::SeqCst);
            let order = if *enabled.borrow() {
                self.next_order(node)
            } else {
                None
            };
            let Some(order) = order else {
                self.in_flight.fetch_sub(1, Ordering::SeqCst);
                if *enabled.borrow() {
                    // The queue of this node is empty.
                    return;
                }
                continue;
            };

            let start = Instant::now();
            // The latency includes the refusals and the waits after them.
            while let OrderReply::RetryAfter(delay) = self.submit(node, &order, start).await {
                sleep(delay).await;
            }

            self.in_flight.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Submits `order` to `node` until it has finished or is known not to have started, and records
    /// the result. Its latency counts from `start`.
    pub async fn submit(&self, node: usize, order: &Order, start: Instant) -> OrderReply {
        let reply = submit_with_retry(order, &self.gateways[node]).await;

        let mut stats = self.stats();
        match reply {
            OrderReply::RetryAfter(_) => {
                stats.refused += 1;
                return reply;
            }
            OrderReply::Finished(SagaOutcome::Completed) => {
                stats.completed += 1;
                stats.reserved.quantity += order.quantity;
                stats.reserved.cents += order.cents;
            }
            OrderReply::Finished(SagaOutcome::Compensated) => stats.compensated += 1,
        }

        let latest_submit_time = &mut stats.last_finished_submit_time[node];
        *latest_submit_time = (*latest_submit_time).max(Some(start));

        let latency_us = start.elapsed().as_micros() as u64;
        stats.latency.saturating_record(latency_us);
        stats.recent_latency.saturating_record(latency_us);

        reply
    }
}

/// Submits `order` until its fate is known. After a request without a reply, the order may be
/// running, so a refusal of a later request proves nothing.
async fn submit_with_retry(order: &Order, gateway: &ReconnectingRef<GatewayMsg>) -> OrderReply {
    let mut may_have_started = false;
    loop {
        let mut delay = Duration::from_millis(100);
        if let Ok(actor) = gateway.resolve().await {
            match actor.order(order.clone()).timeout(REQUEST_TIMEOUT).await {
                Ok(OrderReply::RetryAfter(retry_after)) if may_have_started => delay = retry_after,
                Ok(reply) => return reply,
                Err(_) => may_have_started = true,
            }
        }

        sleep(delay).await;
    }
}
