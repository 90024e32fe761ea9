//! [`PeerGroup`]: reaches the actor that a component runs on each member of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use greenroom::remote::{ReconnectingRef, RemoteMessage};
use greenroom::{Actor, ActorRef, ActorResult, Context, Failure, TrySendError};
use greenroom_machine::NodeName;
use greenroom_resilience::logging;
use parking_lot::Mutex;

use super::{Member, MemberState, Membership, MembershipExt, NotAMember};

/// The delay after a failed lookup before [`PeerGroup::send`] starts another one.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The most messages that wait for the lookup of one peer. It covers the first round of a protocol.
const MAX_PENDING: usize = 64;

/// A change that [`PeerGroup::follow_members`] reports.
pub(crate) enum MemberChange {
    /// The alive and suspect members, including this node.
    Members(BTreeSet<NodeName>),
    /// A node that the preceding `Members` no longer lists has left gracefully.
    Left(NodeName),
    /// This node is no longer a member. It is the last change.
    LocalLeft,
}

pub(crate) fn member_names(members: &[Arc<Member>]) -> BTreeSet<NodeName> {
    members
        .iter()
        .map(|member| member.id.name.clone())
        .collect()
}

/// The actors that the members of a cluster publish under one name. Cheap to clone.
pub(crate) struct PeerGroup<M: RemoteMessage>(Arc<Inner<M>>);

struct Inner<M: RemoteMessage> {
    membership: Membership,
    name: String,
    peers: Mutex<BTreeMap<NodeName, Peer<M>>>,
}

enum Peer<M: RemoteMessage> {
    /// A lookup is in progress, and these messages wait for it.
    Resolving(Vec<M>),
    Resolved(ActorRef<M>),
}

impl<M: RemoteMessage> PeerGroup<M> {
    /// Creates the group of the actors that are published as `name`. Does no I/O.
    pub(crate) fn new(membership: &Membership, name: String) -> Self {
        Self(Arc::new(Inner {
            membership: membership.clone(),
            name,
            peers: Mutex::default(),
        }))
    }

    /// Publishes this node's `actor` to the other members.
    pub(crate) fn publish(&self, actor: &ActorRef<M>) {
        self.0.membership.node.publish(self.0.name.clone(), actor);
    }

    /// Sends each change of the members to the actor of `ctx`, starting with the current ones, for
    /// as long as it runs. `convert` returns the message for a change, or `None` to ignore it.
    pub(crate) fn follow_members<A: Actor>(
        &self,
        ctx: &mut Context<A>,
        convert: impl Fn(MemberChange) -> Option<A::Msg> + Send + Sync + 'static,
    ) -> ActorResult {
        let group = self.clone();
        let actor = ctx.myself();
        ctx.spawn_task(async move {
            let mut known = Vec::new();
            let mut is_member = true;
            while is_member {
                let changes = group.next_changes(&mut known).await;
                is_member = changes.is_ok();

                for change in changes.unwrap_or_else(|_| vec![MemberChange::LocalLeft]) {
                    if let Some(message) = convert(change) {
                        // It fails only if the actor has stopped, which also aborts this task.
                        let _ = actor.tell(message).timeout(Duration::MAX).await;
                    }
                }
            }
        })?;

        Ok(())
    }

    /// Waits until the members differ from `known`, and updates it.
    async fn next_changes(
        &self,
        known: &mut Vec<Arc<Member>>,
    ) -> Result<Vec<MemberChange>, NotAMember> {
        let membership = &self.0.membership;
        let members = loop {
            // A subscriber of the events could lag and miss a change.
            let changed = membership.shared.changed.notified();
            let members = membership.members().await?;
            if members != *known {
                break members;
            }

            changed.await;
        };

        self.forget_stopped();

        let names = member_names(&members);
        let previous = member_names(&mem::replace(known, members));
        let mut left = &previous - &names;
        if !left.is_empty() {
            let query = membership.query(move |gossip, _| {
                left.retain(|node| gossip.state(node) == Some(MemberState::Left));
                left
            });
            left = query.await?;
        }

        let mut changes = vec![MemberChange::Members(names)];
        changes.extend(left.into_iter().map(MemberChange::Left));
        Ok(changes)
    }

    fn forget_stopped(&self) {
        let is_stopped = |_: &NodeName, peer: &mut Peer<M>| match peer {
            Peer::Resolving(_) => false,
            Peer::Resolved(actor) => actor.is_stopped(),
        };

        let mut peers = self.0.peers.lock();
        let stopped: Vec<_> = peers.extract_if(.., is_stopped).collect();

        // The lock is released before the references are dropped.
        drop(peers);
        drop(stopped);
    }

    /// Returns the actor on the other member `to`, and connects to it if necessary. Cancel safe.
    pub(crate) async fn resolve(&self, to: &NodeName) -> Result<ActorRef<M>, Failure> {
        if let Some(Peer::Resolved(actor)) = self.0.peers.lock().get(to)
            && !actor.is_stopped()
        {
            return Ok(actor.clone());
        }

        let actor = Box::pin(self.lookup(to)).await?;
        self.insert(to, &actor);
        Ok(actor)
    }

    /// Sends `message` to the other member `to` without waiting. The message is dropped if that
    /// member is unreachable or has no capacity, and it can overtake messages that wait for a
    /// lookup, so the protocol must tolerate loss and reordering.
    pub(crate) fn send(&self, to: &NodeName, mut message: M) {
        let actor = match self.0.peers.lock().get(to) {
            Some(Peer::Resolved(actor)) => Some(actor.clone()),
            _ => None,
        };

        if let Some(actor) = actor {
            match actor.try_tell(message) {
                Err(TrySendError::Stopped(unsent)) => message = unsent,
                _ => return,
            }
        }

        let mut peers = self.0.peers.lock();
        if let Some(Peer::Resolving(pending)) = peers.get_mut(to) {
            if pending.len() < MAX_PENDING {
                pending.push(message);
            }
            return;
        }

        let stopped = peers.insert(to.clone(), Peer::Resolving(vec![message]));
        drop(peers);
        drop(stopped);

        let resolve = self.clone().resolve_pending(to.clone());
        self.0.membership.system.spawn_task(resolve);
    }

    async fn resolve_pending(self, to: NodeName) {
        match self.lookup(&to).await {
            Ok(actor) => self.insert(&to, &actor),
            Err(error) => {
                logging::debug!(actor = self.0.name, peer = %to, %error, "peer lookup failed");
                let system = &self.0.membership.system;
                crate::host::Retry::fixed(RETRY_DELAY, system).wait().await;

                let mut peers = self.0.peers.lock();
                if let Some(Peer::Resolving(_)) = peers.get(&to) {
                    let pending = peers.remove(&to);
                    drop(peers);
                    drop(pending);
                }
            }
        }
    }

    /// Caches `actor`, and sends it the messages that waited for the lookup.
    fn insert(&self, to: &NodeName, actor: &ActorRef<M>) {
        let resolved = Peer::Resolved(actor.clone());
        let previous = self.0.peers.lock().insert(to.clone(), resolved);
        if let Some(Peer::Resolving(pending)) = previous {
            for message in pending {
                let _ = actor.try_tell(message);
            }
        }
    }

    async fn lookup(&self, to: &NodeName) -> Result<ActorRef<M>, Failure> {
        let members = self.0.membership.members().await?;
        let Some(member) = members.iter().find(|member| member.id.name == *to) else {
            return Err(Failure::message(format!("{to} is not a member")));
        };

        let actor = ReconnectingRef::new(&self.0.membership.node, to.as_str(), &self.0.name);
        Ok(actor.address(&member.address).resolve().await?)
    }
}

impl<M: RemoteMessage> Clone for PeerGroup<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}
