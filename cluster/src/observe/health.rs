//! Runs the health checks of a node, and makes its shards follow the result.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use futures::future::join_all;
use greenroom_durable::inspect::{Sample, Statistics};
use greenroom_protocols::Health;
use greenroom_protocols::host::HealthTracker;
use greenroom_protocols::sharding::{Intake, Sharding};
use greenroom_resilience::logging;
use tokio::time::{Instant, sleep_until};

use super::links::{Links, NO_LEASE};
use super::probation;
use crate::cluster::{Cluster, Inner};

pub(crate) fn start_health_checks(cluster: &Cluster) {
    let statistics = HealthStatistics(Arc::downgrade(&cluster.0));
    cluster
        .registry()
        .inspect(|inspector| inspector.statistics("node", &statistics));

    let tasks = cluster.tasks();
    tasks.spawn("health checks", run_checks(cluster.clone()));
    tasks.spawn("probation", probation::run(cluster.clone()));
    tasks.spawn("shard weight", update_sharding(cluster.clone()));
}

async fn run_checks(cluster: Cluster) {
    let health = &cluster.registry().health;
    let config = health.config;
    let mut tracker = HealthTracker::new(config.failure_duration, config.recovery_duration);
    let mut links = Links::default();

    let mut checked_at = Instant::now();
    let mut next = checked_at + config.interval;
    let mut slow_until = checked_at;
    loop {
        sleep_until(next).await;
        next = Instant::now() + config.interval;
        let checks = join_all(health.checks().into_iter().map(|check| check())).await;

        // A shutdown hands the work over in its own order.
        if cluster.is_shutting_down() {
            return;
        }

        let mut problems: Vec<_> = checks.into_iter().flatten().collect();
        let mut is_isolated = false;
        let mut lacks_only_lease = false;
        let mut broken_links = None;
        let sharding = cluster.backend().sharding();
        if let Some(sharding) = sharding {
            let isolation = links.check_isolation(sharding, cluster.backend().registered_peers());
            is_isolated = isolation.is_some();
            problems.extend(isolation);

            if let Some(broken) = links.check_owners(sharding, cluster.node().name()) {
                if broken.gives_way {
                    problems.push(broken.problem.clone());
                }
                broken_links = Some(broken.problem);
            }

            if !sharding.has_lease() && sharding.granted_lease().is_some() {
                lacks_only_lease = problems.is_empty();
                problems.push(NO_LEASE.to_owned());
            }
        }

        if sharding.is_some_and(|sharding| !sharding.has_healthy_node()) {
            tracker.forget_relapses();
        }

        // A node that was paused has checked nothing in that time.
        let elapsed = checked_at.elapsed().min(config.interval + config.timeout);
        checked_at = Instant::now();
        let tracked = tracker.record(elapsed, problems.is_empty());

        if cluster.backend().log_write_latency() > config.max_disk_latency {
            // The disks of the other voters may recover later.
            slow_until = checked_at + config.recovery_duration;
        }

        if let Some(sharding) = sharding {
            sharding.set_log_slow(tracked != Health::Healthy && checked_at < slow_until);
        }

        let checked = if is_isolated {
            Health::Withdrawn
        } else {
            tracked
        };

        let node = cluster.node().name();
        health.update(|status| {
            let was_impaired = status.checked < Health::Suspect;
            let is_impaired = checked < Health::Suspect;
            if is_impaired && !was_impaired {
                status.impairments += 1;
                let problems = problems.join("; ");
                logging::warn!(node, problems, "the node is impaired");
            } else if was_impaired && !is_impaired {
                logging::info!(node, "the node passes its health checks again");
            }

            status.checked = checked;
            status.problems = problems;
            status.lacks_only_lease = lacks_only_lease;
            status.broken_links = broken_links;
        });
    }
}

/// Keeps the intake, the weight and the health of the shard region up to date.
async fn update_sharding(cluster: Cluster) {
    let Ok(services) = cluster.services().await else {
        return;
    };

    let health = &cluster.registry().health;
    let sharding = services.sharding;
    let mut current_intake = Intake::Open;
    let mut current_weight = 0;
    let mut current_health = Health::Healthy;

    while !cluster.is_shutting_down() {
        let status = health.status();

        // Before the weight, with which the node could be given shards.
        let intake = if status.has_passed_probation {
            Intake::Open
        } else {
            Intake::Probation
        };
        if intake != current_intake {
            sharding.set_intake(intake).await;
            current_intake = intake;
        }

        let weight = if status.takes_shards() {
            cluster.0.config.weight
        } else {
            0
        };
        if weight != current_weight {
            sharding.set_weight(weight).await;
            current_weight = weight;
        }

        let shard_health = status.for_shards();
        if shard_health != current_health {
            sharding.set_health(shard_health).await;
            current_health = shard_health;
        }

        health.changed.notified().await;
    }
}

/// A weak reference, because the node owns its inspector.
#[derive(Clone)]
struct HealthStatistics(Weak<Inner>);

impl Statistics for HealthStatistics {
    const KIND: &'static str = "health";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let cluster = Cluster(self.0.upgrade()?);
        let status = cluster.registry().health.status();
        let offset = cluster.backend().sharding().map(Sharding::clock_offset);

        let members = cluster.membership().members().await.ok()?;
        let mut missing_voters = BTreeSet::from_iter(cluster.backend().current_voters().await);
        for member in &members {
            missing_voters.remove(&member.id.name);
        }

        Some(vec![
            Sample::new(
                "greenroom_voters_missing",
                "The voters that this node does not know as running members.",
                missing_voters.len() as u64,
            ),
            Sample::new(
                "greenroom_node_impaired",
                "Whether the node has a lasting problem, and offers its work to healthy nodes.",
                (status.checked < Health::Suspect).into(),
            ),
            Sample::new(
                "greenroom_node_impairments_total",
                "How often the node has become impaired.",
                status.impairments,
            ),
            Sample::new(
                "greenroom_clock_offset_seconds",
                "How far the node's wall clock is from that of most nodes.",
                offset.unwrap_or_default().as_secs(),
            ),
        ])
    }
}
