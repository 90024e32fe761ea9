//! [`Muster`]: gives shards to members without a log, each node by what it sees.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom::remote::{PeerState, RemoteMessage};
use greenroom::supervision::ChildKind;
use greenroom::{Actor, Entities, SlowSubscriber};
use greenroom_protocols_core::placement::{self, Change, Grant, Settings, Table, favourites};

use super::desk::Call;
use super::life::Life;
use super::spread::spread;
use super::tenancy::Tenancy;
use super::view::View;
use crate::membership::{Member, Membership};

/// Enough that each of some hundred members has its share to within a third.
const SHARDS: u32 = 4_096;

/// A node asks nobody but itself, so this ends only when it stands still for as long.
const LEASE: Duration = Duration::from_secs(60 * 60);

/// For who could not be reached, for news that were missed, and for a node that has to hear again
/// that it may rely on what it knows.
const LOOK: Duration = Duration::from_secs(5);

impl Membership {
    /// Has an actor for each key, at the member that is to have it by this node's own view: without
    /// a log, and with [less that holds](crate::entities#without-a-log). Members whose
    /// [profile](crate::membership::Profile) has the name of the entities as a tag have them; all
    /// reach them. Call it at each of both, with keys of the same text.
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
        K: Display + FromStr + Clone + Send + Sync + 'static,
        A: Actor<Msg: RemoteMessage>,
    {
        let settings = Settings {
            shards: SHARDS,
            lease: LEASE,
            ..Settings::default()
        };
        let view = Arc::new(View::new(&self.node, 1, settings));
        let (own, membership, tag) = (Arc::clone(&view), self.clone(), name.to_owned());
        let muster = self.system.spawn(format!("{name}-muster"), move || Muster {
            view: Arc::clone(&own),
            membership: membership.clone(),
            tag: tag.clone(),
            members: BTreeMap::new(),
            table: Table::default(),
            caller: None,
        });
        muster.kind(ChildKind::Temporary).await?;
        Tenancy::begin(&self.system, &view, name.to_owned(), None).await?;
        spread(&self.system, &view, name, factory).await
    }
}

/// What a [`Desk`](super::desk) is for all nodes, this is for its own.
struct Muster {
    view: Arc<View>,
    membership: Membership,
    tag: String,
    /// Who has the tag, by name.
    members: BTreeMap<String, Life>,
    /// Who has which shard, as far as this node can see.
    table: Table<Life>,
    /// The version that its node knows, and what tells it the next one.
    caller: Option<(u64, Reply<Grant<Life>>)>,
}

#[actor]
impl Muster {
    #[started]
    async fn begin(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        *self.view.desk.lock() = Some(ctx.adapt(MusterMsg::Call)?);
        let news = self.membership.events();
        news.subscribe_as(ctx, SlowSubscriber::Miss, |_| MusterMsg::Look)?;
        ctx.set_interval("look", LOOK, || MusterMsg::Look)?;
        self.look(ctx).await
    }

    #[message]
    fn call(&mut self, call: Call) {
        let Call(_, renewal, reply) = call;
        let is_news = renewal.version != self.table.version();
        self.caller = Some((renewal.version, reply));
        if is_news {
            self.answer();
        }
    }

    #[message]
    async fn look(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        // A node that has left sees nobody, and what it has seen last is as good as anything.
        let mut members = self.membership.members().await.unwrap_or_default();
        members.retain(|member| member.profile.has(&self.tag));
        if members.is_empty() {
            tracing::warn!(tag = self.tag, "no member has this tag, so entities wait");
        }
        self.meet(&members, ctx)?;
        let lost = self.assign(&members);
        self.answer();
        let view = Arc::clone(&self.view);
        if !lost.is_empty() {
            ctx.spawn_task(async move { view.vacate(lost).await })?;
        }
        Ok(())
    }
}

impl Muster {
    /// Gives each shard the member that it likes best, and says which ones this node has no more.
    fn assign(&mut self, members: &[Arc<Member>]) -> Vec<u32> {
        let me = &self.view.me;
        let lives = members.iter().map(|member| {
            let life = Life::of_member(member);
            // After a partition it is a member in another life, and a node in the same.
            let is_me = life.name() == me.name();
            (
                life.name().to_owned(),
                if is_me { me.clone() } else { life },
            )
        });
        let lives = lives.collect();
        if self.members == lives {
            // Most news are of something else.
            return Vec::new();
        }
        self.members = lives;
        // By name: one that is started again has what it had.
        let able = self.members.keys().map(|name| placement::Member {
            node: name.as_str(),
            weight: 1,
        });
        let plan = favourites(&able.collect::<Vec<_>>(), SHARDS);
        let before = |shard: u32| self.table.owners().get(shard as usize).map(|it| &it.node);
        let plan = (0..)
            .zip(plan)
            .map(|(shard, name)| (shard, &self.members[name]));
        let changed: BTreeMap<_, _> = plan
            .filter(|(shard, life)| before(*shard) != Some(life))
            .map(|(shard, life)| (shard, life.clone()))
            .collect();
        let lost = changed.keys().copied();
        let lost = lost.filter(|shard| before(*shard) == Some(me)).collect();
        if !changed.is_empty() {
            let assigned = self.table.apply(Change::Assign(0, changed));
            debug_assert!(assigned.is_ok(), "nobody else changes it");
        }
        lost
    }

    fn answer(&mut self) {
        if let Some((known, reply)) = self.caller.take() {
            reply.send(Grant {
                version: self.table.version(),
                owners: self.table.since(known),
                moving: None,
                has_heirs: true,
            });
        }
    }

    /// Connects this node with members that it may have something for.
    fn meet(&self, members: &[Arc<Member>], ctx: &mut Context<Self>) -> ActorResult {
        let mut others = members.to_vec();
        others.retain(|member| member.life.name.as_str() != self.view.me.name());
        for peer in self.view.node.peers() {
            if peer.state() == PeerState::Connected {
                others.retain(|member| member.life.name.as_str() != peer.name());
            }
        }
        if !others.is_empty() {
            let node = self.view.node.clone();
            ctx.spawn_task(async move {
                // Who is not there may be at the next look.
                join_all(
                    others
                        .iter()
                        .map(|member| node.connect_to(member.life.name.as_str(), &member.address)),
                )
                .await;
            })?;
        }
        Ok(())
    }
}
