//! [`GossipPlacement`]: gives shards to members without a log, each node by what it sees.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom::remote::{PeerState, RemoteMessage};
use greenroom::supervision::RestartType;
use greenroom::{Actor, Entities, SlowSubscriber};
use greenroom_protocols_core::sharding::{
    self, LeaseGrant, ShardMap, ShardMapCommand, ShardingConfig, rendezvous_assignment,
};

use super::coordinator::RenewLease;
use super::proxy::spawn_sharded_entities;
use super::region::RegionHost;
use super::routing::RoutingTable;
use crate::membership::{Member, MemberId, Membership};

/// Enough that each of some hundred members has its share to within a third.
const SHARD_COUNT: u32 = 4_096;

/// A node asks nobody but itself, so this ends only when it stands still for as long.
const LEASE_DURATION: Duration = Duration::from_secs(60 * 60);

/// For who could not be reached, for news that were missed, and for a node that has to hear again
/// that it may rely on what it knows.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

impl Membership {
    /// Has an actor for each key, at the member that is to have it by this node's own view: without
    /// a log, and with [less that holds](crate::entities#without-a-log). Members whose
    /// [profile](crate::membership::Metadata) has the name of the entities as a tag have them; all
    /// reach them. Call it at each of both, with keys of the same text.
    ///
    /// [`Entities::get`] refuses a key whose text does not parse back to an equal key; see
    /// [`encode_key`](greenroom::codec::encode_key).
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: there are actors of this name, or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// Dropped, some of it may be there.
    pub async fn entities<K, A>(
        &self,
        name: &str,
        factory: impl Fn(&K) -> A + Send + Sync + 'static,
    ) -> Result<Entities<K, A::Msg>, SpawnError>
    where
        K: Display + FromStr + PartialEq + Clone + Send + Sync + 'static,
        A: Actor<Msg: RemoteMessage>,
    {
        let config = ShardingConfig {
            shard_count: SHARD_COUNT,
            lease_duration: LEASE_DURATION,
            ..ShardingConfig::default()
        };
        let routing = Arc::new(RoutingTable::new(&self.node, 1, config));
        let (actor_routing, membership, tag) =
            (Arc::clone(&routing), self.clone(), name.to_owned());
        let placement = self
            .system
            .spawn(format!("{name}-placement"), move || GossipPlacement {
                routing: Arc::clone(&actor_routing),
                membership: membership.clone(),
                tag: tag.clone(),
                members: BTreeMap::new(),
                shard_map: ShardMap::default(),
                pending_grant: None,
            });
        placement.restart(RestartType::Temporary).await?;
        RegionHost::spawn(&self.system, &routing, name.to_owned(), None).await?;
        spawn_sharded_entities(&self.system, &routing, name, factory).await
    }
}

/// What a [`Desk`](super::desk) is for all nodes, this is for its own.
struct GossipPlacement {
    routing: Arc<RoutingTable>,
    membership: Membership,
    tag: String,
    /// Who has the tag, by name.
    members: BTreeMap<String, MemberId>,
    /// Who has which shard, as far as this node can see.
    shard_map: ShardMap<MemberId>,
    /// The version that its node knows, and what tells it the next one.
    pending_grant: Option<(u64, Reply<LeaseGrant<MemberId>>)>,
}

#[actor]
impl GossipPlacement {
    #[started]
    async fn on_start(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        *self.routing.local_coordinator.lock() = Some(ctx.adapt(GossipPlacementMsg::RenewLease)?);
        let events = self.membership.events();
        events.subscribe_as(ctx, SlowSubscriber::Miss, |_| GossipPlacementMsg::Refresh)?;
        ctx.set_interval("refresh", REFRESH_INTERVAL, || GossipPlacementMsg::Refresh)?;
        self.refresh(ctx).await
    }

    #[message]
    fn renew_lease(&mut self, request: RenewLease) {
        let RenewLease(_, renewal, reply) = request;
        let is_outdated = renewal.version != self.shard_map.version();
        self.pending_grant = Some((renewal.version, reply));
        if is_outdated {
            self.send_grant();
        }
    }

    #[message]
    async fn refresh(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        // A node that has left sees nobody, and what it has seen last is as good as anything.
        let mut members = self.membership.members().await.unwrap_or_default();
        members.retain(|member| member.metadata.has_tag(&self.tag));
        if members.is_empty() {
            tracing::warn!(tag = self.tag, "no member has this tag, so entities wait");
        }
        self.connect_to_members(&members, ctx)?;
        let lost_shards = self.reassign(&members);
        self.send_grant();
        let routing = Arc::clone(&self.routing);
        if !lost_shards.is_empty() {
            ctx.spawn_task(async move { routing.drain(lost_shards).await })?;
        }
        Ok(())
    }
}

impl GossipPlacement {
    /// Gives each shard the member that it likes best, and says which ones this node has no more.
    fn reassign(&mut self, members: &[Arc<Member>]) -> Vec<u32> {
        let local_id = &self.routing.local_id;
        let member_ids = members.iter().map(|member| {
            let id = member.id.clone();
            // After a partition it is a member in another life, and a node in the same.
            let is_local = id.name() == local_id.name();
            (
                id.name().to_owned(),
                if is_local { local_id.clone() } else { id },
            )
        });
        let member_ids = member_ids.collect();
        if self.members == member_ids {
            // Most news are of something else.
            return Vec::new();
        }
        self.members = member_ids;
        // By name: one that is started again has what it had.
        let eligible = self.members.keys().map(|name| sharding::WeightedNode {
            node: name.as_str(),
            weight: 1,
        });
        let assignment = rendezvous_assignment(&eligible.collect::<Vec<_>>(), SHARD_COUNT);
        let previous_owner = |shard: u32| {
            self.shard_map
                .owners()
                .get(shard as usize)
                .map(|owner| &owner.node)
        };
        let assignment = (0..)
            .zip(assignment)
            .map(|(shard, name)| (shard, &self.members[name]));
        let changed: BTreeMap<_, _> = assignment
            .filter(|(shard, id)| previous_owner(*shard) != Some(id))
            .map(|(shard, id)| (shard, id.clone()))
            .collect();
        let lost_shards = changed.keys().copied();
        let lost_shards = lost_shards
            .filter(|shard| previous_owner(*shard) == Some(local_id))
            .collect();
        if !changed.is_empty() {
            self.routing.log_assignment(&self.tag, &changed);
            let result = self.shard_map.apply(ShardMapCommand::Assign(0, changed));
            debug_assert!(result.is_ok(), "nobody else changes it");
        }
        lost_shards
    }

    fn send_grant(&mut self) {
        if let Some((known_version, reply)) = self.pending_grant.take() {
            reply.send(LeaseGrant {
                version: self.shard_map.version(),
                owners: self.shard_map.changes_since(known_version),
                handoff: None,
                has_eligible_owner: true,
            });
        }
    }

    /// Connects this node with members that it may have something for.
    fn connect_to_members(&self, members: &[Arc<Member>], ctx: &mut Context<Self>) -> ActorResult {
        let mut unconnected = members.to_vec();
        unconnected.retain(|member| member.id.name.as_str() != self.routing.local_id.name());
        for peer in self.routing.node.peers() {
            if peer.state() == PeerState::Connected {
                unconnected.retain(|member| member.id.name.as_str() != peer.name());
            }
        }
        if !unconnected.is_empty() {
            let node = self.routing.node.clone();
            ctx.spawn_task(async move {
                // Who is not there may be at the next look.
                join_all(
                    unconnected
                        .iter()
                        .map(|member| node.connect_to(member.id.name.as_str(), &member.address)),
                )
                .await;
            })?;
        }
        Ok(())
    }
}
