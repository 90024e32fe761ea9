//! [`GossipHost`]: the I/O side of the gossip state machine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::prelude::*;
use greenroom::remote::{ConnectError, Node};
use greenroom::supervision::RestartType;
use greenroom::{Reply, TrySendError};
use greenroom_machine::NodeName;
use greenroom_protocols_core::gossip::{
    BroadcastPayload, Gossip, Input, MemberId, MemberState, Message, Output,
};
use greenroom_resilience::logging;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::event_relay::{Audience, EventRelay, is_broadcast};
use super::peer_sender::{
    GossipPacket, PUBLISHED_NAME, PeerSender, PeerSenderMsg, SendQueue, published_name_at,
};
use super::{Member, MembershipEvent};
use crate::host::{Driver, DriverMsg, Host};

/// The number of packets queued per peer. On overflow the oldest is dropped, because newer packets
/// carry more recent state.
const SEND_QUEUE_CAPACITY: usize = 8;

/// The number of events that may wait for room at the [`EventRelay`]. Further changes of members
/// are dropped. Broadcasts are not, because their senders wait.
const MAX_BACKLOG: usize = 4 * Node::MAX_PEERS;

/// How long a node that has left may finish in-flight work before it is marked down.
const LEAVE_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// How long the packets that announce a leave have to reach a connection, which may need a dial.
const LAST_SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Sends the gossip state machine's messages, and applies and publishes its events.
pub(super) struct GossipHost {
    node: Node,
    address: String,
    shared: Arc<Shared>,
    /// The number of members after the last step.
    member_count: usize,
    /// The peers whose failure the node leaves to this host.
    monitored: BTreeSet<NodeName>,
    relay: Option<ActorRef<Vec<MembershipEvent>>>,
    /// The events that the relay has not been given yet.
    backlog: Vec<MembershipEvent>,
    /// The permits of the pending broadcasts, oldest first.
    permits: VecDeque<OwnedSemaphorePermit>,
    abandoned_broadcasts: u64,
    senders: BTreeMap<String, (ActorRef<PeerSenderMsg>, SendQueue)>,
    /// The number of [`PeerSender`] actors spawned so far, used to give each a unique name.
    senders_spawned: u64,
}

/// What a [`GossipHost`] shares with the handles of its membership.
pub(super) struct Shared {
    pub(super) audience: Arc<Audience>,
    /// Notified when the members may have changed, and when the driver has stopped.
    pub(super) changed: Notify,
    /// One permit for each broadcast that may be pending. Closed when the node begins to leave.
    pub(super) broadcast_permits: Arc<Semaphore>,
}

pub(super) enum HostMsg {
    Broadcast(BroadcastPayload, OwnedSemaphorePermit, Reply<()>),
    Leave,
    /// The result of checking whether another member with this node's name and a later generation
    /// (start of the node) is still running.
    NameConflictProbe {
        member: Arc<Member>,
        is_running: bool,
    },
}

impl GossipHost {
    pub(super) fn new(node: &Node, address: &str, shared: &Arc<Shared>) -> Self {
        Self {
            node: node.clone(),
            address: address.to_owned(),
            shared: Arc::clone(shared),
            member_count: 0,
            monitored: BTreeSet::new(),
            relay: None,
            backlog: Vec::new(),
            permits: VecDeque::new(),
            abandoned_broadcasts: 0,
            senders: BTreeMap::new(),
            senders_spawned: 0,
        }
    }

    async fn send(
        &mut self,
        to: String,
        message: &Message<String>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        if !self.senders.contains_key(&to) {
            if self.senders.len() >= Node::MAX_PEERS {
                // No cluster has this many members, so a peer must be sending bogus addresses.
                return Ok(());
            }

            let node = self.node.clone();
            let address = to.clone();
            let queue = SendQueue::default();
            let sender_queue = Arc::clone(&queue);

            self.senders_spawned += 1;
            let name = format!("peer-sender-{}", self.senders_spawned);
            let sender = ctx
                .spawn(name, move || {
                    PeerSender::new(&node, &address, &sender_queue)
                })
                .restart(RestartType::Temporary)
                .await?;

            ctx.watch(&sender);
            self.senders.insert(to.clone(), (sender, queue));
        }

        let packet = GossipPacket {
            from: self.address.clone(),
            message: message.encode(),
        };

        // Gossip tolerates message loss, so a queue overflow is just another lost packet.
        let (sender, queue) = &self.senders[&to];
        let has_overflowed = {
            let mut queue = queue.lock();
            queue.push_back(packet);

            let has_overflowed = queue.len() > SEND_QUEUE_CAPACITY;
            if has_overflowed {
                queue.pop_front();
            }
            has_overflowed
        };

        // After an overflow, the `Send` message of the dropped packet serves the new one.
        if !has_overflowed {
            let _ = sender.try_tell(PeerSenderMsg::Send);
        }

        Ok(())
    }

    /// Kills the senders that have not finished after [`LAST_SEND_TIMEOUT`]. One that cannot reach
    /// its peer would otherwise dial for each packet, and hold up the shutdown.
    fn limit_last_sends(&self, system: &System) {
        let senders = self.senders.values();
        let senders: Vec<_> = senders.map(|(sender, _)| sender.clone()).collect();

        // The senders stop only after their parent's own tasks, so this is a task of the system.
        system.spawn_task(async move {
            let finished = join_all(senders.iter().map(ActorRef::terminated));
            if timeout(LAST_SEND_TIMEOUT, finished).await.is_err() {
                senders.iter().for_each(ActorRef::kill);
            }
        });
    }

    /// Marks a member that has left as down after [`LEAVE_GRACE_PERIOD`]. It is no longer probed,
    /// so nothing else would detect its failure.
    fn schedule_mark_down(&self, id: MemberId, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let node = self.node.clone();
        let timer = format!("mark-down-{}", id.name);

        let mark_down = DriverMsg::Query(Box::new(move |gossip: &Gossip<_>, _| {
            if !gossip.state(&id.name).is_some_and(MemberState::is_active) {
                node.mark_down(id.name.as_str(), id.generation);
            }
        }));
        Ok(ctx.set_timer(timer, LEAVE_GRACE_PERIOD, mark_down)?)
    }

    /// Checks whether `member`, which has this node's name, is still running. It may instead be an
    /// earlier generation of this node that appears newer because its host's clock was ahead.
    fn probe_name_conflict(
        &self,
        member: Arc<Member>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let node = self.node.clone();
        let address = member.address.clone();

        let probe = async move { node.connect_to(node.name(), &address).await };
        ctx.pipe_until_stop(probe, move |result| {
            let is_running = matches!(result, Ok(Err(ConnectError::Duplicate { .. })));
            DriverMsg::Host(HostMsg::NameConflictProbe { member, is_running })
        })?;

        Ok(())
    }

    /// Logs one line for each member whose state has changed.
    fn log_event(&self, event: &MembershipEvent) {
        let (members, change) = match event {
            MembershipEvent::Joined(member) => (slice::from_ref(member), "joined"),
            MembershipEvent::Suspect(member) => (slice::from_ref(member), "suspected"),
            MembershipEvent::Refuted(member) => (slice::from_ref(member), "refuted a suspicion"),
            MembershipEvent::Down(members) => (members.as_slice(), "down"),
            MembershipEvent::Left(member) => (slice::from_ref(member), "left"),
            _ => return,
        };

        for member in members {
            logging::info!(
                node = %self.node.name(), member = %member.id.name, address = %member.address,
                generation = member.id.generation.number(), "cluster member {change}"
            );
        }
    }

    fn stop_monitoring(&mut self, name: &NodeName) {
        self.monitored.remove(name);
        self.node.remove_member(name);
    }

    fn handle_event(
        &mut self,
        event: MembershipEvent,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        self.log_event(&event);
        match &event {
            MembershipEvent::Joined(member) => {
                self.monitored.insert(member.id.name.clone());
                self.node.add_member(&member.id.name, &member.address);
            }
            MembershipEvent::Down(members) => {
                for MemberId { name, generation } in members.iter().map(|member| &member.id) {
                    self.node.mark_down(name.as_str(), *generation);
                    self.stop_monitoring(name);
                }
            }
            MembershipEvent::Left(member) => {
                self.schedule_mark_down(member.id.clone(), ctx)?;
                self.stop_monitoring(&member.id.name);
            }
            MembershipEvent::NameConflict(member) => {
                return self.probe_name_conflict(Arc::clone(member), ctx);
            }
            MembershipEvent::LeaveCompleted => {
                if self.abandoned_broadcasts > 0 {
                    logging::warn!(
                        count = self.abandoned_broadcasts,
                        "left the cluster before every member had acknowledged the last broadcasts"
                    );
                }

                self.limit_last_sends(&ctx.system());
                self.end(ctx);
            }
            _ => {}
        }

        if is_broadcast(&event) {
            self.backlog.push(event);
            return Ok(());
        }

        self.shared.changed.notify_waiters();
        self.shared.audience.announce(&event);
        if self.backlog.len() < MAX_BACKLOG {
            self.backlog.push(event);
        }

        Ok(())
    }

    fn end(&self, ctx: &mut Context<Driver<Self>>) {
        self.shared.audience.stop_waiting();
        ctx.drain();
    }
}

impl Drop for GossipHost {
    fn drop(&mut self) {
        for name in &self.monitored {
            self.node.remove_member(name);
        }

        self.shared.broadcast_permits.close();
        self.shared.changed.notify_waiters();
    }
}

impl Host for GossipHost {
    type Machine = Gossip<String>;
    type Message = HostMsg;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        ctx.system().tolerate_loss::<PeerSenderMsg>();

        let audience = Arc::clone(&self.shared.audience);
        let handled = ctx.adapt(|count| DriverMsg::Input(Input::BroadcastsHandled(count)))?;
        let relay = ctx.spawn("event-relay", move || EventRelay {
            audience: Arc::clone(&audience),
            handled: handled.clone(),
        });
        self.relay = Some(relay.restart(RestartType::Temporary).await?);

        let inbox: ActorRef<GossipPacket> = ctx.adapt(|packet: GossipPacket| {
            let GossipPacket { from, message } = packet;
            DriverMsg::Input(match Message::decode(&message) {
                Ok(message) => Input::Received { from, message },
                Err(error) => Input::Malformed { from, error },
            })
        })?;

        self.node
            .publish_control(published_name_at(&self.address), &inbox);
        self.node.publish_control(PUBLISHED_NAME, &inbox);

        // Leave after a fatal error: the other nodes keep using a node as long as it is a member.
        ctx.pipe_until_stop(ctx.system().failed(), |_| DriverMsg::Host(HostMsg::Leave))?;
        Ok(())
    }

    async fn handle_message(
        &mut self,
        message: HostMsg,
        _: &Gossip<String>,
        ctx: &mut Context<Driver<Self>>,
    ) -> Result<Option<Input<String>>, Failure> {
        let member = match message {
            // Without a reply, the caller learns that this node is leaving.
            HostMsg::Broadcast(..) if self.shared.broadcast_permits.is_closed() => return Ok(None),
            HostMsg::Broadcast(payload, permit, accepted) => {
                self.permits.push_back(permit);
                accepted.send(());
                return Ok(Some(Input::Broadcast(payload)));
            }
            HostMsg::Leave => {
                self.shared.broadcast_permits.close();
                return Ok(Some(Input::Leave));
            }
            HostMsg::NameConflictProbe { member, is_running } if is_running => member,
            HostMsg::NameConflictProbe { member, .. } => {
                return Ok(Some(Input::Reclaim(member.id.generation)));
            }
        };

        let failure = Failure::message(format!(
            "duplicate node name {}: the process at {} has replaced this one at {}; give each \
             process its own name",
            member.id.name, member.address, self.address
        ));

        let conflict = MembershipEvent::NameConflict(member);
        self.shared.audience.announce(&conflict);
        self.backlog.push(conflict);
        ctx.system().fail(failure);
        self.end(ctx);
        Ok(None)
    }

    fn before_outputs(&mut self, gossip: &Gossip<String>) {
        // The event for a member that is down can follow two probe intervals later.
        let count = gossip.members().count();
        if count != self.member_count {
            self.member_count = count;
            self.shared.changed.notify_waiters();
        }

        let settled = self
            .permits
            .len()
            .saturating_sub(gossip.pending_broadcasts());
        self.permits.drain(..settled);
        self.abandoned_broadcasts = gossip.stats().abandoned_broadcasts;
    }

    fn after_outputs(&mut self) {
        if let Some(relay) = self.relay.as_ref().filter(|_| !self.backlog.is_empty())
            && let Err(TrySendError::Full(events)) =
                relay.try_tell(std::mem::take(&mut self.backlog))
        {
            // The next step tries again, at the latest that of the next probe.
            self.backlog = events;
        }
    }

    async fn handle_output(
        &mut self,
        output: Output<String>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            Output::Send(to, message) => self.send(to, &message, ctx).await,
            Output::Event(event) => self.handle_event(event, ctx),
        }
    }

    async fn signal(&mut self, signal: Signal, _ctx: &mut Context<Driver<Self>>) -> ActorResult {
        if let Signal::Terminated(terminated) = signal {
            self.senders
                .retain(|_, (sender, _)| sender.id() != terminated.id);
        }
        Ok(())
    }
}
