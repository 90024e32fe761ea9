//! [`RegionHost`]: renews this node's lease with the shard coordinator.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::select_ok;
use greenroom::prelude::*;
use greenroom::supervision::RestartType;
use greenroom_protocols_core::sharding::{
    LeaseGrant, LeaseRenewal, RegionInput, RegionOutput, ShardMap,
};
use tokio::time::{Instant, timeout};

use super::coordinator::{RenewLease, run_coordinator};
use super::routing::{RoutingTable, SharedRegion};
use super::wall_clock::{ClusterTime, to_millis};
use crate::host::{Driver, DriverMsg, Host};
use crate::membership::MemberId;
use crate::replicated_log::ReplicatedLog;

/// Renews the lease of this node's shard region (the shards that it hosts), on behalf of the
/// region's state machine.
pub(super) struct RegionHost {
    routing: Arc<RoutingTable>,
    /// The name under which the shard coordinator is published.
    coordinator_name: String,
    /// The shard coordinator that last answered a lease renewal, and the time of its response.
    coordinator: Option<(ActorRef<RenewLease>, Instant)>,
    /// The highest sequence number of a renewal that has been sent to a coordinator.
    last_sent: Arc<AtomicU64>,
    /// This node's replica, if any, of the replicated log that stores the shard assignments. The
    /// node runs the shard coordinator while it is the leader of that log.
    coordinator_log: Option<ReplicatedLog<ShardMap<MemberId>>>,
}

/// The result of a lease renewal.
pub(super) struct RenewalResult {
    seq: u64,
    /// The coordinator and its grant, or `None` if the renewal has failed.
    response: Option<(ActorRef<RenewLease>, LeaseGrant<MemberId>)>,
}

impl RegionHost {
    /// Spawns the region actor, which also runs the coordinator while this node is the leader of
    /// `log`.
    pub(super) async fn spawn(
        system: &System,
        routing: &Arc<RoutingTable>,
        name: String,
        log: Option<ReplicatedLog<ShardMap<MemberId>>>,
    ) -> Result<ActorRef<DriverMsg<Self>>, SpawnError> {
        let routing = Arc::clone(routing);
        let actor_name = format!("{name}-region");
        let factory = move || {
            let host = Self {
                routing: Arc::clone(&routing),
                coordinator_name: name.clone(),
                coordinator: None,
                last_sent: Arc::default(),
                coordinator_log: log.clone(),
            };
            Driver::with_start_time(routing.started_at, SharedRegion::new(&routing), host)
        };

        system
            .spawn(actor_name, factory)
            .restart(RestartType::Temporary)
            .essential()
            .await
    }

    fn renew_lease(
        &mut self,
        seq: u64,
        renewal: LeaseRenewal,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let routing = Arc::clone(&self.routing);
        let name = self.coordinator_name.clone();
        let lease = routing.lease_duration();
        let system = ctx.system();

        // Look up an unresponsive coordinator again, because the leader may have changed.
        self.coordinator
            .take_if(|(_, responded_at)| responded_at.elapsed() >= lease / 3);

        let coordinator = self.coordinator.clone();
        let last_sent = Arc::clone(&self.last_sent);
        let renew = async move {
            let coordinator = match coordinator {
                Some((coordinator, _)) => coordinator,
                None => await_coordinator(&routing, &name, lease).await?,
            };

            // The coordinator answers only the renewal that it received last. One that was
            // overtaken during its lookup would displace the newer one, and its grant be ignored.
            let newest = last_sent.fetch_max(seq, Ordering::Relaxed);
            if newest > seq {
                return None;
            }

            let request = coordinator.ask(|reply| RenewLease {
                member: routing.local_id.clone(),
                renewal,
                wall_time: to_millis(system.wall_time()),
                reply,
            });

            let sent_at = Instant::now();
            let (grant, time) = request
                .timeout(routing.config.values().lease_duration)
                .await
                .ok()?;

            if let Some(millis) = time {
                *routing.cluster_time.lock() = Some(ClusterTime {
                    millis,
                    received_at: Instant::now(),
                    uncertainty: sent_at.elapsed(),
                });
                // Reports a skewed clock even if nothing reads it.
                routing.wall_time(&system);
            }

            Some((coordinator, grant))
        };

        ctx.pipe_until_stop(renew, move |result| {
            let response = result.ok().flatten();
            DriverMsg::Host(RenewalResult { seq, response })
        })?;
        Ok(())
    }
}

/// The number of lookups with which one renewal searches for the shard coordinator.
const LOOKUPS_PER_RENEWAL: u32 = 5;

/// Searches for the shard coordinator until the next renewal, a third of `lease` later.
///
/// The lookups are staggered and overlap. A crashed peer keeps each one from failing, and a
/// coordinator that is elected meanwhile must be found before this node's lease expires.
async fn await_coordinator(
    routing: &RoutingTable,
    name: &str,
    lease: Duration,
) -> Option<ActorRef<RenewLease>> {
    let interval = lease / 3 / LOOKUPS_PER_RENEWAL;
    let lookups = (0..LOOKUPS_PER_RENEWAL).map(|index| {
        let started = routing.coordinator_started.notified();
        Box::pin(async move {
            if index > 0 {
                _ = timeout(interval * index, started).await;
            }
            find_coordinator(routing, name).await.ok_or(())
        })
    });

    let (coordinator, _) = timeout(lease / 2, select_ok(lookups)).await.ok()?.ok()?;
    Some(coordinator)
}

/// Finds the running shard coordinator on this node or on one of its peers.
async fn find_coordinator(routing: &RoutingTable, name: &str) -> Option<ActorRef<RenewLease>> {
    let local = routing
        .local_coordinator
        .lock()
        .clone()
        .filter(|coordinator| !coordinator.is_stopped());

    if local.is_some() {
        return local;
    }

    let lookups: Vec<_> = routing
        .node
        .peers()
        .into_iter()
        .map(|peer| {
            let name = name.to_owned();
            Box::pin(async move {
                match peer.lookup::<RenewLease>(&name).await {
                    Ok(coordinator) if !coordinator.is_stopped() => Ok(coordinator),
                    _ => Err(()),
                }
            })
        })
        .collect();

    // `select_ok` panics without futures.
    if lookups.is_empty() {
        return None;
    }

    let (coordinator, _) = select_ok(lookups).await.ok()?;
    Some(coordinator)
}

impl Host for RegionHost {
    type Machine = SharedRegion;
    type Message = RenewalResult;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        // A renewal is always in flight, also when the region stops.
        ctx.system().tolerate_loss::<DriverMsg<Self>>();

        // A node that has had a fatal error cannot serve its actors.
        ctx.pipe_until_stop(ctx.system().failed(), |_| {
            DriverMsg::Input(RegionInput::SetWeight(0))
        })?;

        if let Some(log) = self.coordinator_log.take() {
            let routing = Arc::clone(&self.routing);
            let name = self.coordinator_name.clone();
            ctx.spawn_task(run_coordinator(ctx.system().clone(), routing, name, log))?;
        }

        Ok(())
    }

    async fn handle_message(
        &mut self,
        RenewalResult { seq, response }: RenewalResult,
        _: &SharedRegion,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<RegionInput<MemberId>>, Failure> {
        let Some((coordinator, grant)) = response else {
            self.coordinator = None;
            return Ok(Some(RegionInput::NotLeader(seq)));
        };

        self.coordinator = Some((coordinator, Instant::now()));
        Ok(Some(RegionInput::Granted(seq, grant)))
    }

    async fn handle_output(
        &mut self,
        output: RegionOutput,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        if let RegionOutput::RenewLease(seq, renewal) = output {
            self.renew_lease(seq, renewal, ctx)?;
        }
        Ok(())
    }
}
