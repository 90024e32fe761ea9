//! [`GossipPlacement`]: shard placement without a log, from each node's view of the membership.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use greenroom::prelude::*;
use greenroom::remote::{PeerState, RemoteMessage};
use greenroom::supervision::RestartType;
use greenroom::{Actor, Entities, SlowSubscriber};
use greenroom_protocols_core::sharding::{
    self, LeaseGrant, ShardMap, ShardMapCommand, ShardingConfig, rendezvous_assignment, shard_of,
};

use super::coordinator::{Granted, RenewLease};
use super::region::RegionHost;
use super::routing::RoutingTable;
use crate::membership::{Member, MemberId, Membership};

/// The number of shards: enough to keep the load of each of a few hundred members within a third of
/// its fair share.
const SHARD_COUNT: u32 = 4_096;

/// The duration of the shard lease. Each node grants its own lease, so it expires only if the
/// process is paused for this long.
const LEASE_DURATION: Duration = Duration::from_secs(60 * 60);

/// The interval of the periodic refresh, which reconnects to unreachable members, catches up on
/// missed membership events and renews the local lease.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

impl Membership {
    /// Creates entities that are placed according to this node's view of the membership. This needs
    /// no replicated log, but has [weaker guarantees](crate::sharding#sharding-without-a-log).
    ///
    /// Members whose [metadata](crate::membership::Metadata) has the tag `name` host the entities,
    /// which `factory` builds. Call this method on every member that hosts entities or sends to
    /// them, with key types that have the same text form.
    ///
    /// [`Entities::get`] rejects a key whose text does not parse back to an equal key; see
    /// [`encode_key`](greenroom::codec::encode_key).
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if `name` is taken or the system is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the supporting actors may already be running.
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
        let entities = self.system.entities(name, factory);
        let (entities, _) = routing.route(entities, false).await?;
        let local = entities.clone();
        let drain: DrainFn = Arc::new(move |shards| {
            let local = local.clone();
            let is_lost =
                move |key: &str| shards.binary_search(&shard_of(key, SHARD_COUNT)).is_ok();
            Box::pin(async move { local.drain_where(is_lost).await })
        });
        let (actor_routing, membership, tag) =
            (Arc::clone(&routing), self.clone(), name.to_owned());
        let placement = self
            .system
            .spawn(format!("{name}-placement"), move || GossipPlacement {
                routing: Arc::clone(&actor_routing),
                membership: membership.clone(),
                tag: tag.clone(),
                drain: Arc::clone(&drain),
                members: BTreeMap::new(),
                shard_map: ShardMap::default(),
                pending_grant: None,
            });
        placement.restart(RestartType::Temporary).await?;
        RegionHost::spawn(&self.system, &routing, name.to_owned(), None).await?;
        Ok(entities)
    }
}

/// Stops the local entities in the given shards, which are in ascending order.
type DrainFn = Arc<dyn Fn(Vec<u32>) -> BoxFuture<'static, ()> + Send + Sync>;

/// An actor that replaces the shard coordinator when there is no replicated log. It derives shard
/// owners from the gossip membership, and grants leases only to the local shard region.
struct GossipPlacement {
    routing: Arc<RoutingTable>,
    membership: Membership,
    tag: String,
    drain: DrainFn,
    /// The members that host entities (those whose metadata has `tag`), by name.
    members: BTreeMap<String, MemberId>,
    /// The shard owners according to this node's view of the membership.
    shard_map: ShardMap<MemberId>,
    /// The local shard region's lease renewal request, while it is unanswered: the version of the
    /// shard map that the region has, and the reply channel.
    pending_grant: Option<(u64, Reply<Granted>)>,
}

#[actor(untraced)]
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
        let RenewLease { renewal, reply, .. } = request;
        let is_outdated = renewal.version != self.shard_map.version();
        self.pending_grant = Some((renewal.version, reply));
        if is_outdated {
            self.send_grant();
        }
    }

    #[message]
    async fn refresh(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        // A node that has left gets no member list, and keeps its last assignment.
        let mut members = self.membership.members().await.unwrap_or_default();
        members.retain(|member| member.metadata.has_tag(&self.tag));
        if members.is_empty() {
            tracing::warn!(
                tag = self.tag,
                "no member has the tag required to host these entities; messages to them may wait"
            );
        }
        self.connect_to_members(&members, ctx)?;
        let lost_shards = self.reassign(&members);
        self.send_grant();
        if !lost_shards.is_empty() {
            ctx.spawn_task((self.drain)(lost_shards))?;
        }
        Ok(())
    }
}

impl GossipPlacement {
    /// Assigns shards to `members` by rendezvous hashing. Returns the shards that this node has
    /// lost.
    fn reassign(&mut self, members: &[Arc<Member>]) -> Vec<u32> {
        let local_id = &self.routing.local_id;
        let member_ids = members.iter().map(|member| {
            let id = member.id.clone();
            // After a partition, this node rejoins with a new member generation, but its region
            // keeps the original ID.
            let is_local = id.name() == local_id.name();
            (
                id.name().to_owned(),
                if is_local { local_id.clone() } else { id },
            )
        });
        let member_ids = member_ids.collect();
        if self.members == member_ids {
            // Most membership events do not change the set of hosts.
            return Vec::new();
        }
        self.members = member_ids;
        // Hash by name, so that a restarted member gets its previous shards back.
        let eligible = self.members.keys().map(|name| sharding::WeightedNode {
            node: name.as_str(),
            weight: 1,
        });
        let assignment = rendezvous_assignment(&eligible.collect::<Vec<_>>(), SHARD_COUNT);
        let previous_owner = |shard: u32| {
            self.shard_map
                .owners(&self.tag)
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
            let changed = BTreeMap::from([(self.tag.clone(), changed)]);
            self.routing.log_assignment(&changed);
            let result = self.shard_map.apply(ShardMapCommand::Assign(0, changed));
            debug_assert!(result.is_ok(), "only this actor modifies the shard map");
        }
        lost_shards
    }

    fn send_grant(&mut self) {
        if let Some((known_version, reply)) = self.pending_grant.take() {
            let grant = LeaseGrant {
                version: self.shard_map.version(),
                owners: self.shard_map.changes_since(known_version),
                ..LeaseGrant::default()
            };
            reply.send((grant, None));
        }
    }

    /// Connects to those of `members` that this node is not connected to.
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
                // Failed connections are retried at the next refresh.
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
