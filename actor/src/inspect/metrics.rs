//! Metrics through the `metrics` facade (feature `metrics`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use metrics::{counter, describe_counter, describe_gauge, gauge};
use tokio::task::coop::consume_budget;
use tokio::time::{MissedTickBehavior, interval};

use super::snapshot::children;
use crate::system::System;
use crate::tree::flag;

/// The name and help text of each counter.
const COUNTERS: [(&str, &str); 7] = [
    (
        "greenroom_messages_handled_total",
        "Messages that actors have handled.",
    ),
    ("greenroom_actor_failures_total", "Failures of actors."),
    ("greenroom_actor_restarts_total", "Restarts of actors."),
    (
        "greenroom_actors_spawned_total",
        "Actors that have been spawned.",
    ),
    (
        "greenroom_slow_handlers_total",
        "Reports of a blocked thread or of a slow handler.",
    ),
    (
        "greenroom_actor_limit_refusals_total",
        "Timers, tasks and streams that were refused because their actor was at its limit.",
    ),
    (
        "greenroom_dead_letters_total",
        "Messages that were not handled, by reason.",
    ),
];

/// The name and help text of each gauge.
const GAUGES: [(&str, &str); 5] = [
    ("greenroom_actors", "Actors that are alive."),
    (
        "greenroom_actors_restarting",
        "Actors that have failed and have not started again yet.",
    ),
    (
        "greenroom_actors_abandoned",
        "Abandoned actors that are still running.",
    ),
    (
        "greenroom_mailbox_depth",
        "Messages queued in all mailboxes.",
    ),
    (
        "greenroom_mailbox_max_utilization_ratio",
        "Utilization of the fullest mailbox, from 0 to 1.",
    ),
];

#[cfg(feature = "metrics")]
impl System {
    /// Reports this system's metrics to the installed `metrics` recorder every `period`, until the
    /// system stops. Run it in a separate task.
    ///
    /// Counters:
    ///
    /// - `greenroom_messages_handled_total`
    /// - `greenroom_actor_failures_total`
    /// - `greenroom_actor_restarts_total`
    /// - `greenroom_actors_spawned_total`
    /// - `greenroom_slow_handlers_total`
    /// - `greenroom_actor_limit_refusals_total`
    /// - `greenroom_dead_letters_total`, with the label `reason`
    ///
    /// Gauges:
    ///
    /// - `greenroom_actors`: spawned actors that are still alive.
    /// - `greenroom_actors_restarting`: actors that have failed and have not started again yet.
    /// - `greenroom_actors_abandoned`: actors that were abandoned because their handlers do not
    ///   yield, and that are still running.
    /// - `greenroom_mailbox_depth`: messages queued in all mailboxes.
    /// - `greenroom_mailbox_max_utilization_ratio`: utilization of the fullest mailbox, from 0 to
    ///   1.
    ///
    /// With the `remote` feature, for streams between nodes:
    ///
    /// - `greenroom_streams_active`, a gauge
    /// - `greenroom_stream_items_sent_total`
    /// - `greenroom_stream_failures_total`
    ///
    /// Every metric has the label `system`. There is no per-actor label, because its cardinality
    /// would be unbounded.
    ///
    /// A final report is made when the system has stopped. A `period` below 1 ms is rounded up to 1
    /// ms.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops the reporting.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::System;
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let system = System::new("shop");
    /// let reporter = system.clone();
    /// tokio::spawn(async move { reporter.report_metrics(Duration::from_secs(10)).await });
    /// # system.shutdown().await?;
    /// # Ok(()) }
    /// ```
    pub async fn report_metrics(&self, period: Duration) {
        self.report_metrics_boxed(period).await
    }

    fn report_metrics_boxed(&self, period: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut tick = interval(period.max(Duration::from_millis(1)));
            tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

            let terminated = self.terminated();
            let mut terminated = std::pin::pin!(terminated);
            loop {
                let next = std::pin::pin!(tick.tick());
                let is_terminated = matches!(
                    futures::future::select(&mut terminated, next).await,
                    futures::future::Either::Left(_)
                );
                report(self).await;

                if is_terminated {
                    return;
                }
            }
        })
    }
}

/// Statistics aggregated over the live actors of a system.
#[derive(Default)]
struct LiveTotals {
    actors: u64,
    restarting: u64,
    handled: u64,
    failed: u64,
    restarts: u64,
    queued: u64,
    /// The utilization of the fullest mailbox, from 0 to 1.
    max_utilization: f64,
}

impl LiveTotals {
    /// Visits every actor, yielding periodically because there may be a million of them.
    async fn collect(system: &System) -> Self {
        let mut live = Self::default();
        let mut stack = vec![Arc::clone(system.root())];
        while let Some(cell) = stack.pop() {
            consume_budget().await;
            stack.extend(children(&*cell));

            let stats = &cell.header().stats;
            let (len, capacity) = cell.len_and_capacity();

            live.actors += 1;
            live.restarting += u64::from(cell.header().has_flag(flag::RECOVERING));
            live.handled += stats.handled.load(Ordering::Relaxed);
            live.failed += u64::from(stats.failed.load(Ordering::Relaxed));
            live.restarts += u64::from(stats.restarts.load(Ordering::Relaxed));
            live.queued += len as u64;
            live.max_utilization = live.max_utilization.max(len as f64 / capacity as f64);
        }

        live
    }
}

/// Gives the help texts to the recorder. Each report does so, because the recorder may be new.
fn describe() {
    for (name, help) in COUNTERS {
        describe_counter!(name, help);
    }
    for (name, help) in GAUGES {
        describe_gauge!(name, help);
    }
}

async fn report(system: &System) {
    describe();

    let environment = system.environment();
    let system_name = environment.name.clone();

    // Read before walking the tree, so that an actor that terminates during the walk is counted
    // late rather than twice.
    let totals = &environment.totals;

    let handled = totals.handled.load(Ordering::Acquire);
    let failed = totals.failed.load(Ordering::Acquire);
    let restarts = totals.restarts.load(Ordering::Acquire);

    let live = LiveTotals::collect(system).await;
    let abandoned = environment.abandoned.lock().len();

    let counters = [
        ("greenroom_messages_handled_total", handled + live.handled),
        ("greenroom_actor_failures_total", failed + live.failed),
        ("greenroom_actor_restarts_total", restarts + live.restarts),
        (
            "greenroom_actors_spawned_total",
            totals.spawned.load(Ordering::Relaxed),
        ),
        (
            "greenroom_slow_handlers_total",
            environment.watchdog.reports.load(Ordering::Relaxed),
        ),
        (
            "greenroom_actor_limit_refusals_total",
            totals.limit_refusals.load(Ordering::Relaxed),
        ),
    ];
    for (name, count) in counters {
        counter!(name, "system" => system_name.clone()).absolute(count);
    }

    for (reason, count) in environment.dead_letters.counts().by_reason() {
        let name = "greenroom_dead_letters_total";
        counter!(name, "system" => system_name.clone(), "reason" => reason).absolute(count);
    }

    let gauges = [
        // Exclude the root, which represents the system itself.
        ("greenroom_actors", live.actors.saturating_sub(1) as f64),
        ("greenroom_actors_restarting", live.restarting as f64),
        ("greenroom_actors_abandoned", abandoned as f64),
        ("greenroom_mailbox_depth", live.queued as f64),
        (
            "greenroom_mailbox_max_utilization_ratio",
            live.max_utilization,
        ),
    ];
    for (name, value) in gauges {
        gauge!(name, "system" => system_name.clone()).set(value);
    }

    #[cfg(feature = "remote")]
    report_streams(&totals.streams, &system_name);
}

#[cfg(feature = "remote")]
fn report_streams(streams: &crate::environment::StreamTotals, system_name: &str) {
    let counters = [
        (
            "greenroom_stream_items_sent_total",
            "Stream items sent to other nodes.",
            &streams.items_sent,
        ),
        (
            "greenroom_stream_failures_total",
            "Streams from other nodes that ended with an error.",
            &streams.failures,
        ),
    ];
    for (name, help, total) in counters {
        describe_counter!(name, help);
        counter!(name, "system" => system_name.to_owned()).absolute(total.load(Ordering::Relaxed));
    }

    let name = "greenroom_streams_active";
    let active = streams.active.load(Ordering::Relaxed);
    describe_gauge!(name, "Streams that this node serves to other nodes.");
    gauge!(name, "system" => system_name.to_owned()).set(active as f64);
}
