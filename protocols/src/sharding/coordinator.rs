//! [`Desk`]: where nodes say that they are there, at the node that leads.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select;
use greenroom::prelude::*;
use greenroom::remote::{Node, RemoteMessage};
use greenroom::supervision::RestartType;
use greenroom_protocols_core::sharding::{
    Input, LeaseGrant, LeaseRenewal, Output, ShardCoordinator, ShardMap, ShardMapCommand,
    ShardMapError, ShardingConfig,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::routing::RoutingTable;
use crate::driver::{Driver, DriverMsg, Host};
use crate::factory::once;
use crate::membership::MemberId;
use crate::replicated_log::{KillOnDrop, Leadership, ProposeError, ReplicatedLog, StateMachine};

impl StateMachine for ShardMap<MemberId> {
    type Command = ShardMapCommand<MemberId>;
    type Response = Result<u64, ShardMapError>;

    fn apply(&mut self, command: ShardMapCommand<MemberId>) -> Self::Response {
        Self::apply(self, command)
    }
}

/// A node says that it is there.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RenewLease(
    pub(super) MemberId,
    pub(super) LeaseRenewal,
    pub(super) Reply<LeaseGrant<MemberId>>,
);

impl RemoteMessage for RenewLease {
    const NAME: &'static str = "greenroom/shards@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// The leader's ear and hand.
struct CoordinatorHost {
    routing: Arc<RoutingTable>,
    name: String,
    log: ReplicatedLog<ShardMap<MemberId>>,
    leadership: Leadership,
    pending_grants: BTreeMap<MemberId, Reply<LeaseGrant<MemberId>>>,
}

enum CoordinatorMsg {
    RenewLease(RenewLease),
    AssignFailed(CoordinatorError),
}

/// Why a node does not give shards to others, though it leads.
#[derive(Debug, Error)]
enum CoordinatorError {
    #[error(transparent)]
    Log(#[from] ProposeError),
    #[error(transparent)]
    ShardMap(#[from] ShardMapError),
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

/// Gives shards to nodes whenever this node leads the log, until its replica ends.
pub(super) async fn run_coordinator(
    system: System,
    routing: Arc<RoutingTable>,
    name: String,
    log: ReplicatedLog<ShardMap<MemberId>>,
) {
    /// Before it is tried again.
    const RETRY_DELAY: Duration = Duration::from_millis(100);
    /// Who has not been heard for so long is most likely followed by somebody else.
    const LEADERSHIP_GRACE_PERIOD: Duration = Duration::from_secs(1);
    while let Ok(leadership) = log.wait_for_leadership().await {
        let host = CoordinatorHost {
            routing: Arc::clone(&routing),
            name: name.clone(),
            log: log.clone(),
            leadership: leadership.clone(),
            pending_grants: BTreeMap::new(),
        };
        let serve = async {
            match host.spawn(&system).await {
                Ok(actor) => {
                    let _unpublish = UnpublishOnDrop(&routing, &name);
                    actor.0.terminated().await;
                }
                Err(error) => tracing::warn!(%error, "nobody gives shards to nodes for a moment"),
            }
            sleep(RETRY_DELAY).await;
        };
        // Without a lease it promises nothing. To begin anew would make all wait for a whole one.
        select(
            pin!(leadership.lost_for(LEADERSHIP_GRACE_PERIOD)),
            pin!(serve),
        )
        .await;
    }
}

/// That others find a desk here.
struct UnpublishOnDrop<'a>(&'a RoutingTable, &'a str);

impl Drop for UnpublishOnDrop<'_> {
    fn drop(&mut self) {
        self.0.node.unpublish(self.1);
    }
}

impl CoordinatorHost {
    async fn spawn(self, system: &System) -> Result<KillOnDrop<DriverMsg<Self>>, CoordinatorError> {
        // From here on the table changes by what this desk wants, and by nothing else.
        let epoch = self
            .log
            .propose(&ShardMapCommand::ClaimCoordinator)
            .await??;
        let shard_map = self.log.read(ShardMap::clone).await?;
        let coordinator = ShardCoordinator::new(
            Duration::ZERO,
            epoch,
            shard_map,
            self.routing.config.clone(),
        );
        let name = format!("{}-coordinator-{epoch}", self.name);
        let driver = Driver::with_start_time(Instant::now(), coordinator, self);
        let spawn = system.spawn(name, once(driver));
        Ok(KillOnDrop(spawn.restart(RestartType::Temporary).await?))
    }

    fn assign(
        &self,
        command: ShardMapCommand<MemberId>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let log = self.log.clone();
        let (routing, name) = (Arc::clone(&self.routing), self.name.clone());
        let assign = async move {
            let epoch = log.propose(&command).await??;
            if let ShardMapCommand::Assign(_, owners) = &command {
                routing.log_assignment(&name, owners);
            }
            Ok(epoch)
        };
        ctx.pipe_to_self(
            assign,
            |result: Result<Result<u64, CoordinatorError>, Failure>| match result {
                Ok(Ok(_)) => DriverMsg::Input(Input::Assigned),
                Ok(Err(error)) => DriverMsg::Host(CoordinatorMsg::AssignFailed(error)),
                Err(_) => {
                    DriverMsg::Host(CoordinatorMsg::AssignFailed(ProposeError::Unknown.into()))
                }
            },
        )?;
        Ok(())
    }
}

impl Host for CoordinatorHost {
    type Machine = ShardCoordinator<MemberId>;
    type Message = CoordinatorMsg;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let inbox: ActorRef<RenewLease> =
            ctx.adapt(|request| DriverMsg::Host(CoordinatorMsg::RenewLease(request)))?;
        self.routing.node.publish(self.name.clone(), &inbox);
        *self.routing.local_coordinator.lock() = Some(inbox);
        Ok(())
    }

    async fn handle_message(
        &mut self,
        message: CoordinatorMsg,
        coordinator: &ShardCoordinator<MemberId>,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<Input<MemberId>>, Failure> {
        match message {
            CoordinatorMsg::RenewLease(RenewLease(member, renewal, reply)) => {
                let ShardingConfig {
                    shard_count: shards,
                    lease_duration: lease,
                    ..
                } = coordinator.config();
                if (renewal.shard_count, renewal.lease_duration) != (*shards, *lease) {
                    let theirs = (renewal.shard_count, renewal.lease_duration);
                    tracing::error!(
                        node = %member.name(), ?theirs, ours = ?(shards, lease),
                        "a node takes no part, since it has another number of shards or lease"
                    );
                    return Ok(None);
                }
                // Nobody has so many nodes: somebody makes them up.
                let is_known = self.pending_grants.contains_key(&member);
                if !is_known && coordinator.nodes().count() > Node::MAX_PEERS {
                    return Ok(None);
                }
                self.pending_grants.insert(member.clone(), reply);
                Ok(Some(Input::RenewLease(member, renewal)))
            }
            // Whether it is in the log nobody knows. It begins anew, with what is there then.
            CoordinatorMsg::AssignFailed(error) => Err(error.into()),
        }
    }

    async fn handle_output(
        &mut self,
        output: Output<MemberId>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            Output::Assign(command) => self.assign(command, ctx)?,
            Output::Grant(member, grant) => {
                let reply = self.pending_grants.remove(&member);
                // Who leads no more can promise nothing.
                let is_leader = self.leadership.epoch().is_some();
                reply
                    .filter(|_| is_leader)
                    .into_iter()
                    .for_each(|reply| reply.send(grant.clone()));
            }
        }
        Ok(())
    }
}
