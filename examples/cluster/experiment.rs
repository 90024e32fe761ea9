//! Injects faults under load, measures recovery and checks the invariants.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use greenroom::replicated_log::LeaderInfo;
use tokio::time::Instant;

use crate::chaos::ScheduledFault;
use crate::dashboard::{Dashboard, DashboardState, NodeView, Sample};
use crate::deployment::{Deployment, WAIT_TIMEOUT};
use crate::fault::Fault;
use crate::load::LoadGenerator;
use crate::recovery::{MILESTONES, MilestoneTimes, RecoveryTimes};
use crate::status::NodeStatus;
use crate::totals::Totals;

/// Stores the totals at shutdown, so that the next run can verify that no state was lost.
const TOTALS_FILE: &str = "totals.json";

/// A node-loss fault of at least this duration is cleared only after the other nodes have detected
/// the failure and resumed processing orders.
const LONG_FAULT_THRESHOLD: Duration = Duration::from_secs(10);

/// Interval between dashboard updates.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

pub struct Experiment {
    deployment: Deployment,
    pub load: Arc<LoadGenerator>,
    dashboard: Option<Dashboard>,
    /// The totals before this run submitted any order.
    initial_totals: Totals,
    pub recovery_times: RecoveryTimes,
    /// The leader observed for each log and term.
    leaders: BTreeMap<(String, u64), String>,
    state: DashboardState,
    started_at: Instant,
    last_refresh: Instant,
}

impl Experiment {
    /// Waits for the orders and transactions of a previous run to finish, verifies the totals which
    /// that run saved, and enables the load.
    pub async fn start(
        deployment: Deployment,
        load: Arc<LoadGenerator>,
        dashboard: Option<Dashboard>,
    ) -> Result<Self, Box<dyn Error>> {
        let mut experiment = Self {
            deployment,
            load,
            dashboard,
            initial_totals: Totals::default(),
            recovery_times: RecoveryTimes::default(),
            leaders: BTreeMap::new(),
            state: DashboardState::default(),
            started_at: Instant::now(),
            last_refresh: Instant::now(),
        };

        while !experiment.deployment.statuses().all(NodeStatus::is_idle) {
            if experiment.started_at.elapsed() > WAIT_TIMEOUT {
                return Err("timed out waiting for the previous run's orders to finish".into());
            }
            experiment.poll_status(REFRESH_INTERVAL).await?;
        }

        experiment.initial_totals = experiment.deployment.totals().await?;
        let totals_file = experiment.deployment.nodes.data_dir.join(TOTALS_FILE);
        if let Ok(bytes) = fs::read(&totals_file) {
            // The saved totals become stale with the first new order.
            fs::remove_file(totals_file)?;
            let saved: Totals = serde_json::from_slice(&bytes)?;
            let current = experiment.initial_totals;
            if (saved.reserved, saved.shipments) != (current.reserved, current.shipments) {
                return Err(format!(
                    "totals changed across restart: saved {saved:?}, got {current:?}"
                )
                .into());
            }

            println!("recovered totals match the previous run");
        }

        experiment.load.set_enabled(true);
        Ok(experiment)
    }

    /// Clears all faults, checks the invariants, saves the totals for the next run and shuts down
    /// the nodes.
    pub async fn finish(&mut self) -> Result<(), Box<dyn Error>> {
        self.deployment.clear_faults().await?;
        self.wait_quiescent().await?;

        if self.load.stats().completed == 0 {
            return Err("no order completed during the run".into());
        }

        let totals = serde_json::to_vec(&self.verify_totals().await?)?;
        fs::write(self.deployment.nodes.data_dir.join(TOTALS_FILE), totals)?;
        self.deployment
            .nodes
            .shutdown_nodes(0..self.deployment.gateways.len())
            .await
    }

    /// Returns the number of nodes in the deployment.
    pub fn node_count(&self) -> usize {
        self.deployment.gateways.len()
    }

    /// Returns the number of nodes that run the new release.
    pub fn upgraded_count(&self) -> usize {
        self.deployment
            .statuses()
            .filter(|status| status.is_upgraded)
            .count()
    }

    /// Returns the resident set size of each running node, in MB.
    pub fn rss_mb(&self) -> Vec<u64> {
        let statuses = self.deployment.statuses();
        statuses
            .filter_map(|status| Some(status.rss_kb? / 1024))
            .collect()
    }

    /// Runs for `duration`, applying fault requests from the dashboard.
    pub async fn run_for(&mut self, duration: Duration) -> Result<(), Box<dyn Error>> {
        let deadline = Instant::now() + duration;
        while Instant::now() < deadline {
            self.poll_status(deadline - Instant::now()).await?;
            let request = self
                .dashboard
                .as_mut()
                .and_then(Dashboard::try_recv_fault_request);

            if let Some((fault, active)) = request {
                self.log_event(&match active {
                    true => format!("fault injected: {fault}"),
                    false => format!("fault cleared: {fault}"),
                });
                self.state.invariants_hold = None;
                self.deployment.set_fault(fault, active).await?;

                if self.deployment.active_faults.is_empty() {
                    self.log_event("checking the invariants; further faults wait for the result");
                    self.verify_and_resume().await?;
                }
            }
        }

        Ok(())
    }

    /// Waits up to `timeout` for a status report, and refreshes the dashboard if an update is due.
    /// Returns whether a report arrived. Fails if it shows a second leader for the same log and
    /// term.
    async fn poll_status(&mut self, timeout: Duration) -> Result<bool, Box<dyn Error>> {
        let sender = self
            .deployment
            .nodes
            .recv_status(timeout.min(REFRESH_INTERVAL))
            .await;

        let status = sender.and_then(|node| self.deployment.nodes.status(node));
        for (log, leader) in status.iter().flat_map(|report| &report.cluster.logs) {
            let Some(LeaderInfo { node, term, .. }) = leader else {
                continue;
            };

            let entry = self.leaders.entry((log.clone(), *term));
            let recorded = entry.or_insert_with(|| node.clone());
            if recorded != node {
                return Err(format!(
                    "two leaders of log {log:?} in term {term}: {recorded} and {node}"
                )
                .into());
            }
        }

        if self.last_refresh.elapsed() >= REFRESH_INTERVAL {
            self.refresh_dashboard();
        }

        Ok(sender.is_some())
    }

    /// Prints an event and adds it to the dashboard.
    pub fn log_event(&mut self, message: &str) {
        println!("{}", self.record_event(message));
    }

    /// Adds an event to the dashboard and returns the timestamped line.
    fn record_event(&mut self, message: &str) -> String {
        let line = format!(
            "{:6.1} s  {message}",
            self.started_at.elapsed().as_secs_f64()
        );
        self.state.events.insert(0, line.clone());
        self.state.events.truncate(100);

        line
    }

    /// Publishes the current state to the dashboard, if there is one.
    pub fn refresh_dashboard(&mut self) {
        self.last_refresh = Instant::now();
        let Some(dashboard) = &self.dashboard else {
            return;
        };

        let leader = self.leader();
        let processes = self.deployment.nodes.nodes().iter().enumerate();
        let nodes = processes.map(|(node, process)| {
            let others = self.deployment.nodes.nodes().iter().enumerate();
            let others = others.filter(|(other, _)| *other != node);

            let others = others.filter_map(|(_, other)| other.status.as_ref());
            let states = others.filter_map(|status| status.cluster.members.get(&process.name));
            let (seen_by, suspected_by): (Vec<_>, Vec<_>) =
                states.partition(|member_state| *member_state == "alive");
            NodeView {
                name: process.name.clone(),
                fault: process.fault_label().to_owned(),
                seen_by: seen_by.len(),
                suspected_by: suspected_by.len(),
                is_leader: leader == Some(node),
                status: process.status.clone(),
            }
        });

        self.state.nodes = nodes.collect();
        self.state.faults.clone_from(&self.deployment.active_faults);
        let mut stats = self.load.stats();
        self.state.completed = stats.completed;
        self.state.compensated = stats.compensated;
        [self.state.p50_ms, self.state.p99_ms] = stats.take_recent_percentiles();

        self.state.history.push(Sample {
            uptime_secs: self.started_at.elapsed().as_secs_f64(),
            finished: stats.completed + stats.compensated,
            p50_ms: self.state.p50_ms,
            p99_ms: self.state.p99_ms,
        });

        dashboard.state.send_replace(self.state.clone());
    }

    /// Injects one fault, clears it after its duration, checks the invariants and logs the recovery
    /// times.
    pub async fn run_fault(&mut self, scheduled: ScheduledFault) -> Result<(), Box<dyn Error>> {
        let ScheduledFault { fault, duration } = scheduled;
        // Drain the status reports that predate the fault.
        while self.poll_status(Duration::ZERO).await? {}
        let start = Instant::now();
        let leader = self.leader();
        let targets_leader = fault.node.is_some() && fault.node == leader;
        let is_node_loss = fault.kind.is_node_loss();
        let required = [is_node_loss, is_node_loss && targets_leader, is_node_loss];
        let mut times = MilestoneTimes::default();
        self.state.invariants_hold = None;

        self.record_event(&format!("fault injected: {fault}"));
        self.deployment.set_fault(fault, true).await?;

        while start.elapsed() < duration
            || duration >= LONG_FAULT_THRESHOLD
                && first_missing_milestone(&required, &times).is_some()
        {
            if start.elapsed() > duration + WAIT_TIMEOUT {
                let missing = first_missing_milestone(&required, &times).unwrap_or_default();
                return Err(format!("{fault}: timed out waiting for milestone {missing:?}").into());
            }

            self.poll_status(REFRESH_INTERVAL / 5).await?;
            let reached = [
                self.is_detected_down(fault),
                targets_leader && self.leader() != leader,
                self.load.has_progressed(start, fault.node),
            ];

            for (time, is_reached) in times.iter_mut().zip(reached) {
                if is_reached && time.is_none() {
                    *time = Some(start.elapsed().as_secs_f64());
                }
            }
        }

        self.deployment.set_fault(fault, false).await?;
        let recovery = self.verify_and_resume().await;
        let recovery =
            recovery.map_err(|error| format!("recovery from {fault} failed: {error}"))?;
        for (time, elapsed) in times.iter_mut().rev().zip(recovery.iter().rev()) {
            *time = Some(elapsed.as_secs_f64());
        }

        self.recovery_times.record(fault.kind, times);
        let parts = MILESTONES
            .iter()
            .zip(times)
            .filter_map(|(milestone, elapsed)| {
                let elapsed = elapsed?;
                Some(format!("{milestone} after {elapsed:.1} s"))
            });

        let summary = parts.collect::<Vec<_>>().join(", ");
        let seconds = duration.as_secs_f64();
        self.log_event(&format!("{fault} for {seconds:.1} s: {summary}"));
        Ok(())
    }

    /// Returns the index of the most recently observed leader of the shard log.
    fn leader(&self) -> Option<usize> {
        let log = |term| ("greenroom.shards".to_owned(), term);
        let (_, leader) = self.leaders.range(log(0)..=log(u64::MAX)).next_back()?;
        let mut processes = self.deployment.nodes.nodes().iter();
        processes.position(|process| process.name == *leader)
    }

    /// Returns whether all other nodes have removed the target of `fault` from their membership.
    fn is_detected_down(&self, fault: Fault) -> bool {
        let processes = self.deployment.nodes.nodes();
        let lost_node = fault.node.filter(|_| fault.kind.is_node_loss());
        let Some(lost_node) = lost_node.map(|lost_node| &processes[lost_node].name) else {
            return false;
        };

        let others = processes
            .iter()
            .filter(|process| process.name != *lost_node);
        let mut others = others.filter_map(|process| process.status.as_ref());
        others.all(|status| !status.cluster.members.contains_key(lost_node))
    }

    /// Waits for quiescence, checks the invariants and resumes the load. Returns the time until the
    /// cluster converged and the time until the orders were drained.
    pub async fn verify_and_resume(&mut self) -> Result<[Duration; 2], Box<dyn Error>> {
        let elapsed = self.wait_quiescent().await?;
        self.verify_totals().await?;
        self.load.set_enabled(true);
        Ok(elapsed)
    }

    /// Waits for the cluster to converge, then stops the load and drains the in-flight orders.
    /// Returns the time from the call until each of the two.
    async fn wait_quiescent(&mut self) -> Result<[Duration; 2], Box<dyn Error>> {
        let start = Instant::now();
        self.state.invariants_hold = None;

        let mut converged_after = None;
        loop {
            let is_converged = self.deployment.is_converged();
            self.load.set_enabled(!is_converged);
            converged_after =
                is_converged.then(|| converged_after.unwrap_or_else(|| start.elapsed()));

            match converged_after {
                Some(elapsed) if self.load.is_idle() => return Ok([elapsed, start.elapsed()]),
                _ if start.elapsed() < WAIT_TIMEOUT => {
                    self.poll_status(REFRESH_INTERVAL / 5).await?;
                }
                Some(_) => return Err("timed out waiting for in-flight orders to finish".into()),
                None => return Err("timed out waiting for the cluster to converge".into()),
            }
        }
    }

    /// Checks that the totals match the completed orders and that the sum of the wallets is
    /// unchanged. Returns the totals.
    async fn verify_totals(&mut self) -> Result<Totals, Box<dyn Error>> {
        let totals = self.deployment.totals().await?;
        let expected = self.initial_totals.expected_after(&self.load.stats());
        self.state.invariants_hold = Some(totals == expected);

        if totals != expected {
            return Err(
                format!("invariant violated: expected {expected:?}, got {totals:?}").into(),
            );
        }

        self.deployment.check_wallets().await?;
        Ok(totals)
    }
}

/// Returns the first required milestone that has not been reached.
fn first_missing_milestone(required: &[bool], times: &MilestoneTimes) -> Option<&'static str> {
    let mut milestones = required.iter().zip(times).zip(MILESTONES);
    milestones.find_map(|((is_required, time), milestone)| {
        (*is_required && time.is_none()).then_some(milestone)
    })
}
