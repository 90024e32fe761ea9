//! [`DataLog`]: keeps the replicas of a data log on the voters, and on no other node.
//!
//! # Design
//!
//! Every node has the log of the shards, and its members say who is a voter. Each node derives its
//! part from that, so an interrupted change continues by itself:
//!
//! - A voter without a replica starts one. It joins the data log, and votes once it has caught up.
//! - The leader of the data log removes a former voter, but only once all current ones vote there.
//!   The data log thus never has fewer voters than the shard log because of a removal.
//! - A node deletes its replica once another node has confirmed that the removal is committed. An
//!   outdated copy could otherwise be backed up or recovered, and could not join again.
//!
//! The stores use a [`LogProxy`], which has the local replica only while that is a voter.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Either, select};
use greenroom::Failure;
use greenroom_protocols::journal::Journal;
use greenroom_protocols::replicated_log::{
    LogProxy, MemberKind, NodeName, RaftHandle, RaftStatus, ReplicatedLog, ReplicatedLogExt,
    StateMachine, has_replica,
};
use greenroom_protocols::sharding::{MemberId, ShardMap};
use greenroom_resilience::logging;
use tokio::time::{sleep, timeout};

use super::providers::{Data, Logs, Providers};
use super::services::check_log;
use crate::error::ClusterError;
use crate::node::LogId;

/// The time between two checks while the members change. The replica of the data log announces
/// every entry, which is far too often to wait for.
const CHANGING_INTERVAL: Duration = Duration::from_millis(100);

/// The longest time between two checks otherwise. A change of the shard log ends it.
const STABLE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a step that needs other nodes may take, before the members are read again.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type ShardLog = ReplicatedLog<ShardMap<MemberId>>;

/// This node's part in one data log.
pub(super) struct DataLog<A: StateMachine> {
    providers: Arc<Providers>,
    id: LogId<'static>,
    journal: Journal,
    shards: ShardLog,
    proxy: LogProxy<A>,
    /// The replica, also while it is joining or leaving.
    replica: Option<ReplicatedLog<A>>,
}

impl<A: StateMachine> DataLog<A> {
    /// Starts the replica if this node has or needs one, and then follows the voters.
    pub(super) async fn start(
        providers: &Arc<Providers>,
        id: LogId<'static>,
        shards: &ShardLog,
    ) -> Result<LogProxy<A>, Failure> {
        let local = &providers.local;
        let name = id.name();
        let proxy = LogProxy::new(&local.node, name, raft(shards).group());
        let mut this = Self {
            providers: Arc::clone(providers),
            id,
            journal: providers.stores.replicated.journal(name),
            shards: shards.clone(),
            proxy: proxy.clone(),
            replica: None,
        };

        // A former voter may still be needed for the quorum.
        if has_replica(&this.journal).await? {
            let voters = voters(&status(shards).await);
            this.start_replica(&voters).await?;
        }
        this.follow_role().await?;

        let shards = shards.clone();
        let checked = proxy.clone();
        let health = &local.registry.health;
        let limit = health.config.timeout;
        let check = move || check(name, shards.clone(), checked.clone(), limit).boxed();
        local.registry.add_check(Arc::new(check));

        if matches!(providers.data, Data::Embedded) {
            let proxy = proxy.clone();
            let check = move || check_leader(name, proxy.replica(), limit).boxed();
            health.add_check(Arc::new(check));
        }

        local
            .registry
            .inspect(|inspector| inspector.statistics(name, &proxy));
        local.tasks.spawn("data log membership", this.run());
        Ok(proxy)
    }

    async fn run(mut self) {
        let failure = loop {
            let changed = self.shards.changed();
            match self.step().await {
                Ok(interval) => {
                    let _ = timeout(interval, changed).await;
                }
                Err(failure) => break failure,
            }
        };

        let local = &self.providers.local;
        let component = format!("log {:?}", self.id.name());
        if !local.is_shutting_down() {
            local.system.fail(ClusterError::start(&component, failure));
        }
    }

    /// Takes the next step toward the voters of the shard log. Returns the time until the next.
    async fn step(&mut self) -> Result<Duration, Failure> {
        let (shards, own) = self.follow_role().await?;
        let (Some(replica), Some(own)) = (self.replica.clone(), own) else {
            return Ok(STABLE_INTERVAL);
        };

        let voters = voters(&shards);
        let has_former_voter = own
            .members
            .members()
            .any(|(member, _)| !voters.contains(&member.node));

        if own.leader.as_ref() == Some(&own.id) {
            if has_former_voter {
                let _ = timeout(STEP_TIMEOUT, self.remove_former_voters(&replica)).await;
            }
        } else if self.proxy.replica().is_none() || own.leader.is_none() {
            // A replica is not told that it was removed: the leader only stops sending to it.
            let was_removed = timeout(STEP_TIMEOUT, self.was_removed(&shards, &own)).await;
            if was_removed == Ok(Some(true)) {
                self.discard(&replica).await?;
            }

            return Ok(CHANGING_INTERVAL);
        }

        if has_former_voter {
            Ok(CHANGING_INTERVAL)
        } else {
            Ok(STABLE_INTERVAL)
        }
    }

    /// Starts the replica if this node is a voter, and updates the proxy. Returns the status of the
    /// shard log, and that of the replica.
    async fn follow_role(&mut self) -> Result<(RaftStatus, Option<RaftStatus>), Failure> {
        loop {
            let shards = status(&self.shards).await;
            let voters = voters(&shards);
            self.proxy.set_voters(&voters);

            let own = match &self.replica {
                Some(replica) => Some(status(replica).await),
                None => None,
            };
            let kind = own.as_ref().and_then(|own| own.members.kind_of(&own.id));
            self.set_serving(is_voter(&shards) && kind == Some(MemberKind::Voter));

            if own.is_some() || !is_voter(&shards) {
                return Ok((shards, own));
            }

            // The start waits for these voters, so it is repeated if they are replaced.
            let replaced = until_replaced(self.shards.clone(), self.journal.clone(), &voters);
            let start = Box::pin(self.start_replica(&voters));
            match select(start, pin!(replaced)).await {
                Either::Left((result, _)) | Either::Right((result, _)) => result?,
            }
        }
    }

    async fn start_replica(&mut self, voters: &BTreeSet<NodeName>) -> Result<(), Failure> {
        let Logs::Raft(raft) = &self.providers.logs else {
            unreachable!("only embedded Raft has voters");
        };

        let replica = raft.start_data_log(self.id, voters.clone()).await?;
        self.providers.register_log(self.id.name(), &replica);
        self.replica = Some(replica);
        Ok(())
    }

    fn set_serving(&self, is_serving: bool) {
        let replica = self.replica.clone().filter(|_| is_serving);
        self.proxy.set_replica(replica);

        let mut remote_logs = self.providers.remote_logs.lock();
        if is_serving {
            remote_logs.remove(self.id.name());
        } else {
            remote_logs.insert(self.id.name());
        }
    }

    /// Returns the status of the shard log, if a quorum confirms its members.
    async fn confirmed_shards(&self) -> Option<RaftStatus> {
        self.shards.read(|_| ()).await.ok()?;
        let shards = status(&self.shards).await;
        shards.are_members_committed.then_some(shards)
    }

    async fn remove_former_voters(&self, replica: &ReplicatedLog<A>) -> Option<()> {
        let shards = self.confirmed_shards().await?;
        let own = status(replica).await;
        let voters = voters(&shards);

        let (kept, former): (Vec<_>, Vec<_>) = own
            .members
            .members()
            .partition(|(id, _)| voters.contains(&id.node));
        let kept: BTreeMap<_, _> = kept
            .into_iter()
            .map(|(id, kind)| (id.node.clone(), kind))
            .collect();

        let have_all_caught_up = shards
            .members
            .members()
            .filter(|(_, kind)| kind.is_voting())
            .all(|(id, kind)| kept.get(&id.node) == Some(&kind));

        if former.is_empty() || !have_all_caught_up || !own.are_members_committed {
            return None;
        }

        replica.change_membership(kept).await.ok()
    }

    /// Returns whether the data log has committed members without the replica with status `own`,
    /// and will not add it.
    async fn was_removed(&self, shards: &RaftStatus, own: &RaftStatus) -> Option<bool> {
        if own.is_awaiting_join && is_voter(shards) {
            return Some(false);
        }

        let members = self.proxy.members().await.ok()??;
        if members.kind_of(&own.id).is_some() {
            return Some(false);
        }

        // A node that is outside of the cluster, such as an old copy of a disk, keeps its data.
        let shards = self.confirmed_shards().await?;
        Some(shards.members.kind_of(&shards.id).is_some())
    }

    async fn discard(&mut self, replica: &ReplicatedLog<A>) -> Result<(), Failure> {
        let log = self.id.name();
        let registry = &self.providers.local.registry;

        self.replica = None;
        self.set_serving(false);
        #[cfg(feature = "axum")]
        registry.admin.remove_log(log);
        registry.health.remove_log(log);

        raft(replica).discard(&self.journal).await?;
        registry.inspect(|inspector| inspector.without_log(log));
        logging::info!(log, "deleted the replica, because it has left the log");

        Ok(())
    }
}

fn raft<A: StateMachine>(log: &ReplicatedLog<A>) -> &RaftHandle {
    log.raft_handle().expect("the log is on embedded Raft")
}

/// Waits for the status of `log`. A replica that has failed ends the node, with its own error.
async fn status<A: StateMachine>(log: &ReplicatedLog<A>) -> RaftStatus {
    loop {
        match raft(log).status().await {
            Ok(status) => return status,
            Err(_) => sleep(CHANGING_INTERVAL).await,
        }
    }
}

/// Returns the nodes that vote in a log, or will once they have caught up.
fn voters(status: &RaftStatus) -> BTreeSet<NodeName> {
    status
        .members
        .members()
        .filter(|(_, kind)| *kind != MemberKind::Learner)
        .map(|(replica, _)| replica.node.clone())
        .collect()
}

/// Returns whether the local replica is among the [`voters`]. Its node may be listed with the
/// replica of a lost disk.
fn is_voter(status: &RaftStatus) -> bool {
    let kind = status.members.kind_of(&status.id);
    kind.is_some_and(|kind| kind != MemberKind::Learner)
}

/// Waits until the voters of `shards` differ from `known`, while `journal` has no replica yet.
async fn until_replaced(
    shards: ShardLog,
    journal: Journal,
    known: &BTreeSet<NodeName>,
) -> Result<(), Failure> {
    loop {
        let changed = shards.changed();
        if voters(&status(&shards).await) != *known && !has_replica(&journal).await? {
            return Ok(());
        }
        changed.await;
    }
}

/// Checks that a voter votes in the log `name` too, and that another node reaches it.
async fn check<A: StateMachine>(
    name: &'static str,
    shards: ShardLog,
    proxy: LogProxy<A>,
    limit: Duration,
) -> Option<String> {
    if let Some(replica) = proxy.replica() {
        return check_log(name.to_owned(), Arc::new(replica), limit).await;
    }

    let check = async {
        if is_voter(&status(&shards).await) {
            return Some("has not promoted this node to voter yet".to_owned());
        }
        let error = proxy.members().await.err()?;
        Some(format!("failed: {error}"))
    };

    let problem = match timeout(limit, check).await {
        Ok(problem) => problem?,
        Err(_) => "is not served by any voter".to_owned(),
    };
    Some(format!("log {name:?} {problem}"))
}

/// Checks that a voter hears from a leader, which takes no message and so suits an idle node.
async fn check_leader<A: StateMachine>(
    name: &'static str,
    replica: Option<ReplicatedLog<A>>,
    limit: Duration,
) -> Option<String> {
    let problem = match timeout(limit, replica?.leader()).await {
        Ok(Ok(None)) => "has no leader",
        Ok(_) => return None,
        Err(_) => "does not respond",
    };
    Some(format!("log {name:?} {problem}"))
}
