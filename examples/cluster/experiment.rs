//! [`Trial`]: lets things go wrong, and checks what has to hold all the same.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use greenroom_protocols::replicated_log::LeaderInfo;
use tokio::time::Instant;

use crate::chaos::ScheduledFault;
use crate::dashboard::{Dashboard, DashboardState, NodeView};
use crate::deployment::{Deployment, WAIT_TIMEOUT};
use crate::fault::Fault;
use crate::load::LoadGenerator;
use crate::recovery::{MILESTONES, MilestoneTimes, RecoveryTimes};
use crate::status::NodeStatus;
use crate::totals::Totals;

/// The file with what was gone when all ended.
const TOTALS_FILE: &str = "books.json";

/// When a node is gone for so long, the others have to find out and to go on without it, and it is
/// gone until they do.
const LONG_FAULT_THRESHOLD: Duration = Duration::from_secs(10);

/// How often people are shown something new.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

pub struct Experiment {
    deployment: Deployment,
    pub load: Arc<LoadGenerator>,
    dashboard: Option<Dashboard>,
    /// What there was before.
    initial_totals: Totals,
    pub recovery_times: RecoveryTimes,
    /// Who has led which log, by terms.
    leaders: BTreeMap<(String, u64), String>,
    state: DashboardState,
    started_at: Instant,
    last_refresh: Instant,
}

impl Experiment {
    /// Begins once nothing is under way from before.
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
                return Err("there are orders from before without an end".into());
            }
            experiment.poll_status(REFRESH_INTERVAL).await?;
        }
        experiment.initial_totals = experiment.deployment.totals().await?;
        let totals_file = experiment.deployment.nodes.data_dir.join(TOTALS_FILE);
        if let Ok(bytes) = fs::read(&totals_file) {
            // They hold until something is sold.
            fs::remove_file(totals_file)?;
            let (saved, current): (Totals, _) =
                (serde_json::from_slice(&bytes)?, experiment.initial_totals);
            if (saved.reserved, saved.shipments) != (current.reserved, current.shipments) {
                return Err(format!("there is {current:?}, and was {saved:?}").into());
            }
            println!("all is as it was");
        }
        experiment.load.set_enabled(true);
        Ok(experiment)
    }

    /// Takes all troubles back, counts for the last time, notes that for who starts the nodes
    /// again, and lets them end.
    pub async fn finish(&mut self) -> Result<(), Box<dyn Error>> {
        self.deployment.clear_faults().await?;
        self.wait_quiescent().await?;
        if self.load.stats().completed == 0 {
            return Err("no order was sent".into());
        }
        let totals = serde_json::to_vec(&self.verify_totals().await?)?;
        fs::write(self.deployment.nodes.data_dir.join(TOTALS_FILE), totals)?;
        self.deployment
            .nodes
            .shutdown_nodes(0..self.deployment.gateways.len())
            .await
    }

    /// How many there are.
    pub fn node_count(&self) -> usize {
        self.deployment.gateways.len()
    }

    /// How many nodes run the next release.
    pub fn upgraded_count(&self) -> usize {
        self.deployment
            .statuses()
            .filter(|status| status.is_upgraded)
            .count()
    }

    /// What the nodes occupy, in MB.
    pub fn rss_mb(&self) -> Vec<u64> {
        let statuses = self.deployment.statuses();
        statuses
            .filter_map(|status| Some(status.rss_kb? / 1024))
            .collect()
    }

    /// Lets time pass, and people do what they want.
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
                    true => fault.to_string(),
                    false => format!("no more: {fault}"),
                });
                self.state.invariants_hold = None;
                self.deployment.set_fault(fault, active).await?;
                if self.deployment.active_faults.is_empty() {
                    self.verify_and_resume().await?;
                }
            }
        }
        Ok(())
    }

    /// Hears the next node, if one says something in that time, and shows people what is known.
    async fn poll_status(&mut self, timeout: Duration) -> Result<bool, Box<dyn Error>> {
        let sender = self
            .deployment
            .nodes
            .recv_status(timeout.min(REFRESH_INTERVAL))
            .await;
        let status = sender.and_then(|node| self.deployment.nodes.status(node));
        for (log, leader) in status.iter().flat_map(|report| &report.cluster.logs) {
            let Some(LeaderInfo { node, term }) = leader else {
                continue;
            };
            let entry = self.leaders.entry((log.clone(), *term));
            let recorded = entry.or_insert_with(|| node.clone());
            if recorded != node {
                return Err(
                    format!("{recorded} and {node} have both led {log} in term {term}").into(),
                );
            }
        }
        if self.last_refresh.elapsed() >= REFRESH_INTERVAL {
            self.refresh_dashboard();
        }
        Ok(sender.is_some())
    }

    /// Says what has happened.
    pub fn log_event(&mut self, message: &str) {
        println!("{}", self.record_event(message));
    }

    /// Shows it on the page alone.
    fn record_event(&mut self, message: &str) -> String {
        let line = format!(
            "{:6.1} s  {message}",
            self.started_at.elapsed().as_secs_f64()
        );
        self.state.events.insert(0, line.clone());
        self.state.events.truncate(100);
        line
    }

    /// Shows people what there is to see now.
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
            let shards = self
                .deployment
                .statuses()
                .map(|node_status| node_status.shard_count(&process.name));
            NodeView {
                name: process.name.clone(),
                fault: process.fault_label().to_owned(),
                seen_by: seen_by.len(),
                suspected_by: suspected_by.len(),
                is_leader: leader == Some(node),
                shards: shards.max().unwrap_or_default(),
                status: process.status.clone(),
            }
        });
        self.state.nodes = nodes.collect();
        self.state.faults.clone_from(&self.deployment.active_faults);
        self.state.uptime_secs = self.started_at.elapsed().as_secs_f64();
        let mut stats = self.load.stats();
        (self.state.completed, self.state.compensated) = (stats.completed, stats.compensated);
        [self.state.p50_ms, self.state.p99_ms] = stats.take_recent_percentiles();
        dashboard.state.send_replace(self.state.clone());
    }

    /// Lets one thing go wrong, says what came of it and after how long, and checks everything.
    pub async fn run_fault(&mut self, scheduled: ScheduledFault) -> Result<(), Box<dyn Error>> {
        let ScheduledFault {
            fault: trouble,
            duration: lasts,
        } = scheduled;
        // What nodes have said before does not count.
        while self.poll_status(Duration::ZERO).await? {}
        let (start, leader) = (Instant::now(), self.leader());
        let targets_leader = trouble.node.is_some() && trouble.node == leader;
        let is_node_loss = trouble.kind.is_node_loss();
        let required = [is_node_loss, is_node_loss && targets_leader, is_node_loss];
        let mut times = MilestoneTimes::default();
        self.state.invariants_hold = None;
        self.record_event(&trouble.to_string());
        self.deployment.set_fault(trouble, true).await?;
        while start.elapsed() < lasts
            || lasts >= LONG_FAULT_THRESHOLD && first_missing_milestone(&required, &times).is_some()
        {
            if start.elapsed() > lasts + WAIT_TIMEOUT {
                let missing = first_missing_milestone(&required, &times).unwrap_or_default();
                return Err(format!("{trouble}, and never: {missing}").into());
            }
            self.poll_status(REFRESH_INTERVAL / 5).await?;
            let reached = [
                self.is_detected_down(trouble),
                targets_leader && self.leader() != leader,
                self.load.has_progressed(start, trouble.node),
            ];
            for (time, is_reached) in times.iter_mut().zip(reached) {
                if is_reached && time.is_none() {
                    *time = Some(start.elapsed().as_secs_f64());
                }
            }
        }
        self.deployment.set_fault(trouble, false).await?;
        let recovery = self.verify_and_resume().await;
        let recovery = recovery.map_err(|error| format!("after {trouble}: {error}"))?;
        for (time, elapsed) in times.iter_mut().rev().zip(recovery.iter().rev()) {
            *time = Some(elapsed.as_secs_f64());
        }
        self.recovery_times.record(trouble.kind, times);
        let parts = MILESTONES
            .iter()
            .zip(times)
            .filter_map(|(milestone, elapsed)| {
                let elapsed = elapsed?;
                Some(format!("{milestone} after {elapsed:.1} s"))
            });
        let summary = parts.collect::<Vec<_>>().join(", ");
        let duration = lasts.as_secs_f64();
        self.log_event(&format!("{trouble}, for {duration:.1} s: {summary}"));
        Ok(())
    }

    /// The place of who leads the log of shards, or has led it last.
    fn leader(&self) -> Option<usize> {
        let log = |term| ("shards".to_owned(), term);
        let (_, leader) = self.leaders.range(log(0)..=log(u64::MAX)).next_back()?;
        let mut processes = self.deployment.nodes.nodes().iter();
        processes.position(|process| process.name == *leader)
    }

    /// Whether all others know that a node is gone.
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

    /// Waits until all is quiet, and looks whether everything is accounted for. Says how long it
    /// took until all nodes were there, and until each order had an end.
    pub async fn verify_and_resume(&mut self) -> Result<[Duration; 2], Box<dyn Error>> {
        let elapsed = self.wait_quiescent().await?;
        self.verify_totals().await?;
        self.load.set_enabled(true);
        Ok(elapsed)
    }

    /// Waits until all nodes are there, and then until each order has an end.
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
                    drop(self.poll_status(REFRESH_INTERVAL / 5).await?)
                }
                Some(_) => return Err("there are orders without an end".into()),
                None => return Err("the nodes do not find together again".into()),
            }
        }
    }

    /// What everybody has, which is what was sent.
    async fn verify_totals(&mut self) -> Result<Totals, Box<dyn Error>> {
        let totals = self.deployment.totals().await?;
        let expected = self.initial_totals.expected_after(&self.load.stats());
        self.state.invariants_hold = Some(totals == expected);
        if totals != expected {
            return Err(format!("there is {totals:?}, and has to be {expected:?}").into());
        }
        self.deployment.check_wallets().await?;
        Ok(totals)
    }
}

/// The first thing that has not come yet, of those that are awaited.
fn first_missing_milestone(required: &[bool], times: &MilestoneTimes) -> Option<&'static str> {
    let mut milestones = required.iter().zip(times).zip(MILESTONES);
    milestones.find_map(|((is_required, time), milestone)| {
        (*is_required && time.is_none()).then_some(milestone)
    })
}
