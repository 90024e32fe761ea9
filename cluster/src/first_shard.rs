//! The readiness check that waits until a sharded type is served.

use std::sync::Arc;

use futures::FutureExt;
use greenroom_protocols::Membership;
use greenroom_protocols::sharding::Sharding;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::cluster::Cluster;
use crate::node::Check;

/// Returns a check that fails until `actor_type` has owners that run.
///
/// After a restart, the known owners may all be processes that have exited. So a node that takes
/// shards also waits for its first one, but no longer than their leases can last. On probation, it
/// gets none from an owner that runs, so seeing one is enough.
pub(crate) fn first_shard_check(cluster: &Cluster, sharding: Sharding, actor_type: &str) -> Check {
    // The node owns its checks.
    let cluster = Arc::downgrade(&cluster.0);
    let check = Arc::new(FirstShard {
        sharding,
        actor_type: actor_type.to_owned(),
        wait_until: Mutex::default(),
    });

    Arc::new(move || {
        let check = Arc::clone(&check);
        let cluster = cluster.upgrade().map(Cluster);
        async move {
            let problem = check.problem(&cluster?).await?;
            Some(format!("{problem} the type {:?}", check.actor_type))
        }
        .boxed()
    })
}

struct FirstShard {
    sharding: Sharding,
    actor_type: String,
    wait_until: Mutex<Option<Instant>>,
}

impl FirstShard {
    async fn problem(&self, cluster: &Cluster) -> Option<&'static str> {
        let Self {
            sharding,
            actor_type,
            ..
        } = self;
        if sharding.owners(actor_type).iter().all(Option::is_none) {
            return Some("no shard has an owner for");
        }
        if sharding.is_unhosted(actor_type) {
            return Some("no running node takes the shards of");
        }

        let now = Instant::now();
        let lease = sharding.granted_lease().unwrap_or_default();
        let deadline = *self.wait_until.lock().get_or_insert(now + lease);
        if now >= deadline {
            return None;
        }

        let config = &cluster.0.config;
        let is_on_probation = !cluster.registry().health.status().has_passed_probation;
        let sees_owner = timeout(config.health.timeout, self.sees_owner(cluster.membership()));
        let is_served = config.weight == 0
            || sharding.local_shard_count(actor_type) > 0
            || (is_on_probation && sees_owner.await.unwrap_or(false));
        if !is_served {
            return Some("the node is waiting for its first shard of");
        }

        *self.wait_until.lock() = Some(now);
        None
    }

    async fn sees_owner(&self, membership: &Membership) -> bool {
        let members = membership.members().await.unwrap_or_default();
        let owners = self.sharding.owners(&self.actor_type);
        let mut owners = owners.iter().flatten();
        owners.any(|owner| members.iter().any(|member| member.id == *owner))
    }
}
