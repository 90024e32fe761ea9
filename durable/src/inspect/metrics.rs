//! Protocol metrics through the `metrics` facade (feature `metrics`).

use std::pin::pin;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use greenroom::System;
use greenroom_protocols::internal::samples;
use metrics::{
    Label, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use tokio::time::{MissedTickBehavior, interval};

use super::{ClusterInfo, Inspector, ReplicaInfo, Sample};

#[cfg(feature = "metrics")]
impl Inspector {
    /// Reports the state of the registered components to the installed `metrics` recorder every
    /// `period`, until `system` stops. Run it in one separate task, next to
    /// `System::report_metrics`. Pipelines report their own metrics.
    ///
    /// `docs/metrics.md` in the repository lists the metrics, and `deploy/alerts.yml` has alert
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
    /// use greenroom::unstable::inspect::Inspector;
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
        current: impl Fn() -> Self + Sync,
        system: &System,
        period: Duration,
    ) {
        Self::report_metrics_boxed(&current, system, period).await;
    }

    fn report_metrics_boxed<'a>(
        current: &'a (dyn Fn() -> Self + Sync),
        system: &'a System,
        period: Duration,
    ) -> BoxFuture<'a, ()> {
        Box::pin(Self::run_reporter(current, system, period))
    }

    async fn run_reporter(current: &(dyn Fn() -> Self + Sync), system: &System, period: Duration) {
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

            for (component, _) in &inspector.collectors {
                labels.with("component", component).report(samples! {
                    /// Whether the component answered the latest query.
                    "greenroom_component_up" => !info.unresponsive.contains(component),
                });
            }

            report_node(&labels, &info);
            report_leaders(&labels, &info);
            report_shards(&labels, &info);
            report_sagas(&labels, &info);
            report_transactions(&labels, &info);

            previous.retain(|name, _| {
                let is_registered = info.replicas.contains_key(name)
                    || info.unresponsive.contains(&format!("logs.{name}"));
                if !is_registered {
                    report_removed_log(&labels, name);
                }

                is_registered
            });

            for (name, samples) in info.statistics.into_values().flatten() {
                labels.with("name", &name).report(samples);
            }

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

    /// Reports each sample as a counter or a gauge, according to its name.
    fn report(&self, samples: Vec<Sample>) {
        for sample in samples {
            let Sample {
                name,
                help,
                value,
                label,
                ..
            } = sample;

            let mut labels = self.0.clone();
            labels.extend(label.map(|(key, value)| Label::new(key, value)));

            if name.ends_with("_total") {
                describe_counter!(name.clone(), help);
                counter!(name, labels).absolute(value);
            } else {
                describe_gauge!(name.clone(), help);
                gauge!(name, labels).set(value as f64);
            }
        }
    }
}

fn report_node(labels: &Labels, info: &ClusterInfo) {
    // A membership that answers lists at least this node.
    if !info.members.is_empty() {
        for state in ["alive", "suspect"] {
            let members = info.members.values().filter(|member| *member == state);
            labels.with("state", state).report(samples! {
                /// Cluster members, including this node, by gossip state.
                "greenroom_members" => members.count(),
            });
        }
    }

    for (state, count) in &info.peers {
        labels.with("state", state).report(samples! {
            /// Peers of this node, by connection state.
            "greenroom_peers" => *count,
        });
    }

    if let Some(certificate) = &info.certificate {
        labels.report(samples! {
            /// Unix time from which the node's certificate chain is valid.
            "greenroom_certificate_not_before_timestamp_seconds" => certificate.not_before,
            /// Unix time at which the node's certificate chain expires.
            "greenroom_certificate_expiry_timestamp_seconds" => certificate.not_after,
        });
    }
}

fn report_leaders(labels: &Labels, info: &ClusterInfo) {
    for (name, leader) in &info.logs {
        let labels = labels.with("group", name);
        labels.report(samples! {
            /// Whether this replica knows a leader.
            "greenroom_raft_has_leader" => leader.is_some(),
        });

        // Other backends reveal their term only through their leader.
        let term = info.replicas.get(name).map(|replica| replica.term);
        if let Some(term) = term.or_else(|| Some(leader.as_ref()?.term)) {
            labels.report(samples! {
                /// The current term.
                "greenroom_raft_term" => term,
            });
        }
    }
}

/// Overwrites the last values of a replica that has left, on which alerts would keep firing.
fn report_removed_log(labels: &Labels, name: &str) {
    let component = labels.with("component", &format!("logs.{name}"));
    gauge!("greenroom_component_up", component.0).set(f64::NAN);

    let labels = labels.with("group", name).0;
    gauge!("greenroom_raft_has_leader", labels.clone()).set(f64::NAN);
    gauge!("greenroom_raft_is_leader", labels.clone()).set(0.0);
    gauge!("greenroom_raft_throttling", labels.clone()).set(0.0);
    gauge!("greenroom_raft_damaged", labels.clone()).set(0.0);
    gauge!("greenroom_raft_max_follower_lag_entries", labels).set(0.0);
}

fn report_replica(labels: &Labels, replica: &ReplicaInfo) {
    let max_lag = *replica.follower_lag.values().max().unwrap_or(&0);
    labels.report(samples! {
        /// Whether this replica is the leader.
        "greenroom_raft_is_leader" => replica.is_leader,
        /// The last entry that this replica knows to be committed.
        "greenroom_raft_commit_index" => replica.commit_index,
        /// The last entry that this replica has applied.
        "greenroom_raft_applied_index" => replica.applied_index,
        /// Entries that the slowest follower has not acknowledged. 0 except on the leader.
        "greenroom_raft_max_follower_lag_entries" => max_lag,
        /// Whether this leader slows proposals down, so that a follower can catch up.
        "greenroom_raft_throttling" => replica.is_throttling,
        /// Terms in which this replica has been the leader or learned of one.
        "greenroom_raft_elections_total" => replica.elections,
        /// Whether a file of this replica is damaged, and has not been repaired yet.
        "greenroom_raft_damaged" => replica.is_damaged,
        /// Damaged states that this replica has replaced with that of another voter.
        "greenroom_raft_repairs_total" => replica.repairs,
        /// Bytes of this replica's files that were compared with their checksums.
        "greenroom_raft_verified_bytes_total" => replica.verified_bytes,
    });
}

/// Records each write since `previous` with the mean latency of the new writes in its bucket. The
/// count and the sum are then exact, and quantiles are within a factor of two.
fn report_fsyncs(labels: &Labels, replica: &ReplicaInfo, previous: &ReplicaInfo) {
    let name = "greenroom_raft_fsync_duration_seconds";
    describe_histogram!(name, "Time until a journal write is durable.");

    let histogram = histogram!(name, labels.0.clone());
    for (bound, bucket) in &replica.fsync_latency {
        let before = previous
            .fsync_latency
            .get(bound)
            .copied()
            .unwrap_or_default();
        let count = bucket.count.saturating_sub(before.count);
        if count > 0 {
            let seconds = bucket.total_micros.saturating_sub(before.total_micros) as f64 / 1e6;
            histogram.record_many(seconds / count as f64, count as usize);
        }
    }
}

fn report_shards(labels: &Labels, info: &ClusterInfo) {
    for (name, owners) in &info.shards {
        let labels = labels.with("name", name);
        labels.report(samples! {
            /// Shards of the actor type.
            "greenroom_shards" => owners.len(),
            /// Shards for which this node knows no owner.
            "greenroom_shards_unassigned" => owners.iter().filter(|owner| owner.is_none()).count(),
        });
    }

    for (name, count) in &info.local_shards {
        labels.with("name", name).report(samples! {
            /// Shards that this node owns.
            "greenroom_shards_local" => *count,
        });
    }
}

fn report_sagas(labels: &Labels, info: &ClusterInfo) {
    for (name, sagas) in &info.sagas {
        let labels = labels.with("orchestrator", name);
        labels.report(samples! {
            /// Sagas that have not finished, except those that only wait.
            "greenroom_sagas_in_flight" => sagas.in_flight,
            /// Sagas that only sleep or wait for signals.
            "greenroom_sagas_waiting" => sagas.waiting,
            /// Sagas that need an operator: a compensation failed, or they are suspended.
            "greenroom_sagas_stuck" => sagas.stuck.len(),
        });

        for (outcome, count) in [
            ("completed", sagas.completed),
            ("compensated", sagas.compensated),
        ] {
            labels.with("outcome", outcome).report(samples! {
                /// Sagas that have finished, by outcome.
                "greenroom_sagas_finished_total" => count,
            });
        }

        let admission = sagas.admission;
        labels.report(samples! {
            /// Requests and timers that were refused because too many sagas were in flight.
            "greenroom_sagas_throttled_total" => sagas.throttled,
            /// Attempts of steps and compensations that have failed or were refused.
            "greenroom_sagas_failed_attempts_total" => sagas.failed_attempts,
            /// The number of sagas that this node submits at a time.
            "greenroom_sagas_concurrency_limit" => admission.limit,
            /// Calls that wait to submit a saga.
            "greenroom_sagas_queued" => admission.queued,
            /// Calls that were refused because of overload.
            "greenroom_sagas_refused_total" => admission.refused,
        });
    }
}

fn report_transactions(labels: &Labels, info: &ClusterInfo) {
    for (name, outcomes) in &info.transactions {
        for (outcome, count) in [
            ("committed", outcomes.committed),
            ("aborted", outcomes.aborted),
            ("unknown", outcomes.unknown),
        ] {
            let labels = labels.with("coordinator", name);
            labels.with("outcome", outcome).report(samples! {
                /// Transactions of this coordinator, by the outcome that the caller received.
                "greenroom_transactions_total" => count,
            });
        }
    }

    for (name, count) in &info.in_doubt {
        labels.with("participant", name).report(samples! {
            /// Prepared transactions that await the coordinator's decision.
            "greenroom_transactions_in_doubt" => *count,
        });
    }

    // A sample cannot hold a fraction.
    for (participant, millis) in &info.in_doubt_max_age_millis {
        let name = "greenroom_transactions_in_doubt_max_age_seconds";
        describe_gauge!(
            name,
            "How long the oldest transaction has been in doubt, or 0."
        );
        gauge!(name, labels.with("participant", participant).0).set(*millis as f64 / 1e3);
    }
}
