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
use crate::fault::{Fault, FaultAction};
use crate::load::LoadGenerator;
use crate::recovery::{Milestone, MilestoneTimes, RecoveryTimes};
use crate::status::NodeStatus;
use crate::totals::Totals;

/// Stores the totals at shutdown, so that the next run can verify that no state was lost.
const TOTALS_FILE: &str = "totals.json";

/// A node-loss fault of at least this duration is cleared only after the other nodes have detected
/// the failure and resumed processing orders.
const LONG_FAULT_THRESHOLD: Duration = Duration::from_secs(10);

/// Interval between dashboard updates.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// The age at which the report of a node no longer counts. It sends four per second.
const MAX_REPORT_AGE: Duration = Duration::from_millis(1_500);

/// The number of recent events that the dashboard shows.
const MAX_EVENTS: usize = 100;

/// The time from the start of a wait for quiescence until each of its two stages.
pub struct Quiescence {
    converged_after: Duration,
    drained_after: Duration,
}

pub struct Experiment {
    deployment: Deployment,
    pub load: Arc<LoadGenerator>,
    dashboard: Option<Dashboard>,
    /// The totals before this run submitted any order.
    initial_totals: Totals,
    pub recovery_times: RecoveryTimes,
    /// The leader observed for each log and term.
    leaders: BTreeMap<(String, u64), String>,
    /// When each node has last reported its status.
    reported_at: BTreeMap<usize, Instant>,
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
            reported_at: BTreeMap::new(),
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
            // The bank's state is not persisted, so its payments are not compared.
            if saved.reserved != current.reserved || saved.shipments != current.shipments {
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

        let totals = self.verify_totals().await?;
        let totals_file = self.deployment.nodes.data_dir.join(TOTALS_FILE);
        fs::write(totals_file, serde_json::to_vec(&totals)?)?;

        let all_nodes = 0..self.node_count();
        self.deployment.shutdown_nodes(all_nodes).await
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
        self.deployment
            .statuses()
            .filter_map(|status| Some(status.rss_kb? / 1024))
            .collect()
    }

    /// Runs for `duration`, applying fault requests from the dashboard.
    pub async fn run_for(&mut self, duration: Duration) -> Result<(), Box<dyn Error>> {
        let deadline = Instant::now() + duration;
        while Instant::now() < deadline {
            self.poll_status(deadline - Instant::now()).await?;

            if let Some(dashboard) = &mut self.dashboard
                && let Some((fault, action)) = dashboard.try_recv_fault_request()
            {
                self.handle_fault_request(fault, action).await?;
            }
        }

        Ok(())
    }

    /// Injects or clears `fault`, and checks the invariants if no fault remains.
    async fn handle_fault_request(
        &mut self,
        fault: Fault,
        action: FaultAction,
    ) -> Result<(), Box<dyn Error>> {
        match action {
            FaultAction::Inject => self.log_event(&format!("fault injected: {fault}")),
            FaultAction::Clear => self.log_event(&format!("fault cleared: {fault}")),
        }
        self.state.invariants_hold = None;
        self.deployment.set_fault(fault, action).await?;
        self.refresh_dashboard();

        if self.deployment.active_faults.is_empty() {
            self.log_event("checking the invariants; further faults wait for the result");
            self.verify_and_resume().await?;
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

        self.reported_at
            .extend(sender.map(|node| (node, Instant::now())));
        let status = sender.and_then(|node| self.deployment.nodes.status(node));
        for (log, leader) in status.iter().flat_map(|report| &report.cluster.logs) {
            let Some(LeaderInfo { node, term, .. }) = leader else {
                continue;
            };

            let recorded = self
                .leaders
                .entry((log.clone(), *term))
                .or_insert_with(|| node.clone());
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
        let line = self.record_event(message);
        println!("{line}");
    }

    /// Adds an event to the dashboard and returns the timestamped line.
    fn record_event(&mut self, message: &str) -> String {
        let uptime_secs = self.started_at.elapsed().as_secs_f64();
        let line = format!("{uptime_secs:6.1} s  {message}");

        self.state.events.insert(0, line.clone());
        self.state.events.truncate(MAX_EVENTS);
        line
    }

    /// Publishes the current state to the dashboard, if there is one.
    pub fn refresh_dashboard(&mut self) {
        self.last_refresh = Instant::now();
        let Some(dashboard) = &self.dashboard else {
            return;
        };

        self.state.nodes = (0..self.node_count())
            .map(|node| self.node_view(node))
            .collect();
        self.state.is_read_only = dashboard.is_read_only;
        self.state.faults.clone_from(&self.deployment.active_faults);

        let mut stats = self.load.stats();
        self.state.completed = stats.completed;
        self.state.compensated = stats.compensated;
        let [p50_ms, p99_ms] = stats.take_recent_percentiles();
        self.state.p50_ms = p50_ms;
        self.state.p99_ms = p99_ms;

        self.state.history.push(Sample {
            uptime_secs: self.started_at.elapsed().as_secs_f64(),
            finished: stats.completed + stats.compensated,
            p50_ms,
            p99_ms,
        });

        dashboard.state.send_replace(self.state.clone());
    }

    /// Returns what the dashboard shows about `node`.
    fn node_view(&self, node: usize) -> NodeView {
        let process = &self.deployment.nodes.nodes()[node];

        let mut seen_by = 0;
        let mut suspected_by = 0;
        let others = (0..self.node_count()).filter(|other| *other != node);
        for status in others.filter_map(|other| self.current_status(other)) {
            match status.cluster.members.get(&process.name) {
                Some(member_state) if member_state == "alive" => seen_by += 1,
                Some(_) => suspected_by += 1,
                None => {}
            }
        }

        NodeView {
            name: process.name.clone(),
            fault: self.deployment.fault_label(node).to_owned(),
            seen_by,
            suspected_by,
            is_leader: self.leader() == Some(node) && self.claims_leadership(node),
            status: process.status.clone(),
        }
    }

    /// Returns the status of `node`, unless it has ended or fallen silent.
    fn current_status(&self, node: usize) -> Option<&NodeStatus> {
        self.deployment.nodes.pid(node)?;
        let is_current = self.reported_at.get(&node)?.elapsed() < MAX_REPORT_AGE;
        self.deployment.nodes.status(node).filter(|_| is_current)
    }

    /// Returns whether `node` still says that it leads. The others name a leader that they have
    /// lost for a while.
    fn claims_leadership(&self, node: usize) -> bool {
        let name = &self.deployment.nodes.nodes()[node].name;
        let logs = self.current_status(node).map(|status| &status.cluster.logs);
        let mut leaders = logs.into_iter().flat_map(BTreeMap::values).flatten();
        leaders.any(|leader| leader.node == *name)
    }

    /// Returns the latest status of each running node other than `excluded`.
    fn statuses_except(&self, excluded: usize) -> impl Iterator<Item = &NodeStatus> {
        (0..self.node_count())
            .filter(move |&node| node != excluded)
            .filter_map(|node| self.deployment.nodes.status(node))
    }

    /// Injects one fault, clears it after its duration, checks the invariants and logs the recovery
    /// times.
    pub async fn run_fault(&mut self, scheduled: ScheduledFault) -> Result<(), Box<dyn Error>> {
        let ScheduledFault { fault, duration } = scheduled;

        // Drain the status reports that predate the fault.
        while self.poll_status(Duration::ZERO).await? {}

        let mut times = self.inject_and_observe(fault, duration).await?;

        self.deployment.set_fault(fault, FaultAction::Clear).await?;
        let quiescence = self
            .verify_and_resume()
            .await
            .map_err(|error| format!("recovery from {fault} failed: {error}"))?;
        times.insert(Milestone::ClusterConverged, quiescence.converged_after);
        times.insert(Milestone::OrdersDrained, quiescence.drained_after);

        let summary = times
            .iter()
            .map(|(milestone, time)| {
                format!("{} after {:.1} s", milestone.name(), time.as_secs_f64())
            })
            .collect::<Vec<_>>()
            .join(", ");
        let seconds = duration.as_secs_f64();
        self.log_event(&format!("{fault} for {seconds:.1} s: {summary}"));

        self.recovery_times.record(fault.kind, times);
        Ok(())
    }

    /// Injects `fault` and waits until it is due to be cleared. Returns the milestones that were
    /// reached in the meantime.
    async fn inject_and_observe(
        &mut self,
        fault: Fault,
        duration: Duration,
    ) -> Result<MilestoneTimes, Box<dyn Error>> {
        use Milestone::{FailureDetected, LeaderElected, OrdersResumed};

        let start = Instant::now();
        let leader = self.leader();
        let targets_leader = fault.node.is_some() && fault.node == leader;
        let required: &[Milestone] = if !fault.kind.is_node_loss() {
            &[]
        } else if targets_leader {
            &[FailureDetected, LeaderElected, OrdersResumed]
        } else {
            &[FailureDetected, OrdersResumed]
        };

        self.state.invariants_hold = None;
        self.record_event(&format!("fault injected: {fault}"));
        self.deployment
            .set_fault(fault, FaultAction::Inject)
            .await?;

        let mut times = MilestoneTimes::new();
        loop {
            let missing = required
                .iter()
                .find(|milestone| !times.contains_key(milestone));
            let is_extended = duration >= LONG_FAULT_THRESHOLD && missing.is_some();
            if start.elapsed() >= duration && !is_extended {
                return Ok(times);
            }

            if start.elapsed() > duration + WAIT_TIMEOUT {
                let name = missing.map_or("", |milestone| milestone.name());
                return Err(format!("{fault}: timed out waiting for milestone {name:?}").into());
            }

            self.poll_status(REFRESH_INTERVAL / 5).await?;

            for (milestone, is_reached) in [
                (FailureDetected, self.is_detected_down(fault)),
                (LeaderElected, targets_leader && self.leader() != leader),
                (OrdersResumed, self.load.has_progressed(start, fault.node)),
            ] {
                if is_reached {
                    times.entry(milestone).or_insert_with(|| start.elapsed());
                }
            }
        }
    }

    /// Returns the index of the most recently observed leader of the shard log.
    fn leader(&self) -> Option<usize> {
        let key = |term| ("greenroom.shards".to_owned(), term);
        let (_, leader) = self.leaders.range(key(0)..=key(u64::MAX)).next_back()?;

        let processes = self.deployment.nodes.nodes();
        processes.iter().position(|process| process.name == *leader)
    }

    /// Returns whether all other nodes have removed the target of `fault` from their membership.
    fn is_detected_down(&self, fault: Fault) -> bool {
        let Some(target) = fault.node else {
            return false;
        };
        if !fault.kind.is_node_loss() {
            return false;
        }

        let name = &self.deployment.nodes.nodes()[target].name;
        self.statuses_except(target)
            .all(|status| !status.cluster.members.contains_key(name))
    }

    /// Waits for quiescence, checks the invariants and resumes the load.
    pub async fn verify_and_resume(&mut self) -> Result<Quiescence, Box<dyn Error>> {
        let quiescence = self.wait_quiescent().await?;
        self.verify_totals().await?;
        self.load.set_enabled(true);
        Ok(quiescence)
    }

    /// Waits for the cluster to converge, then stops the load and drains the in-flight orders.
    async fn wait_quiescent(&mut self) -> Result<Quiescence, Box<dyn Error>> {
        let start = Instant::now();
        self.state.invariants_hold = None;

        let mut converged_after = None;
        loop {
            let is_converged = self.deployment.is_converged();
            self.load.set_enabled(!is_converged);
            if !is_converged {
                converged_after = None;
            } else if converged_after.is_none() {
                converged_after = Some(start.elapsed());
            }

            if let Some(converged_after) = converged_after
                && self.load.is_idle()
            {
                return Ok(Quiescence {
                    converged_after,
                    drained_after: start.elapsed(),
                });
            }

            if start.elapsed() >= WAIT_TIMEOUT {
                let message = if is_converged {
                    "timed out waiting for in-flight orders to finish"
                } else {
                    "timed out waiting for the cluster to converge"
                };
                return Err(message.into());
            }

            self.poll_status(REFRESH_INTERVAL / 5).await?;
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
