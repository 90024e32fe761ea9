//! Runs the shard coordinator on the Raft leader.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{Either, select};
use greenroom::prelude::*;
use greenroom::remote::{Node, RemoteMessage};
use greenroom::supervision::RestartType;
use greenroom_protocols_core::Health;
use greenroom_protocols_core::sharding::{
    Input, LeaseGrant, LeaseRenewal, Output, Pause, ShardCoordinator, ShardMap, ShardMapCommand,
    ShardMapError,
};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::Instant;

use super::routing::RoutingTable;
use super::wall_clock::Reports;
use crate::actor_factory::once;
use crate::host::{Driver, DriverMsg, Host, Retry};
use crate::membership::MemberId;
use crate::replicated_log::{
    KillOnDrop, Leadership, ProposeError, ReplicatedLog, ReplicatedLogExt, StateMachine,
};

impl StateMachine for ShardMap<MemberId> {
    type Command = ShardMapCommand<MemberId>;
    type Response = Result<u64, ShardMapError>;

    fn raise_tokens(&mut self, floor: u64) {
        self.raise_epochs(floor);
    }

    fn apply(&mut self, command: ShardMapCommand<MemberId>) -> Self::Response {
        Self::apply(self, command)
    }
}

/// A request to the shard coordinator from a node's shard region, to renew the lease on its shards.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RenewLease {
    pub(super) member: MemberId,
    pub(super) renewal: LeaseRenewal,
    /// The sender's wall clock, in milliseconds since the Unix epoch.
    pub(super) wall_time: i64,
    pub(super) reply: Reply<Granted>,
}

/// A grant, and the wall time on which most nodes agree, if any.
pub(super) type Granted = (LeaseGrant<MemberId>, Option<i64>);

impl RemoteMessage for RenewLease {
    const NAME: &'static str = "greenroom/shards@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// Answers lease renewals and commits shard assignments on behalf of the shard coordinator's state
/// machine.
struct CoordinatorHost {
    routing: Arc<RoutingTable>,
    name: String,
    log: ReplicatedLog<ShardMap<MemberId>>,
    leadership: Leadership,
    pending_grants: BTreeMap<MemberId, Reply<Granted>>,
    warnings: WarningLimiter<&'static str>,
}

enum CoordinatorMsg {
    RenewLease(RenewLease),
    PauseChanged(Pause),
    LogFailed(CoordinatorError),
}

/// An error that prevents the leader from running the shard coordinator.
#[derive(Debug, Error)]
enum CoordinatorError {
    #[error(transparent)]
    Log(#[from] ProposeError),
    #[error(transparent)]
    ShardMap(#[from] ShardMapError),
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

/// Runs the shard coordinator whenever this node is the leader of `log`, until its replica stops
/// or `system` shuts down.
pub(super) async fn run_coordinator(
    system: System,
    routing: Arc<RoutingTable>,
    name: String,
    log: ReplicatedLog<ShardMap<MemberId>>,
) {
    /// The delay before the coordinator is restarted.
    const RETRY_DELAY: Duration = Duration::from_millis(100);

    /// The time without a leader lease after which another node has most likely been elected.
    const LEADERSHIP_GRACE_PERIOD: Duration = Duration::from_secs(1);

    let mut retry = Retry::fixed(RETRY_DELAY, &system);
    let mut warnings = WarningLimiter::default();
    while let Ok(leadership) = log.wait_for_leadership().await {
        let host = CoordinatorHost {
            routing: Arc::clone(&routing),
            name: name.clone(),
            log: log.clone(),
            leadership: leadership.clone(),
            pending_grants: BTreeMap::new(),
            warnings: WarningLimiter::default(),
        };

        let serve = async {
            match host.spawn(&system).await {
                Ok((actor, _registration)) => {
                    actor.0.terminated().await;
                }
                Err(CoordinatorError::Spawn(SpawnError::ShuttingDown)) => {
                    return ControlFlow::Break(());
                }
                Err(error) => {
                    if warnings.admit().is_some() {
                        logging::warn!(%error, "failed to start shard coordinator; retrying");
                    }
                }
            }

            retry.wait().await;
            ControlFlow::Continue(())
        };

        // Tolerate a brief loss of the leader lease: the coordinator grants nothing meanwhile, and
        // a restart would make all nodes wait for a full shard lease.
        let lost = pin!(leadership.lost_for(LEADERSHIP_GRACE_PERIOD));
        if let Either::Right((ControlFlow::Break(()), _)) = select(lost, pin!(serve)).await {
            return;
        }
    }
}

/// Marks this node as the one that runs the shard coordinator. Dropping it also unpublishes the
/// coordinator's name, so that other nodes no longer find it here.
struct Registration {
    routing: Arc<RoutingTable>,
    name: String,
}

impl Registration {
    fn new(host: &CoordinatorHost) -> Self {
        *host.routing.reports.lock() = Some(Reports::new());
        Self {
            routing: Arc::clone(&host.routing),
            name: host.name.clone(),
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // This comes first, so that an actor that is still starting does not publish the name
        // afterward.
        *self.routing.reports.lock() = None;
        self.routing.node.unpublish(&self.name);
    }
}

impl CoordinatorHost {
    async fn spawn(
        self,
        system: &System,
    ) -> Result<(KillOnDrop<DriverMsg<Self>>, Registration), CoordinatorError> {
        // Fence previous coordinators: from now on, only this one can change the shard map.
        let epoch = self
            .log
            .propose(&ShardMapCommand::ClaimCoordinator)
            .await??;

        let shard_map = self.log.read(ShardMap::clone).await?;
        let mut coordinator = ShardCoordinator::new(
            Duration::ZERO,
            epoch,
            shard_map,
            self.routing.config.clone(),
        );

        // A sole voter has the only journal that can grant leases, and has locked it. So the
        // earlier processes of its node have exited.
        let is_sole_voter = self.is_sole_voter().await?;
        let own = &self.routing.local_id;
        let is_predecessor = |member: &MemberId| member.name == own.name && member != own;
        coordinator.end_leases(|member| {
            (is_sole_voter && is_predecessor(member)) || self.log.has_exited(member)
        });

        // Register before the start, which can fail or be cancelled after it has published the
        // name.
        let registration = Registration::new(&self);

        let name = format!("{}-coordinator-{epoch}", self.name);
        let driver = Driver::with_start_time(Instant::now(), coordinator, self);
        let actor = system
            .spawn(name, once(driver))
            .restart(RestartType::Temporary)
            .await?;

        Ok((KillOnDrop(actor), registration))
    }

    async fn is_sole_voter(&self) -> Result<bool, ProposeError> {
        let Some(raft) = self.log.raft_handle() else {
            return Ok(false);
        };

        let status = raft.status().await?;
        let mut members = status.members.members();
        Ok(members.all(|(replica, kind)| !kind.is_voting() || *replica == status.id))
    }

    /// Records the wall clock of `member`, and warns if most nodes do not agree on the time.
    fn record_clock(
        &mut self,
        member: &MemberId,
        wall_time: i64,
        coordinator: &ShardCoordinator<MemberId>,
    ) {
        let config = &self.routing.config;
        let limit = config.values().max_clock_offset;

        let mut reports = self.routing.reports.lock();
        let Some(reports) = reports.as_mut() else {
            return;
        };

        reports.record(member.name(), wall_time);

        // A node that has just restarted also has the lease of its previous run.
        let names = || coordinator.live_nodes().map(MemberId::name);
        let node_count = || names().collect::<BTreeSet<_>>().len();
        let is_updated = reports.update(node_count, limit, config.values().lease_duration);

        let clocks_disagree = is_updated && reports.time().is_none() && reports.spread() > limit;
        if clocks_disagree && self.warnings.admit_key("clock").is_some() {
            logging::warn!(
                difference = ?reports.spread(),
                "the wall clocks of the nodes differ, and no majority agrees, so timers may fire \
                 early or late; synchronize the clocks"
            );
        }
    }

    /// Sends a message once the pause in the log differs from `known`.
    fn follow_pause(&self, known: Option<Pause>, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let log = self.log.clone();
        let follow = async move {
            loop {
                let changed = log.changed();
                let pause = log.read_local(ShardMap::pause).await?;
                if Some(pause) != known {
                    return Ok(pause);
                }
                changed.await;
            }
        };

        ctx.pipe_until_stop(follow, |result| {
            DriverMsg::Host(match result.unwrap_or(Err(ProposeError::Unknown)) {
                Ok(pause) => CoordinatorMsg::PauseChanged(pause),
                Err(error) => CoordinatorMsg::LogFailed(error.into()),
            })
        })?;
        Ok(())
    }

    /// Proposes `command`, and passes `committed` to the state machine once it has been applied.
    fn propose(
        &self,
        command: ShardMapCommand<MemberId>,
        committed: Input<MemberId>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let log = self.log.clone();
        let routing = Arc::clone(&self.routing);
        let propose = async move {
            let epoch = log.propose(&command).await??;
            if let ShardMapCommand::Assign(_, owners) = &command {
                routing.log_assignment(owners);
            }
            Ok(epoch)
        };

        ctx.pipe_until_stop(
            propose,
            |result: Result<Result<u64, CoordinatorError>, Failure>| match result {
                Ok(Ok(_)) => DriverMsg::Input(committed),
                Ok(Err(error)) => DriverMsg::Host(CoordinatorMsg::LogFailed(error)),
                Err(_) => DriverMsg::Host(CoordinatorMsg::LogFailed(ProposeError::Unknown.into())),
            },
        )?;

        Ok(())
    }
}

impl Host for CoordinatorHost {
    type Machine = ShardCoordinator<MemberId>;
    type Message = CoordinatorMsg;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        // Each region repeats its renewal with the next coordinator.
        ctx.system().tolerate_loss::<DriverMsg<Self>>();
        let inbox: ActorRef<RenewLease> =
            ctx.adapt(|request| DriverMsg::Host(CoordinatorMsg::RenewLease(request)))?;
        self.follow_pause(None, ctx)?;

        // This also runs if the start was cancelled, which has dropped the `Registration`.
        let reports = self.routing.reports.lock();
        if reports.is_some() {
            self.routing.node.publish(self.name.clone(), &inbox);
            *self.routing.local_coordinator.lock() = Some(inbox);
            self.routing.coordinator_started.notify_waiters();
        }

        Ok(())
    }

    async fn handle_message(
        &mut self,
        message: CoordinatorMsg,
        coordinator: &ShardCoordinator<MemberId>,
        ctx: &mut Context<Driver<Self>>,
    ) -> Result<Option<Input<MemberId>>, Failure> {
        match message {
            CoordinatorMsg::RenewLease(request) => {
                let member = request.member;
                let mut renewal = request.renewal;
                if !coordinator.accepts(&renewal) {
                    if self.warnings.admit_key("renewal").is_some() {
                        logging::error!(
                            node = %member.name(), theirs = renewal.shard_count,
                            ours = coordinator.config().values().shard_count,
                            "rejected lease renewal: the node's `shard_count` differs from the \
                             shard coordinator's, or it has too many actor types"
                        );
                    }

                    return Ok(None);
                }

                // No real cluster has this many nodes, so a peer must be fabricating member IDs.
                let is_known = self.pending_grants.contains_key(&member);
                if !is_known && coordinator.nodes().count() > Node::MAX_PEERS {
                    return Ok(None);
                }

                self.record_clock(&member, request.wall_time, coordinator);
                if self.routing.is_log_slow.load(Ordering::Relaxed) {
                    renewal.health = renewal.health.min(Health::Suspect);
                }

                self.pending_grants.insert(member.clone(), request.reply);
                Ok(Some(Input::RenewLease(member, renewal)))
            }
            CoordinatorMsg::PauseChanged(pause) => {
                self.follow_pause(Some(pause), ctx)?;
                Ok(Some(Input::PauseChanged(pause)))
            }
            // A command may or may not be committed. Fail, so that the coordinator restarts
            // from the shard map in the log.
            CoordinatorMsg::LogFailed(error) => Err(error.into()),
        }
    }

    async fn handle_output(
        &mut self,
        output: Output<MemberId>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            Output::Assign(command) => self.propose(command, Input::Assigned, ctx)?,
            Output::RecordLease(_) if self.leadership.epoch().is_none() => {
                return Err(ProposeError::NoLeader.into());
            }
            Output::RecordLease(command) => self.propose(command, Input::LeaseRecorded, ctx)?,
            Output::Grant(member, grant) => {
                let reply = self.pending_grants.remove(&member);
                // Only a leader with a valid leader lease may grant shard leases.
                let is_leader = self.leadership.epoch().is_some();
                if is_leader && let Some(reply) = reply {
                    let time = self.routing.reports.lock().as_ref().and_then(Reports::time);
                    reply.send((grant, time));
                }
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use greenroom_protocols_core::sharding::ShardingConfig;
    use greenroom_support::logs::{Filter, Logs};

    use super::*;
    use crate::journal::{JournalStore, MemoryStorage};
    use crate::replicated_log::MemberKind;

    async fn sole_voter(system: &System) -> (Arc<RoutingTable>, ReplicatedLog<ShardMap<MemberId>>) {
        let node = Node::builder("a", "127.0.0.1:0").start(system).await;
        let node = node.unwrap();
        let store = JournalStore::open(system, "journals", MemoryStorage::default()).await;
        let log = ReplicatedLog::builder(&node, "shards")
            .initial_member("a".parse().unwrap(), MemberKind::Voter, "127.0.0.1:1")
            .start(system, store.unwrap().journal(1));
        let log = log.await.unwrap();
        let routing = Arc::new(RoutingTable::new(&node, 1, ShardingConfig::default()));
        (routing, log)
    }

    #[tokio::test(start_paused = true)]
    async fn message_to_a_replaced_coordinator_is_no_warning() {
        let system = System::new("test");
        let (routing, log) = sole_voter(&system).await;
        let host = CoordinatorHost {
            routing,
            name: "shop".into(),
            leadership: log.wait_for_leadership().await.unwrap(),
            log,
            pending_grants: BTreeMap::new(),
            warnings: WarningLimiter::default(),
        };

        let (actor, _registration) = host.spawn(&system).await.unwrap();

        let logs = Logs::capture(Filter::Target("dead_letters"));
        let message = CoordinatorMsg::LogFailed(ProposeError::Stopped.into());
        assert!(actor.0.try_tell(DriverMsg::Host(message)).is_ok());

        actor.0.kill();
        actor.0.terminated().await;
        logs.assert_count(&[], 1);
        logs.assert_count(&["DEBUG"], 1);
    }

    #[tokio::test(start_paused = true)]
    async fn start_is_not_retried_during_a_shutdown() {
        // The replica is in another system, so that it stays the leader.
        let system = System::new("test");
        let stopped = System::new("stopped");
        let (routing, log) = sole_voter(&system).await;
        let patience = Duration::from_secs(10);
        stopped.shutdown().await.unwrap();

        let run = run_coordinator(stopped, routing, "shop".into(), log);
        tokio::time::timeout(patience, run).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_start_publishes_nothing() {
        let system = System::new("test");
        let (routing, log) = sole_voter(&system).await;
        let run = run_coordinator(system.clone(), Arc::clone(&routing), "shop".into(), log);
        let mut run = Box::pin(run);

        // The poll that registers the coordinator also spawns its actor, which has not run yet.
        let registered = poll_fn(|cx| {
            assert!(run.as_mut().poll(cx).is_pending());
            let reports = routing.reports.lock();
            reports.as_ref().map_or(Poll::Pending, |_| Poll::Ready(()))
        });
        registered.await;
        drop(run);

        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(routing.reports.lock().is_none());
        assert!(routing.local_coordinator.lock().is_none());
    }
}
