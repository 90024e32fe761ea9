//! Runs the check that the node's release strands no stored data, and [`Cluster::retire`].

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use greenroom::Failure;
use greenroom_durable::release::{CheckedNode, Retired};

use crate::cluster::Cluster;
use crate::components::ClusterExt;
#[cfg(feature = "testkit")]
use crate::stored_types::Registered;

impl Cluster {
    /// Declares that this node leaves out `retired` on purpose: it is obsolete, or has moved to
    /// other nodes. Without that, a node that lacks the code for stored data or pending work is not
    /// [ready](Self::readiness).
    ///
    /// Call it before the components start, and for as long as the store has such data. It deletes
    /// nothing, so the release can be rolled back.
    ///
    /// ```
    /// use greenroom::cluster::{Cluster, Retired};
    ///
    /// # fn setup(cluster: &Cluster) {
    /// cluster.retire(Retired::Entities("wishlists"));
    /// cluster.retire(Retired::Handler { entity_type: "carts", name: "remind" });
    /// # }
    /// ```
    pub fn retire(&self, retired: Retired) {
        #[cfg(feature = "testkit")]
        self.register_types("", Registered::Retired(retired));
        self.0.release_check.retire(retired);
    }

    /// Starts the check. It opens the store itself, because the release may lack all stored types.
    pub(crate) fn start_release_check(&self) {
        if !self.backend().has_entity_store() {
            return;
        }

        let cluster = self.clone();
        self.tasks().spawn("release check", async move {
            // The errors of both are fatal, and have been reported.
            if cluster.services().await.is_ok()
                && let Ok(runtime) = cluster.entity_runtime().await
            {
                let node = ThisNode { cluster: &cluster };
                cluster.0.release_check.run(&runtime, &node).await;
            }
        });
    }

    /// Returns what the check says against the node's readiness.
    pub(crate) fn release_problems(&self) -> Vec<String> {
        if !self.backend().has_entity_store() || self.0.config.health.allow_stranded {
            return Vec::new();
        }

        self.0.release_check.problems()
    }
}

struct ThisNode<'a> {
    cluster: &'a Cluster,
}

impl CheckedNode for ThisNode<'_> {
    fn name(&self) -> &str {
        self.cluster.node().name()
    }

    fn members(&self) -> BoxFuture<'_, Result<BTreeSet<String>, Failure>> {
        Box::pin(async {
            let members = self.cluster.membership().members().await?;
            Ok(members
                .iter()
                .map(|member| member.id.name.to_string())
                .collect())
        })
    }

    fn is_starting(&self) -> bool {
        !self.cluster.registry().starting().is_empty()
    }

    fn set_strands_work(&self, strands_work: bool) {
        // A forced rollback must not leave all shards to the release that it replaces.
        let strands_work = strands_work && !self.cluster.0.config.health.allow_stranded;
        let health = &self.cluster.registry().health;
        health.update(|status| status.strands_work = strands_work);
    }
}
