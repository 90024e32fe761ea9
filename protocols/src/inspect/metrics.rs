//! Protocol metrics through the `metrics` facade (feature `metrics`).

use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use greenroom::System;
use metrics::{Label, counter, describe_counter, describe_gauge, describe_histogram};
use metrics::{gauge, histogram};
use tokio::time::{MissedTickBehavior, interval};

use super::{ClusterInfo, Inspector, ReplicaInfo};

impl Inspector {
    /// Reports the state of the registered components to the installed `metrics` recorder every
    /// `period`, until `system` stops. Run it in one separate task, next to
    /// `System::report_metrics`. Pipelines report their own metrics.
    ///
    /// `docs/operations.md` in the repository lists the metrics, and `deploy/alerts.yml` has alert
    /// rules for them. Every metric has the label `system`. The values of other labels are fixed,
    /// or are the names under which components were registered.
    ///
    /// While a component is unresponsive, `greenroom_component_up` is 0 and its other metrics keep
    /// their last values. A final report is made when the system has stopped. A `period` below 1 ms
    /// is rounded up to 1 ms.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops the reporting.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom::System;
    /// use greenroom::remote::Node;
    /// use greenroom_protocols::inspect::Inspector;
    ///
    /// # fn report(system: System, node: &Node) {
    /// let inspector = Inspector::default().node(node);
    /// let period = Duration::from_secs(5);
    /// tokio::spawn(async move { inspector.report_metrics(&system, period).await });
    /// # }
    /// ```
    pub async fn report_metrics(&self, system: &System, period: Duration) {
        Self::report_metrics_with(|| self.clone(), system, period).await;
    }

    /// Like [`report_metrics`](Self::report_metrics), but calls `current` for the inspector of each
    /// report, so that components can be registered later.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops the reporting.
    pub async fn report_metrics_with(
        current: impl Fn() -> Self,
        system: &System,
        period: Duration,
    ) {
        let mut tick = interval(period.max(Duration::from_millis(1)));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut terminated = pin!(system.terminated());
        let labels = Labels(vec![Label::new("system", system.name().to_owned())]);
        // The latest state of each replica, from which the new histogram samples are derived.
        let mut previous = ClusterInfo::default().replicas;
        loop {
            let next = pin!(tick.tick());
            let is_terminated = matches!(select(&mut terminated, next).await, Either::Left(_));
            let inspector = current();
            let info = inspector.snapshot().await;
            for (component, _) in &inspector.0 {
                labels.with("component", component).gauge(
                    "greenroom_component_up",
                    "Whether the component answered the latest query.",
                    !info.unresponsive.contains(component),
                );
            }
            report_node(&labels, &info);
            report_leaders(&labels, &info);
            report_shards(&labels, &info);
            report_sagas(&labels, &info);
            report_transactions(&labels, &info);
            report_statistics(&labels, &info);
            for (name, replica) in info.replicas {
                let labels = labels.with("group", &name);
                let previous = previous.entry(name).or_default();
                report_replica(&labels, &replica);
                report_fsyncs(&labels, &replica, previous);
                *previous = replica;
            }
            if is_terminated {
                return;
            }
        }
    }
}

/// The labels of a series.
struct Labels(Vec<Label>);

impl Labels {
    fn with(&self, key: &'static str, value: &str) -> Self {
        Self([&self.0[..], &[Label::new(key, value.to_owned())]].concat())
    }

    fn gauge(&self, name: &'static str, help: &'static str, value: impl Into<f64>) {
        describe_gauge!(name, help);
        gauge!(name, self.0.clone()).set(value.into());
    }

    fn counter(&self, name: &'static str, help: &'static str, value: u64) {
        describe_counter!(name, help);
        counter!(name, self.0.clone()).absolute(value);
    }
}

fn report_statistics(labels: &Labels, info: &ClusterInfo) {
    for (name, samples) in info.statistics.values().flatten() {
        let labels = labels.with("name", name).0;
        for sample in samples {
            let (metric, help) = (sample.name.clone(), sample.help.clone());
            if metric.ends_with("_total") {
                describe_counter!(metric.clone(), help);
                counter!(metric, labels.clone()).absolute(sample.value);
            } else {
                describe_gauge!(metric.clone(), help);
                gauge!(metric, labels.clone()).set(sample.value as f64);
            }
        }
    }
}

fn report_node(labels: &Labels, info: &ClusterInfo) {
    // A membership that answers lists at least this node.
    if !info.members.is_empty() {
        for state in ["alive", "suspect"] {
            let members = info.members.values().filter(|member| *member == state);
            labels.with("state", state).gauge(
                "greenroom_members",
                "Cluster members, including this node, by gossip state.",
                members.count() as f64,
            );
        }
    }
    for (state, count) in &info.peers {
        labels.with("state", state).gauge(
            "greenroom_peers",
            "Peers of this node, by connection state.",
            *count as f64,
        );
    }
    if let Some(certificate) = &info.certificate {
        labels.gauge(
            "greenroom_certificate_not_before_timestamp_seconds",
            "Unix time from which the node's certificate chain is valid.",
            certificate.not_before as f64,
        );
        labels.gauge(
            "greenroom_certificate_expiry_timestamp_seconds",
            "Unix time at which the node's certificate chain expires.",
            certificate.not_after as f64,
        );
    }
}

fn report_leaders(labels: &Labels, info: &ClusterInfo) {
    for (name, leader) in &info.logs {
        let labels = labels.with("group", name);
        labels.gauge(
            "greenroom_raft_has_leader",
            "Whether this replica knows a leader.",
            leader.is_some(),
        );
        // Other backends reveal their term only through their leader.
        let term = info.replicas.get(name).map(|replica| replica.term);
        if let Some(term) = term.or_else(|| Some(leader.as_ref()?.term)) {
            labels.gauge("greenroom_raft_term", "The current term.", term as f64);
        }
    }
}

fn report_replica(labels: &Labels, replica: &ReplicaInfo) {
    labels.gauge(
        "greenroom_raft_is_leader",
        "Whether this replica is the leader.",
        replica.is_leader,
    );
    labels.gauge(
        "greenroom_raft_commit_index",
        "The last entry that this replica knows to be committed.",
        replica.commit_index as f64,
    );
    labels.gauge(
        "greenroom_raft_applied_index",
        "The last entry that this replica has applied.",
        replica.applied_index as f64,
    );
    labels.gauge(
        "greenroom_raft_max_follower_lag_entries",
        "Entries that the slowest follower has not acknowledged. 0 except on the leader.",
        *replica.follower_lag.values().max().unwrap_or(&0) as f64,
    );
    labels.counter(
        "greenroom_raft_elections_total",
        "Terms in which this replica has been the leader or learned of one.",
        replica.elections,
    );
}

/// Records each write since `previous` with the mean latency of the new writes in its bucket. The
/// count and the sum are then exact, and quantiles are within a factor of two.
fn report_fsyncs(labels: &Labels, replica: &ReplicaInfo, previous: &ReplicaInfo) {
    let name = "greenroom_raft_fsync_duration_seconds";
    describe_histogram!(name, "Time until a journal write is durable.");
    let histogram = histogram!(name, labels.0.clone());
    for (bound, bucket) in &replica.fsync_latency {
        let before = previous.fsync_latency.get(bound).copied();
        let before = before.unwrap_or_default();
        let count = bucket.count.saturating_sub(before.count);
        if count > 0 {
            let seconds = bucket.total_micros.saturating_sub(before.total_micros) as f64 / 1e6;
            histogram.record_many(seconds / count as f64, count as usize);
        }
    }
}

fn report_shards(labels: &Labels, info: &ClusterInfo) {
    for (name, owners) in &info.shards {
        let labels = labels.with("group", name);
        labels.gauge(
            "greenroom_shards",
            "Shards in the sharding group.",
            owners.len() as f64,
        );
        labels.gauge(
            "greenroom_shards_unassigned",
            "Shards for which this node knows no owner.",
            owners.iter().filter(|owner| owner.is_none()).count() as f64,
        );
    }
    for (name, count) in &info.local_shards {
        labels.with("group", name).gauge(
            "greenroom_shards_local",
            "Shards that this node owns.",
            *count as f64,
        );
    }
}

fn report_sagas(labels: &Labels, info: &ClusterInfo) {
    for (name, sagas) in &info.sagas {
        let labels = labels.with("orchestrator", name);
        labels.gauge(
            "greenroom_sagas_in_flight",
            "Sagas that have not finished.",
            sagas.in_flight as f64,
        );
        labels.gauge(
            "greenroom_sagas_stuck",
            "Sagas that need an operator: a compensation failed, or they are suspended.",
            sagas.stuck.len() as f64,
        );
        for (outcome, count) in [
            ("completed", sagas.completed),
            ("compensated", sagas.compensated),
        ] {
            labels.with("outcome", outcome).counter(
                "greenroom_sagas_finished_total",
                "Sagas that have finished, by outcome.",
                count,
            );
        }
        labels.counter(
            "greenroom_sagas_throttled_total",
            "Requests that waited for finished sagas to be archived.",
            sagas.throttled,
        );
        let Some(admission) = sagas.admission else {
            continue;
        };
        labels.gauge(
            "greenroom_sagas_concurrency_limit",
            "The number of sagas that this node submits at a time.",
            admission.limit as f64,
        );
        labels.gauge(
            "greenroom_sagas_queued",
            "Calls that wait to submit a saga.",
            admission.queued as f64,
        );
        labels.counter(
            "greenroom_sagas_refused_total",
            "Calls that were refused because of overload.",
            admission.refused,
        );
    }
}

fn report_transactions(labels: &Labels, info: &ClusterInfo) {
    for (name, outcomes) in &info.transactions {
        for (outcome, count) in [
            ("committed", outcomes.committed),
            ("aborted", outcomes.aborted),
            ("unknown", outcomes.unknown),
        ] {
            labels
                .with("coordinator", name)
                .with("outcome", outcome)
                .counter(
                    "greenroom_transactions_total",
                    "Transactions of this coordinator, by the outcome that the caller received.",
                    count,
                );
        }
    }
    for (name, count) in &info.in_doubt {
        labels.with("participant", name).gauge(
            "greenroom_transactions_in_doubt",
            "Prepared transactions that await the coordinator's decision.",
            *count as f64,
        );
    }
    for (name, millis) in &info.in_doubt_max_age_millis {
        labels.with("participant", name).gauge(
            "greenroom_transactions_in_doubt_max_age_seconds",
            "How long the oldest transaction has been in doubt, or 0.",
            *millis as f64 / 1e3,
        );
    }
}
