//! Detects that two clusters of the same name have met, and stops the smaller one.
//!
//! # Design
//!
//! Bootstrap cannot see a cluster whose nodes are all stopped, and nodes that once ran alone each
//! have their own logs. Gossip merges such clusters, and both would then grant the same locks and
//! shards. Each node therefore compares its Raft group with those of the members that its log does
//! not list. In a healthy cluster, those are only the nodes that are joining.
//!
//! It uses the log of the shards, because that also differs between two imports of one export.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom::remote::{Node, ReconnectingRef};
use greenroom_protocols::Membership;
use greenroom_protocols::replicated_log::{GroupId, ReplicatedLog, ReplicatedLogExt};
use greenroom_protocols::sharding::{MemberId, ShardMap};
use greenroom_resilience::logging;
use tokio::time::{sleep, timeout};

use crate::error::ClusterError;
use crate::node::{LocalNode, Tasks};

const PUBLISHED_NAME: &str = "greenroom/split-detector";

/// The time between two checks, and how long a member may take to answer.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of consecutive checks that must find another cluster at least as large before a node
/// stops. A node that has just started may see the other cluster's nodes before those of its own.
const MAX_FAILED_CHECKS: u32 = 3;

#[derive(Clone)]
struct SplitDetector {
    system: System,
    node: Node,
    tasks: Tasks,
    membership: Membership,
    shards: ReplicatedLog<ShardMap<MemberId>>,
    group: GroupId,
}

#[actor(untraced, remote = "greenroom/split-detector@1")]
impl SplitDetector {
    #[started]
    fn start_checks(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.node.publish(PUBLISHED_NAME, &ctx.myself());
        let detector = self.clone();
        let run = async move { detector.run().await };
        self.tasks.spawn_in(ctx, "split detector", run)
    }

    #[message]
    fn group(&mut self) -> u64 {
        self.group.0
    }
}

/// Starts the detector, unless `shards` is in an external store.
pub(crate) async fn start(
    local: &LocalNode,
    membership: Membership,
    shards: &ReplicatedLog<ShardMap<MemberId>>,
) -> Result<(), ClusterError> {
    let Some(raft) = shards.raft_handle() else {
        return Ok(());
    };

    let detector = SplitDetector {
        system: local.system.clone(),
        node: local.node.clone(),
        tasks: local.tasks.clone(),
        membership,
        shards: shards.clone(),
        group: raft.group(),
    };

    local
        .system
        .spawn("cluster-split-detector", move || detector.clone())
        .await
        .map_err(|error| ClusterError::start("the split detector", error))?;

    Ok(())
}

impl SplitDetector {
    async fn run(&self) {
        let mut failed_checks = 0;
        let mut reported = BTreeSet::new();
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(mut groups) = self.members_by_group().await else {
                continue;
            };

            let own = groups.remove(&self.group).unwrap_or_default();
            let other = groups
                .into_values()
                .max_by_key(BTreeSet::len)
                .unwrap_or_default();
            let has_failed = !other.is_empty() && other.len() >= own.len();
            failed_checks = if has_failed { failed_checks + 1 } else { 0 };

            if failed_checks >= MAX_FAILED_CHECKS {
                let reason = format!(
                    "the data of {own:?} and that of {other:?} are from separate clusters with \
                     the same name; decide which one to keep, and move the data directories of \
                     the other one aside, or separate them by `cluster.name`"
                );
                let error = ClusterError::config("node.data_dir", reason);
                self.system.fail(error);
                return;
            }

            if !other.is_empty() && other != reported {
                logging::error!(nodes = ?other, "members belong to another cluster of this name");
            }

            reported = other;
        }
    }

    /// Returns the names of the members by their Raft group, without those that do not answer.
    async fn members_by_group(&self) -> Option<BTreeMap<GroupId, BTreeSet<String>>> {
        let replicas = self.shards.raft_handle()?.status().await.ok()?.members;
        let listed: BTreeSet<_> = replicas.members().map(|(id, _)| id.node.as_str()).collect();
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();

        // A replica that is joining has not received the list yet.
        if listed.is_empty() {
            return Some(groups);
        }

        let members = self.membership.members().await.ok()?;
        let mut queries = Vec::new();
        for member in &members {
            let name = member.id.name();
            let is_own = name == self.node.name() || listed.contains(name);
            queries.push(async move {
                let group = if is_own {
                    self.group
                } else {
                    self.ask_group(name, &member.address).await?
                };
                Some((group, name))
            });
        }

        for (group, name) in join_all(queries).await.into_iter().flatten() {
            groups.entry(group).or_default().insert(name.to_owned());
        }

        Some(groups)
    }

    async fn ask_group(&self, name: &str, address: &str) -> Option<GroupId> {
        let peer = ReconnectingRef::<SplitDetectorMsg>::new(&self.node, name, PUBLISHED_NAME)
            .address(address);
        let ask = async { peer.resolve().await.ok()?.group().await.ok() };
        timeout(CHECK_INTERVAL, ask).await.ok()?.map(GroupId)
    }
}

#[cfg(test)]
mod tests {
    use greenroom_support::golden::{cbor, check};

    use super::SplitDetectorMsg;

    #[test]
    fn requests_match_their_fixture() {
        check(
            "split-detector@1",
            &[("message", cbor!(SplitDetectorMsg)), ("reply", cbor!(u64))],
        );
    }
}
