//! [`RegionHost`]: how a node says to whoever leads that it is there, and does its part of moves.

use std::sync::Arc;

use futures::future::select_ok;
use greenroom::prelude::*;
use greenroom::supervision::RestartType;
use greenroom_protocols_core::sharding::{
    LeaseGrant, LeaseRenewal, RegionInput, RegionOutput, ShardMap,
};
use tokio::time::{Instant, timeout};

use super::coordinator::{RenewLease, run_coordinator};
use super::routing::{RoutingTable, SharedRegion};
use crate::driver::{Driver, DriverMsg, Host};
use crate::membership::MemberId;
use crate::replicated_log::ReplicatedLog;

/// What is around the tenant of a node.
pub(super) struct RegionHost {
    routing: Arc<RoutingTable>,
    /// The name of the desk.
    coordinator_name: String,
    /// The desk that has answered last, and when.
    coordinator: Option<(ActorRef<RenewLease>, Instant)>,
    /// The log, if this node keeps it.
    coordinator_log: Option<ReplicatedLog<ShardMap<MemberId>>>,
}

/// What came of a call, and who has answered.
pub(super) struct RenewalResult(u64, Option<(ActorRef<RenewLease>, LeaseGrant<MemberId>)>);

impl RegionHost {
    /// Has a node take part.
    pub(super) async fn spawn(
        system: &System,
        routing: &Arc<RoutingTable>,
        name: String,
        log: Option<ReplicatedLog<ShardMap<MemberId>>>,
    ) -> Result<ActorRef<DriverMsg<Self>>, SpawnError> {
        let routing = Arc::clone(routing);
        let spawn = system.spawn(format!("{name}-region"), move || {
            let host = Self {
                routing: Arc::clone(&routing),
                coordinator_name: name.clone(),
                coordinator: None,
                coordinator_log: log.clone(),
            };
            Driver::with_start_time(routing.started_at, SharedRegion(Arc::clone(&routing)), host)
        });
        spawn.restart(RestartType::Temporary).await
    }

    fn renew_lease(
        &mut self,
        seq: u64,
        renewal: LeaseRenewal,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let (routing, name) = (Arc::clone(&self.routing), self.coordinator_name.clone());
        let lease = routing.config.lease_duration;
        // Who has not answered for so long may be gone, and somebody else may lead.
        self.coordinator
            .take_if(|(_, responded_at)| responded_at.elapsed() >= lease / 3);
        let coordinator = self.coordinator.clone();
        let renew = async move {
            let coordinator = match coordinator {
                Some((coordinator, _)) => coordinator,
                None => timeout(lease / 5, find_coordinator(&routing, &name))
                    .await
                    .ok()??,
            };
            let request =
                coordinator.ask(|reply| RenewLease(routing.local_id.clone(), renewal, reply));
            let grant = request.timeout(lease).await.ok()?;
            Some((coordinator, grant))
        };
        ctx.pipe_to_self(renew, move |result| {
            DriverMsg::Host(RenewalResult(seq, result.ok().flatten()))
        })?;
        Ok(())
    }
}

/// The desk of whoever leads: it is there, or at another node that this one knows.
async fn find_coordinator(routing: &RoutingTable, name: &str) -> Option<ActorRef<RenewLease>> {
    let local = routing
        .local_coordinator
        .lock()
        .clone()
        .filter(|coordinator| !coordinator.is_stopped());
    let peers = routing.node.peers().into_iter();
    let lookups = peers.map(|peer| {
        let name = name.to_owned();
        Box::pin(async move {
            let coordinator = peer.lookup::<RenewLease>(&name).await.ok();
            coordinator
                .filter(|coordinator| !coordinator.is_stopped())
                .ok_or(())
        })
    });
    let lookups: Vec<_> = lookups.collect();
    match local {
        Some(coordinator) => Some(coordinator),
        None if lookups.is_empty() => None,
        None => select_ok(lookups)
            .await
            .ok()
            .map(|(coordinator, _)| coordinator),
    }
}

impl Host for RegionHost {
    type Machine = SharedRegion;
    type Message = RenewalResult;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        // A node that has had a fatal error cannot serve its entities.
        ctx.pipe_to_self(ctx.system().failed(), |_| {
            DriverMsg::Input(RegionInput::SetWeight(0))
        })?;
        if let Some(log) = self.coordinator_log.take() {
            let (routing, name) = (Arc::clone(&self.routing), self.coordinator_name.clone());
            ctx.spawn_task(run_coordinator(ctx.system().clone(), routing, name, log))?;
        }
        Ok(())
    }

    async fn handle_message(
        &mut self,
        RenewalResult(seq, response): RenewalResult,
        _: &SharedRegion,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<RegionInput<MemberId>>, Failure> {
        let (coordinator, grant) = response.unzip();
        self.coordinator = coordinator.map(|coordinator| (coordinator, Instant::now()));
        Ok(Some(match grant {
            Some(grant) => RegionInput::Granted(seq, grant),
            None => RegionInput::NotLeader(seq),
        }))
    }

    async fn handle_output(
        &mut self,
        output: RegionOutput,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            RegionOutput::RenewLease(seq, renewal) => self.renew_lease(seq, renewal, ctx)?,
            RegionOutput::Handoff(handoff) => {
                let (routing, step) = (Arc::clone(&self.routing), handoff.step);
                let run_step = async move { routing.run_handoff_step(&handoff).await };
                ctx.pipe_to_self(run_step, move |_| {
                    DriverMsg::Input(RegionInput::HandoffStepDone(step))
                })?;
            }
            RegionOutput::Evict => {
                let entity_types = self.routing.entity_types.lock();
                entity_types
                    .values()
                    .for_each(|entities| entities.kill_all());
            }
            RegionOutput::RefreshRoutes => self.routing.changed.notify_waiters(),
        }
        Ok(())
    }
}
