//! Metrics through the `metrics` facade (feature `metrics`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metrics::{counter, gauge};
use tokio::task::coop::consume_budget;
use tokio::time::{MissedTickBehavior, interval};

use super::snapshot::children;
use crate::system::System;

impl System {
    /// Reports metrics of this system at each interval, to whatever recorder the program has
    /// installed, until the system has stopped. Call it in a task of its own.
    ///
    /// Counters: `greenroom_messages_handled_total`, `greenroom_actor_failures_total`,
    /// `greenroom_actor_restarts_total`, `greenroom_actors_spawned_total`,
    /// `greenroom_dead_letters_total` (label `reason`). Gauges: `greenroom_actors` (alive, of those
    /// spawned), `greenroom_actors_abandoned` (given up on, as their handlers do not yield, and
    /// still running), `greenroom_mailbox_depth` (of all mailboxes together),
    /// `greenroom_mailbox_max_utilization_ratio` (of the fullest, from 0 to 1). All have the label
    /// `system`. Actors are not told apart: their number is not bounded, that of time series has to
    /// be.
    ///
    /// The last report comes when the system has stopped. An interval of less than a millisecond is
    /// one.
    ///
    /// # Cancel safety
    ///
    /// Dropped, it reports no more.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::System;
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let system = System::new("shop");
    /// let own = system.clone();
    /// tokio::spawn(async move { own.report_metrics(Duration::from_secs(10)).await });
    /// # system.shutdown().await?;
    /// # Ok(()) }
    /// ```
    pub async fn report_metrics(&self, period: Duration) {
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
    }
}

/// What all actors of a system sum up to.
#[derive(Default)]
struct LiveTotals {
    actors: u64,
    handled: u64,
    failed: u64,
    restarts: u64,
    queued: u64,
    /// How full the fullest mailbox is.
    max_utilization: f64,
}

impl LiveTotals {
    /// Looks at one actor after the other, and lets others run meanwhile: there may be a million.
    async fn collect(system: &System) -> Self {
        let mut live = Self::default();
        let mut stack = vec![Arc::clone(system.root())];
        while let Some(cell) = stack.pop() {
            consume_budget().await;
            stack.extend(children(&*cell));
            let stats = &cell.header().stats;
            let (len, capacity) = cell.len_and_capacity();
            live.actors += 1;
            live.handled += stats.handled.load(Ordering::Relaxed);
            live.failed += u64::from(stats.failed.load(Ordering::Relaxed));
            live.restarts += u64::from(stats.restarts.load(Ordering::Relaxed));
            live.queued += len as u64;
            live.max_utilization = live.max_utilization.max(len as f64 / capacity as f64);
        }
        live
    }
}

async fn report(system: &System) {
    let environment = system.environment();
    let system_name = environment.name.clone();
    // Before the tree is looked at: an actor that ends meanwhile is counted late, not twice.
    let totals = &environment.totals;
    let [handled, failed, restarts] = [&totals.handled, &totals.failed, &totals.restarts]
        .map(|total| total.load(Ordering::Acquire));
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
    ];
    for (name, count) in counters {
        counter!(name, "system" => system_name.clone()).absolute(count);
    }
    for (reason, count) in environment.dead_letters.counts().by_reason() {
        let name = "greenroom_dead_letters_total";
        counter!(name, "system" => system_name.clone(), "reason" => reason).absolute(count);
    }
    let gauges = [
        // The root is the system itself.
        ("greenroom_actors", live.actors.saturating_sub(1) as f64),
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
}
