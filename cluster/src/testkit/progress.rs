//! The check that a cluster finishes its work once the faults have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use greenroom::Failure;
use tokio::time::{sleep, timeout};

use super::late::LateRequests;
use super::nodes::Nodes;
use crate::cluster::Cluster;
use crate::components::ClusterExt;

/// The time between two checks. The state is spread over all components, which have no common
/// event to wait for.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The most unfinished items that a failure lists.
const ITEMS_SHOWN: usize = 10;

/// How long a late request stays held once everything else has finished, counted from when it was
/// sent. That outlasts the default timeout of a call, and each further second costs CPU time.
const MAX_AWAITED_LATENESS: Duration = Duration::from_secs(6);

impl Nodes {
    /// Heals all faults, and waits until nothing is unfinished.
    pub(super) async fn settle(&self, limit: Duration) {
        self.heal_all();
        let mut unfinished = vec!["no node answers".to_owned()];

        // A periodic timer is always about to be due, so only earlier ticks count.
        let mut timers_due_by = None;
        let wait = async {
            loop {
                // First, because a request that arrives during the check can cause more work.
                let late = self.late_requests();
                unfinished = match self.unfinished(&mut timers_due_by).await {
                    Ok(unfinished) if unfinished.is_empty() => self.unrecovered().await,
                    Ok(unfinished) => unfinished,
                    Err(error) => vec![format!("the cluster cannot be read: {error:#}")],
                };

                if unfinished.is_empty() {
                    if late.is_empty() {
                        return;
                    }

                    for (description, requests) in late {
                        requests.release(MAX_AWAITED_LATENESS.min(limit / 2));
                        unfinished.push(description);
                    }
                }

                sleep(CHECK_INTERVAL).await;
            }
        };

        if timeout(limit, wait).await.is_err() {
            if unfinished.len() > ITEMS_SHOWN {
                let more = unfinished.split_off(ITEMS_SHOWN).len();
                unfinished.push(format!("and {more} more"));
            }

            let unfinished = unfinished.join("\n  ");
            panic!("the cluster has not settled {limit:?} after the last fault:\n  {unfinished}");
        }
    }

    /// Describes and returns the held requests of each node and service that has any.
    fn late_requests(&self) -> Vec<(String, LateRequests)> {
        let hosts = self.hosts().iter().map(|host| {
            let description = format!("an attempt of {} is late", host.name);
            (description, host.late.clone())
        });
        let services = self.deployment.services.iter().map(|service| {
            let description = format!("a call to {} is late", service.name());
            (description, service.late())
        });

        hosts
            .chain(services)
            .filter(|(_, requests)| !requests.is_empty())
            .collect()
    }

    async fn unfinished(&self, due_by: &mut Option<SystemTime>) -> Result<Vec<String>, Failure> {
        let mut unfinished = Vec::new();
        let mut clusters = Vec::new();
        for host in self.hosts() {
            let Some((cluster, _)) = host.application() else {
                unfinished.push(format!("{} has not finished its setup", host.name));
                continue;
            };

            if let Err(error) = cluster.readiness().await {
                unfinished.push(format!("{}: {error}", host.name));
            }

            clusters.push(cluster);
        }

        unfinished.extend(unowned_shards(&clusters));
        if !unfinished.is_empty() {
            return Ok(unfinished);
        }

        let Some(first) = clusters.first() else {
            return Ok(unfinished);
        };

        let due_by = *due_by.get_or_insert_with(|| first.system().wall_time());
        let runtimes = clusters.iter().filter_map(Cluster::started_entity_runtime);
        unfinished.extend(runtimes.flat_map(|runtime| runtime.unfinished(due_by)));

        // Nodes can run different saga types.
        let all_sagas: BTreeMap<_, _> = clusters.iter().flat_map(Cluster::all_sagas).collect();
        for (name, sagas) in all_sagas {
            let running = sagas.in_flight().await?.into_iter();
            unfinished.extend(running.map(|saga| format!("saga {name}/{} is running", saga.id)));
        }

        unfinished.extend(self.monitor.missing_singletons());

        for service in &self.deployment.services {
            if service.has_delayed_request() {
                unfinished.push(format!("a request to {} is delayed", service.name()));
            }
        }

        let store = first.backend().embedded_store().await?;
        self.monitor.check_store(&store).await?;
        Ok(unfinished)
    }
}

/// Describes the actor types that have a shard between two owners. No node knows of its timers,
/// messages and tasks then, although all nodes can be ready.
fn unowned_shards(clusters: &[Cluster]) -> BTreeSet<String> {
    let nodes = || {
        clusters
            .iter()
            .filter_map(|cluster| cluster.backend().sharding())
    };

    let mut unowned = BTreeSet::new();
    for node in nodes() {
        for name in node.actor_types() {
            let assigned = node.owners(&name).iter().flatten().count();
            let owned: usize = nodes().map(|node| node.local_shard_count(&name)).sum();
            if owned < assigned && !node.is_unhosted(&name) {
                unowned.insert(format!("a shard of {name} has no owner"));
            }
        }
    }

    unowned
}
