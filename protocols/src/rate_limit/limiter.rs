//! [`GlobalRateLimiter`]: the handle to this node's part in a cluster-wide rate limit.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, ShutdownPhase, SpawnError};
use greenroom_protocols_core::ConfigError;
use greenroom_protocols_core::rate_limit::{
    GlobalRateLimitConfig, Input, LEASE_DURATION, RENEW_INTERVAL, RateLimitNode,
};
use greenroom_resilience::rate_limit::LeasedRateLimiter;
use thiserror::Error;

use super::host::{ConfirmLeader, RateLimitHost, Totals};
use crate::host::{Driver, DriverMsg};
use crate::membership::{Membership, NotAMember, local_member_id, member_names};
use crate::statistics::{Sample, Statistics, samples};

/// A handle to this node's part in a cluster-wide rate limit. Cheap to clone. The limiter runs
/// until its system shuts down, even without a handle. The guide `docs/cluster/rate_limit.md` has
/// an example.
#[derive(Clone)]
pub struct GlobalRateLimiter {
    local: LeasedRateLimiter,
    driver: ActorRef<DriverMsg<RateLimitHost>>,
    totals: Arc<Totals>,
}

/// The error returned when a [`GlobalRateLimiter`] cannot start. Nothing was started.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum GlobalRateLimiterError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// This node has left the cluster.
    #[error(transparent)]
    NotAMember(#[from] NotAMember),
    /// The name is invalid or already in use on this node, or the system is shutting down.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

impl GlobalRateLimiter {
    fn start_boxed<'a>(
        membership: &'a Membership,
        name: &'a str,
        config: GlobalRateLimitConfig,
        confirm_leader: ConfirmLeader,
    ) -> BoxFuture<'a, Result<Self, GlobalRateLimiterError>> {
        Box::pin(async move {
            let node = local_member_id(&membership.node).name;
            let actor_name = format!("rate-limiter-{name}-{node}");
            let members = Vec::from_iter(member_names(&membership.members().await?));
            let machine = RateLimitNode::new(node, config, members, Duration::ZERO)?;
            let local = LeasedRateLimiter::new(machine.max_cost(), RENEW_INTERVAL);
            let totals = Arc::default();

            let host = RateLimitHost::new(membership, name, &local, &totals, confirm_leader);
            let system = &membership.system;
            let factory = move || Driver::new(machine.clone(), host.clone());
            let driver = system
                .spawn(actor_name, factory)
                .restart(RestartType::Temporary)
                .essential()
                .await?;

            let leaving = driver.clone();
            let leave = async move || {
                // The actor may already have stopped.
                let _ = leaving.tell(DriverMsg::Input(Input::Leave)).await;
            };
            system.on_shutdown(
                ShutdownPhase::Announce,
                "rate limiter",
                LEASE_DURATION,
                leave,
            );

            Ok(Self {
                local,
                driver,
                totals,
            })
        })
    }

    /// Returns the limiter that holds this node's permits. Pass it to
    /// [`leased_rate_limit`](greenroom_resilience::pipeline::PipelineBuilder::leased_rate_limit),
    /// or call its [`try_acquire`](LeasedRateLimiter::try_acquire).
    #[must_use]
    pub const fn local(&self) -> &LeasedRateLimiter {
        &self.local
    }
}

/// Starts a [`GlobalRateLimiter`] without a `Cluster`.
pub trait GlobalRateLimiterExt: Sized {
    /// Starts this node's part in the limit `name`, which it shares with the members that start a
    /// limiter of the same name. Does not wait for other nodes: the first batch of permits is
    /// available on return. In a partition, only the side of the leader takes over unused shares.
    ///
    /// # Errors
    ///
    /// Returns [`GlobalRateLimiterError`] if `config` or `name` is invalid, this node has already
    /// started `name`, or it has left the cluster.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the limiter may still start, and then `name` stays in use.
    fn start(
        membership: &Membership,
        name: &str,
        config: GlobalRateLimitConfig,
        confirm_leader: ConfirmLeader,
    ) -> impl Future<Output = Result<Self, GlobalRateLimiterError>> + Send;
}

#[doc(hidden)]
impl GlobalRateLimiterExt for GlobalRateLimiter {
    async fn start(
        membership: &Membership,
        name: &str,
        config: GlobalRateLimitConfig,
        confirm_leader: ConfirmLeader,
    ) -> Result<Self, GlobalRateLimiterError> {
        Self::start_boxed(membership, name, config, confirm_leader).await
    }
}

impl Statistics for GlobalRateLimiter {
    const KIND: &'static str = "rate_limiters";

    async fn samples(&self) -> Option<Vec<Sample>> {
        let query = |node: &RateLimitNode, _| (node.node_count(), node.reachable_count());
        let (nodes, reachable) = self.driver.ask(DriverMsg::query(query)).await.ok()?;
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);

        Some(samples! {
            /// Permits that calls on this node have consumed.
            "greenroom_global_rate_limit_admitted_total" => load(&self.totals.admitted),
            /// Permits that were refused to calls on this node.
            "greenroom_global_rate_limit_rejected_total" => load(&self.totals.rejected),
            /// Nodes among which this node divides the limit.
            "greenroom_global_rate_limit_nodes" => nodes,
            /// Nodes of the limit that this node has heard from within 1 s, including itself.
            "greenroom_global_rate_limit_reachable_nodes" => reachable,
        })
    }
}

impl fmt::Debug for GlobalRateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GlobalRateLimiter")
            .field("driver", &self.driver.path())
            .finish_non_exhaustive()
    }
}
