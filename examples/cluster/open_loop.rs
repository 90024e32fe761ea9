//! Open-loop load: orders are sent on a fixed schedule, whether or not earlier ones have finished.
//!
//! Latency counts from the scheduled time, so a stall of the cluster or of this process raises it
//! instead of lowering the load (no coordinated omission).

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hdrhistogram::Histogram;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::chart;
use crate::deployment::WAIT_TIMEOUT;
use crate::experiment::Experiment;
use crate::gateway::OrderReply;
use crate::load::{LoadGenerator, REQUEST_TIMEOUT, histogram};

/// The most orders without a reply. Orders beyond it are counted as unsent, which bounds memory.
const MAX_OUTSTANDING: usize = 10_000;

const TICK: Duration = Duration::from_millis(1);

/// The reply to one order, and its timing.
struct TimedReply {
    reply: OrderReply,
    /// The time from the start of the measurement until the order was due.
    scheduled: Duration,
    latency: Duration,
}

/// The results at one rate.
pub struct Measurement {
    /// Orders per second in the schedule.
    pub rate: u32,
    duration: Duration,
    /// Orders that finished while the load lasted, and within the client's timeout.
    good: u64,
    refused: u64,
    unsent: u64,
    /// Latency of all orders that finished, however late, in microseconds.
    latency: Histogram<u64>,
    refusal_latency: Histogram<u64>,
}

impl Measurement {
    pub fn goodput(&self) -> f64 {
        self.per_second(self.good)
    }

    pub fn refusal_rate(&self) -> f64 {
        self.per_second(self.refused)
    }

    pub fn latency_ms(&self, quantile: f64) -> f64 {
        self.latency.value_at_quantile(quantile) as f64 / 1e3
    }

    fn per_second(&self, count: u64) -> f64 {
        count as f64 / self.duration.as_secs_f64()
    }

    fn record(&mut self, timed: &TimedReply) {
        let latency_us = timed.latency.as_micros() as u64;
        match timed.reply {
            OrderReply::RetryAfter(_) => {
                self.refused += 1;
                self.refusal_latency.saturating_record(latency_us);
            }
            OrderReply::Finished(_) => {
                let finished_after = timed.scheduled + timed.latency;
                if timed.latency <= REQUEST_TIMEOUT && finished_after <= self.duration {
                    self.good += 1;
                }
                self.latency.saturating_record(latency_us);
            }
        }
    }
}

/// Offers each of `rates` for `duration`, and prints a table. The invariants are checked after each
/// rate, which also shows that no refused order has run.
pub async fn sweep(
    experiment: &mut Experiment,
    rates: &[u32],
    duration: Duration,
    chart_file: Option<PathBuf>,
) -> Result<(), Box<dyn Error>> {
    if duration.is_zero() {
        return Err("--rate needs --seconds of at least 1".into());
    }

    println!("offered/s  goodput/s  refused/s   unsent/s     p50 ms     p99 ms  refusal p99 ms");

    let mut measurements = Vec::new();
    let nodes = experiment.node_count();
    for &rate in rates {
        let load = Arc::clone(&experiment.load);
        let limit = duration.saturating_add(WAIT_TIMEOUT);
        let measurement = tokio::select! {
            biased;
            result = offer(&load, nodes, rate, duration) => result?,
            result = experiment.run_for(limit) => {
                result?;
                return Err("timed out waiting for in-flight orders to finish".into());
            }
        };

        println!(
            "{rate:9} {:10.0} {:10.0} {:10.0} {:10.0} {:10.0} {:15.0}",
            measurement.goodput(),
            measurement.refusal_rate(),
            measurement.per_second(measurement.unsent),
            measurement.latency_ms(0.5),
            measurement.latency_ms(0.99),
            measurement.refusal_latency.value_at_quantile(0.99) as f64 / 1e3,
        );

        measurements.push(measurement);
        experiment.verify_and_resume().await?;
    }

    if let Some(file) = chart_file {
        measurements.sort_by_key(|measurement| measurement.rate);
        fs::write(&file, chart::render(&measurements))
            .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    }

    Ok(())
}

/// Sends `rate` orders per second to the nodes in turn, and then waits for all replies.
async fn offer(
    load: &Arc<LoadGenerator>,
    nodes: usize,
    rate: u32,
    duration: Duration,
) -> Result<Measurement, Box<dyn Error>> {
    let mut measurement = Measurement {
        rate,
        duration,
        good: 0,
        refused: 0,
        unsent: 0,
        latency: histogram(),
        refusal_latency: histogram(),
    };

    let start = Instant::now();
    let mut next = 0;
    let mut outstanding = JoinSet::new();
    loop {
        while let Some(reply) = outstanding.try_join_next() {
            measurement.record(&reply?);
        }

        let elapsed = start.elapsed().min(duration);
        let due = (elapsed.as_secs_f64() * f64::from(rate)) as u64;
        while next < due && outstanding.len() < MAX_OUTSTANDING {
            let scheduled = Duration::from_secs_f64(next as f64 / f64::from(rate));
            let load = Arc::clone(load);
            let node = next as usize % nodes;

            // With fewer orders in the file than nodes, some nodes have none of their own.
            let order = load
                .next_order(node)
                .or_else(|| load.next_order(0))
                .ok_or("there are no orders")?;

            outstanding.spawn(async move {
                let due_at = start + scheduled;
                let reply = load.submit(node, &order, due_at).await;
                TimedReply {
                    reply,
                    scheduled,
                    latency: due_at.elapsed(),
                }
            });
            next += 1;
        }

        // Skip the orders that were due while too many were outstanding.
        measurement.unsent += due - next;
        next = due;

        if elapsed == duration {
            break;
        }

        sleep(TICK).await;
    }

    while let Some(reply) = outstanding.join_next().await {
        measurement.record(&reply?);
    }

    Ok(measurement)
}
