//! Readiness: whether a node can serve requests, and why not.

use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all};
use greenroom_protocols::Health;
use greenroom_protocols::sharding::Sharding;
use thiserror::Error;
use tokio::time::timeout;

use super::links::NO_LEASE;
use crate::cluster::Cluster;

/// The error of [`Cluster::readiness`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the node is not ready: {}", .reasons.join("; "))]
#[non_exhaustive]
pub struct NotReady {
    /// What keeps the node from serving, such as `log "stock" has no leader`. Never empty.
    /// They can quote errors, keys and payloads, so show them only to operators.
    pub reasons: Vec<String>,
}

impl Cluster {
    /// Checks whether this node can serve requests. Takes at most `health.timeout`, 0.8 s by
    /// default.
    ///
    /// A node is ready if it has had no fatal error, is not shutting down or drained, is a member
    /// of the cluster, has no component that is still starting, and can make a linearizable read
    /// from each of its logs.
    ///
    /// An application's log on embedded Raft is exempt while it has no leader, as in a rollout. A
    /// node that joins as a voter must have been promoted in each of them; a learner does not wait
    /// for that, but must reach the stores of entities and sagas through a voter. If the node has
    /// sharded actors or entities, it needs a lease, and a running node that it reaches must take
    /// their shards. No write of theirs may have waited longer than `health.max_write_age`, 3 s by
    /// default. With PostgreSQL, at least one of the databases must meet that limit, respond and be
    /// writable. A node that is impaired is not ready while another is healthy. Nor is one that
    /// starts without the code for stored data or pending work, unless that is
    /// [retired](Self::retire). See `docs/cluster/guide.md#health-and-inspection`.
    ///
    /// # Errors
    ///
    /// Returns [`NotReady`] with the conditions that are not met.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn readiness(&self) -> Result<(), NotReady> {
        self.readiness_boxed().await
    }

    fn readiness_boxed(&self) -> BoxFuture<'_, Result<(), NotReady>> {
        Box::pin(async move {
            if let Some(failure) = self.system().failed().now_or_never() {
                let reasons = vec![format!("fatal error: {failure}")];
                return Err(NotReady { reasons });
            }

            if self.is_shutting_down() {
                let reasons = vec!["the node is shutting down".to_owned()];
                return Err(NotReady { reasons });
            }

            let starting = self.registry().starting().into_iter();
            let mut reasons: Vec<_> = starting.map(|name| format!("{name} is starting")).collect();
            let has_services = self.backend().has_services();
            if reasons.is_empty() && !has_services && self.backend().has_logs() {
                reasons.push("the built-in logs have not started".to_owned());
            }

            let checks = join_all(self.registry().checks().into_iter().map(|check| check()));
            let (membership, checks) = join(self.check_membership(), checks).await;
            let checks: Vec<_> = checks.into_iter().flatten().collect();

            // The logs may have other voters than the configuration, and only those matter.
            let has_quorum = has_services && checks.is_empty();
            match membership {
                Ok(Some(missing_voters)) if !has_quorum => reasons.push(missing_voters),
                Ok(_) => {}
                Err(problem) => reasons.push(problem),
            }
            reasons.extend(checks);

            for problem in self.problems() {
                if !reasons.contains(&problem) {
                    reasons.push(problem);
                }
            }

            if has_services {
                reasons.extend(self.release_problems());
            }

            if reasons.is_empty() {
                Ok(())
            } else {
                Err(NotReady { reasons })
            }
        })
    }

    /// Returns what the health and the shards of the node say against its readiness.
    fn problems(&self) -> Vec<String> {
        let status = self.registry().health.status();
        let sharding = self.backend().sharding();

        let best = if sharding.is_some_and(Sharding::has_healthy_node) {
            Health::Healthy
        } else {
            Health::Impaired
        };
        let mut problems = if status.checked.yields_to(best) {
            status.problems
        } else {
            Vec::new()
        };
        problems.extend(status.broken_links);

        if let Some(sharding) = sharding
            && !sharding.has_lease()
            && !sharding.actor_types().is_empty()
        {
            problems.push(NO_LEASE.to_owned());
        }

        if let Some(runtime) = self.started_entity_runtime() {
            problems.extend(runtime.unusable_types());
        }

        // Each database has its own check, because the node is ready while any of them works.
        if !self.0.config.uses_postgres() {
            problems.extend(self.registry().health.writes.overdue(0));
        }

        if status.is_drained {
            problems.push("the node is drained".to_owned());
        }

        problems
    }

    /// Returns a message that lists the missing voters, if more are missing than can be tolerated.
    async fn check_membership(&self) -> Result<Option<String>, String> {
        let limit = self.0.config.health.timeout;
        let members = match timeout(limit, self.membership().members()).await {
            Ok(Ok(members)) => members,
            Ok(Err(error)) => return Err(error.to_string()),
            Err(_) => return Err("membership does not respond".to_owned()),
        };

        let voters = self.backend().voters();
        let missing: Vec<_> = voters
            .iter()
            .filter(|(name, _)| members.iter().all(|member| member.id.name != **name))
            .map(|(name, address)| format!("{name} at {address}"))
            .collect();

        // The first start needs all voters, and afterwards a majority suffices.
        let is_starting = self.backend().is_starting();
        let tolerated = if is_starting { 0 } else { voters.len() / 2 };
        if missing.len() <= tolerated {
            return Ok(None);
        }

        Ok(Some(format!("voters are missing: {}", missing.join(", "))))
    }
}
