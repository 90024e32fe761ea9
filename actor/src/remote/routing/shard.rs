//! [`Shard`]: decides where each message for a shard goes, and buffers it if it has to wait.

use std::collections::VecDeque;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use super::any_message::{AnyMessage, GetFn, erase, restore};
use super::host::{
    Admission, FULL, Host, Lease, Mailboxes, Outlet, Queued, is_ask, is_over, take_expired,
    with_key,
};
use super::router::{Router, ShardRoute};
use crate::mailbox::{Attachment, Envelope, RefusalReason, Refused, Waiters};
use crate::refs::{Undelivered, map_envelope};
use crate::remote::link::peer_state::PeerState;
use crate::remote::messages::routed::Routed;
use crate::remote::node::Peer;
use crate::remote::wire::StopMode;

/// The way to a shard on another node.
pub(super) struct Link {
    pub(super) peer: Peer,
    pub(super) epoch: u64,
    pub(super) outlet: Outlet<Routed<AnyMessage>>,
}

impl Link {
    /// While this is false, messages wait in the shard, from where they can still go to the next
    /// owner, and not in the buffer of the connection.
    pub(super) fn is_connected(&self) -> bool {
        self.peer.state() == PeerState::Connected && !self.outlet.actor.is_stopped()
    }
}

/// One shard of one actor type, as one node sees it.
pub(super) struct Shard {
    pub(super) number: u32,
    pub(super) route: ShardRoute,
    /// Set while this node owns the shard and has not released it.
    pub(super) host: Option<Host>,
    /// Where this node's earlier messages went. It must be flushed before the route changes.
    pub(super) link: Option<Box<Link>>,
    /// The messages that wait for an owner or for the link.
    pub(super) queue: VecDeque<Queued<Routed<AnyMessage>>>,
    /// The highest epoch for which nothing is forwarded. Senders do not wait for a node whose
    /// lease has expired, so its messages would arrive after their newer ones.
    lost_epoch: u64,
    /// The messages that were not forwarded for that reason, until the pump has failed them.
    pub(super) discarded: Vec<Queued<Routed<AnyMessage>>>,
    /// The forwarded asks, whose replies pass through this node.
    relayed_asks: Vec<Arc<dyn Attachment>>,
    /// The senders that wait for room in `queue` or in the host.
    pub(super) waiters: Waiters,
    /// Set while the task that empties the buffers is running.
    pub(super) pump: Option<Waker>,
}

impl Shard {
    pub(super) fn new(number: u32) -> Self {
        Self {
            number,
            route: ShardRoute::default(),
            host: None,
            link: None,
            queue: VecDeque::new(),
            lost_epoch: 0,
            discarded: Vec::new(),
            relayed_asks: Vec::new(),
            waiters: Waiters::default(),
            pump: None,
        }
    }

    pub(super) fn epoch(&self) -> u64 {
        self.route.owner.as_ref().map_or(0, |owner| owner.epoch)
    }

    pub(super) fn buffered(&self) -> usize {
        self.queue.len() + self.host.as_ref().map_or(0, |host| host.len)
    }

    /// Returns whether a message or a reply of another node would be lost with this one.
    pub(super) fn is_relaying(&self) -> bool {
        self.queue.iter().any(|queued| queued.is_relayed)
            || self.relayed_asks.iter().any(|ask| !is_over(&**ask))
    }

    pub(super) fn has_stale_link(&self) -> bool {
        self.link
            .as_ref()
            .is_some_and(|link| link.epoch < self.epoch())
    }

    pub(super) fn has_work(&self) -> bool {
        self.buffered() > 0
            || self.has_stale_link()
            || !self.discarded.is_empty()
            || !self.relayed_asks.is_empty()
            || self.waiters.has_waiting()
    }

    pub(super) fn set_route(&mut self, router: &Arc<Router>, route: ShardRoute) {
        if route == self.route || router.is_closed() {
            return;
        }

        // A shard that was released gets no new host in the same epoch.
        if route.owner != self.route.owner {
            if let Some(host) = self.host.take() {
                self.lost_epoch = host.epoch;
                self.discarded.extend(host.into_messages());
            }

            let local = route.owner.as_ref().filter(|owner| owner.is_local);
            self.host = local.map(|owner| Host::new(router, owner.epoch));
        }

        if let Some(host) = &mut self.host {
            if route.is_moving {
                host.handoff.get_or_insert_default();
            } else {
                host.handoff = None;
            }
        }

        self.route = route;
        self.assert_invariants();
        self.wake_pump(router);
    }

    /// Checks what must hold whenever the shard is unlocked, in a build with debug assertions.
    pub(super) fn assert_invariants(&self) {
        let Some(host) = &self.host else {
            return;
        };

        debug_assert!(
            self.route
                .owner
                .as_ref()
                .is_some_and(|owner| owner.is_local && owner.epoch == host.epoch),
            "actors run only under this node's current ownership"
        );
        debug_assert!(
            self.lost_epoch < host.epoch,
            "a host accepts the messages for its own epoch"
        );
        debug_assert!(
            host.handoff.is_none() || self.route.is_moving,
            "actors are stopped only for a move that still stands"
        );
        debug_assert_eq!(host.len, host.count_held(), "the held messages are counted");
    }

    /// Stops forwarding for earlier ownerships. The current one continues if the lease is renewed.
    pub(super) fn expire_lease(&mut self) {
        self.lost_epoch = if self.host.is_some() {
            self.epoch().saturating_sub(1)
        } else {
            self.epoch()
        };

        let (relayed, own): (VecDeque<_>, _) = take(&mut self.queue)
            .into_iter()
            .partition(|queued| queued.is_relayed);
        self.discarded.extend(relayed);
        self.queue = own;
        self.assert_invariants();
    }

    /// Fails the queued messages of a node that is leaving, if no other node can take them.
    pub(super) fn discard_if_unowned(&mut self, router: &Arc<Router>) {
        let owner = self.route.owner.as_ref().filter(|owner| !owner.is_local);
        let peer = owner.and_then(|owner| router.node.peer(&owner.node));
        if self.host.is_none() && peer.is_none_or(|peer| peer.state().is_terminal()) {
            self.discarded.extend(take(&mut self.queue));
            self.wake_pump(router);
        }
    }

    /// Stops hosting the shard. The held messages are older than those in the queue.
    pub(super) fn release(&mut self) {
        if let Some(host) = self.host.take() {
            let newer = take(&mut self.queue);
            self.queue = host.into_messages().chain(newer).collect();
        }
    }

    /// Returns all buffered messages, and the tasks that must learn that the router is closed.
    pub(super) fn close(
        &mut self,
    ) -> (
        VecDeque<Queued<Routed<AnyMessage>>>,
        impl Iterator<Item = Waker> + use<>,
    ) {
        self.release();
        self.queue.extend(take(&mut self.discarded));
        self.link = None;
        self.relayed_asks = Vec::new();

        let wakers = self.waiters.take_all_wakers().into_iter();
        (take(&mut self.queue), wakers.chain(self.pump.clone()))
    }

    /// Returns the host, if this node's own messages go straight to it. Without a lease they wait
    /// in the queue, from where they can go to the next owner.
    fn direct_host(&mut self, router: &Router) -> Option<&mut Host> {
        let is_direct = self.queue.is_empty() && self.link.is_none();
        self.host
            .as_mut()
            .filter(|_| is_direct && router.has_lease())
    }

    /// Returns the host, unless the sender has addressed an earlier ownership by this node. Its
    /// messages must then follow those that were forwarded.
    pub(super) fn host_in(&mut self, epoch: u64) -> Option<&mut Host> {
        self.host.as_mut().filter(|host| host.epoch == epoch)
    }

    fn usable_link(&mut self, router: &Router) -> Option<&mut Link> {
        let epoch = self.epoch();
        self.link
            .as_deref_mut()
            .filter(|link| link.epoch >= epoch && link.is_connected() && router.has_lease())
    }

    pub(super) fn can_send(&mut self, router: &Router, key: &str) -> bool {
        match self.direct_host(router) {
            Some(host) => host.has_room(router, key),
            None => self.queue.len() < router.config.buffer_size,
        }
    }

    pub(super) fn can_receive(&mut self, router: &Router, epoch: u64) -> bool {
        match self.host_in(epoch) {
            Some(host) => host.len < router.config.buffer_size,
            None => self.queue.len() < router.config.buffer_size,
        }
    }

    /// Sends a message from this node to the actor `key`.
    pub(super) fn send<M: Send + 'static>(
        &mut self,
        router: &Arc<Router>,
        get_local: &GetFn<M>,
        key: &str,
        envelope: Envelope<M>,
        admission: Admission,
    ) -> Result<(), Undelivered<M>> {
        if let Some(host) = self.direct_host(router) {
            let mailboxes = Mailboxes { get_local, erase };
            let result = host.deliver(router, &mailboxes, key, envelope, admission, Lease::Valid);
            self.start_pump(router);
            return result;
        }

        self.forward(router, key, map_envelope(envelope, erase), admission)
            .map_err(|error| error.map(restore))
    }

    /// Sends a message of this node on the link, or queues it.
    fn forward(
        &mut self,
        router: &Arc<Router>,
        key: &str,
        envelope: Envelope<AnyMessage>,
        admission: Admission,
    ) -> Result<(), Undelivered<AnyMessage>> {
        let mut refused = Refused {
            envelope: with_key(key, envelope),
            reason: FULL,
        };

        if router.is_closed() {
            refused.reason = RefusalReason::Stopped;
        } else if self.queue.is_empty()
            && let Some(link) = self.usable_link(router)
        {
            refused = match link.outlet.actor.inner().push(refused.envelope) {
                Ok(()) => return Ok(()),
                Err(Undelivered::Lost(reason)) => return Err(Undelivered::Lost(reason)),
                Err(Undelivered::Refused(refused)) => refused,
            };

            // Any other refusal by the link may be temporary, so the message waits in the queue.
            if refused.reason != RefusalReason::Unprocessable {
                refused.reason = FULL;
            }
        }

        if refused.reason == FULL {
            if admission == Admission::Accepted || self.queue.len() < router.config.buffer_size {
                self.enqueue(router, Queued::new(refused.envelope));
                return Ok(());
            }

            router.buffer_full.fetch_add(1, Ordering::Relaxed);
        }

        let Routed::Message(_, message) = refused.envelope.message else {
            return Err(Undelivered::Lost(refused.reason));
        };

        let attachment = refused.envelope.attachment;
        let reason = refused.reason;
        let envelope = Envelope {
            message,
            attachment,
        };
        Err(Refused { envelope, reason }.into())
    }

    /// Sends a request to stop an actor. It cannot wait, so it may fill the buffer twice over.
    pub(super) fn send_control(
        &mut self,
        router: &Arc<Router>,
        stop: Envelope<Routed<AnyMessage>>,
    ) {
        if let Some(host) = self.direct_host(router) {
            drop(host.handle(router, stop, Admission::Accepted));
        } else if self.queue.len() / 2 >= router.config.buffer_size {
            router.buffer_full.fetch_add(1, Ordering::Relaxed);
        } else if !router.is_closed() {
            self.enqueue(router, Queued::new(stop));
        }
    }

    /// Handles a request from another node, which takes this one to be the owner in `epoch`.
    pub(super) fn receive(
        &mut self,
        router: &Arc<Router>,
        epoch: u64,
        envelope: Envelope<Routed<AnyMessage>>,
    ) -> Result<(), Refused<Routed<AnyMessage>>> {
        if router.is_closed() || epoch <= self.lost_epoch {
            let reason = RefusalReason::Stopped;
            return Err(Refused { envelope, reason });
        }

        if let Routed::Ping(reply) = envelope.message {
            reply.send(());
            return Ok(());
        }

        let Some(host) = self.host_in(epoch) else {
            let mut queued = Queued::new(envelope);
            queued.is_relayed = true;
            self.enqueue(router, queued);
            return Ok(());
        };

        // Holding an ask for a flooded actor would block the connection to the whole shard.
        let admission = if is_ask(&envelope) {
            Admission::Refusable
        } else {
            Admission::Accepted
        };
        let result = host.handle(router, envelope, admission);
        self.start_pump(router);

        result
    }

    fn enqueue(&mut self, router: &Arc<Router>, queued: Queued<Routed<AnyMessage>>) {
        self.queue.push_back(queued);
        if self.queue.len() == 1 {
            self.wake_pump(router);
        }
    }

    /// Wakes the pump if the host has begun to hold the messages of another actor.
    fn start_pump(&mut self, router: &Arc<Router>) {
        if let Some(host) = &mut self.host
            && host.has_new_key
        {
            host.has_new_key = false;
            self.wake_pump(router);
        }
    }

    /// Passes on the queued messages until the link or the host takes no more.
    pub(super) fn pump_queue(
        &mut self,
        router: &Router,
        refused: &mut Vec<Refused<Routed<AnyMessage>>>,
        cx: &mut Context<'_>,
    ) {
        if let Some(host) = &mut self.host
            && self.link.is_none()
        {
            while host.len < router.config.buffer_size
                && router.has_lease()
                && let Some(queued) = self.queue.pop_front()
            {
                let _entered = queued.span.enter();
                let result = host.handle(router, queued.envelope, Admission::Accepted);
                refused.extend(result.err());
            }

            return;
        }

        while !self.queue.is_empty()
            && let Some(link) = self.usable_link(router)
        {
            match link.outlet.poll_ready(cx) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(_)) | Poll::Pending => return,
            }

            let (Some(queued), Some(link)) = (self.queue.pop_front(), &mut self.link) else {
                return;
            };

            if queued.is_expired() {
                let envelope = queued.envelope;
                let reason = RefusalReason::Expired;
                refused.push(Refused { envelope, reason });
                link.outlet.stop_waiting();
                continue;
            }

            if queued.is_relayed && Self::needs_reply(router, &queued.envelope) {
                self.relayed_asks.extend(queued.envelope.attachment.clone());
            }

            refused.extend(link.outlet.send(queued));
        }

        if let Some(link) = &mut self.link {
            link.outlet.stop_waiting();
        }
    }

    /// Returns whether this node must stay to pass on the reply to a message that it forwards.
    ///
    /// A sender that tolerates loss asks the next owner again. Its first ask, such as a long poll,
    /// may never be answered, and nothing tells this node that the sender has given up on it.
    fn needs_reply(router: &Router, envelope: &Envelope<Routed<AnyMessage>>) -> bool {
        let is_resent =
            router.messages.is_loss_tolerant && matches!(envelope.message, Routed::Message(..));
        is_ask(envelope) && !is_resent
    }

    /// Moves the expired messages to `refused`, so that they do not fill the buffer.
    pub(super) fn remove_expired(&mut self, refused: &mut Vec<Refused<Routed<AnyMessage>>>) {
        self.relayed_asks.retain(|ask| !is_over(&**ask));

        let expired = take_expired(&mut self.queue).into_iter();
        refused.extend(expired.map(|queued| Refused {
            envelope: queued.envelope,
            reason: RefusalReason::Expired,
        }));

        if let Some(host) = &mut self.host {
            host.remove_expired(refused);
        }
    }
}

impl Host {
    fn handle(
        &mut self,
        router: &Router,
        envelope: Envelope<Routed<AnyMessage>>,
        admission: Admission,
    ) -> Result<(), Refused<Routed<AnyMessage>>> {
        let attachment = envelope.attachment;
        match envelope.message {
            Routed::Message(key, message) => {
                let envelope = Envelope {
                    message,
                    attachment,
                };
                let mailboxes = Mailboxes {
                    get_local: &*router.messages.get_local,
                    erase: std::convert::identity,
                };

                let lease = if router.has_lease() {
                    Lease::Valid
                } else {
                    Lease::Expired
                };

                let result = self.deliver(router, &mailboxes, &key, envelope, admission, lease);
                if let Err(Undelivered::Refused(Refused { envelope, reason })) = result {
                    let envelope = with_key(&key, envelope);
                    return Err(Refused { envelope, reason });
                }
            }
            Routed::Stop(key, mode) => match (router.cell(&key), mode) {
                (Some(actor), StopMode::Graceful) => actor.stop(),
                (Some(actor), StopMode::Kill) => actor.kill(),
                (Some(actor), StopMode::Restart) => actor.restart(),
                (None, _) => {}
            },
            Routed::Ping(reply) => reply.send(()),
            Routed::Flush(reply) | Routed::Close(reply) => {
                reply.send((router.node.name().to_owned(), self.epoch));
            }
        }

        Ok(())
    }
}
