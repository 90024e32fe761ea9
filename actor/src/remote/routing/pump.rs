//! [`Pump`]: the task that empties the buffers of a shard. It runs only while they are in use.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use greenroom_resilience::logging;
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::any_message::AnyMessage;
use super::host::Outlet;
use super::router::{Router, ShardOwner};
use super::shard::{Link, Shard};
use crate::failure::Failure;
use crate::mailbox::{RefusalReason, Refused};
use crate::refs::{ActorRef, Reply};
use crate::remote::link::peer_state::PeerState;
use crate::remote::messages::lookup::RemoteLookupError;
use crate::remote::messages::routed::Routed;
use crate::remote::node::Peer;

/// The interval at which expired messages are removed from the buffers.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

/// The first delay before the next attempt to reach an owner or an actor.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(5);

/// The longest delay before the next attempt to reach an owner.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time after which a lookup is repeated, because it may have been lost with a connection.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The time without a way to the owner after which a warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// The new link of a shard, which is `None` if its owner is on this node.
type Connected = Result<Option<Box<Link>>, RemoteLookupError>;

/// A change of the link that is in progress.
struct Connecting {
    /// The epoch of the owner that the new link leads to.
    epoch: u64,
    future: BoxFuture<'static, Connected>,
}

/// The link on which a shard's earlier messages were sent.
#[derive(Clone)]
struct PreviousLink {
    peer: Peer,
    epoch: u64,
    endpoint: ActorRef<Routed<AnyMessage>>,
}

struct Pump {
    router: Arc<Router>,
    shard: u32,
    connecting: Option<Connecting>,
    expiry: Pin<Box<Sleep>>,
    retry: Option<Pin<Box<Sleep>>>,
    /// The last time at which the queue was empty or got shorter.
    progress_at: Instant,
}

impl Shard {
    /// Makes the pump check the shard, and starts it if there is work.
    pub(super) fn wake_pump(&mut self, router: &Arc<Router>) {
        if let Some(pump) = &self.pump {
            pump.wake_by_ref();
        } else if self.has_work()
            && let Some(runtime) = router.environment().runtime()
        {
            // A placeholder marks the task as running until its first poll stores the real waker.
            self.pump = Some(Waker::noop().clone());
            let task = Box::pin(Pump::run(Arc::clone(router), self.number));
            router.environment().spawner.spawn(runtime, task);
        }
    }
}

impl Pump {
    async fn run(router: Arc<Router>, shard: u32) {
        let mut pump = Self {
            router,
            shard,
            connecting: None,
            expiry: Box::pin(sleep(EXPIRY_INTERVAL)),
            retry: None,
            progress_at: Instant::now(),
        };
        poll_fn(|cx| pump.poll(cx)).await;
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let router = Arc::clone(&self.router);
        let connected = match &mut self.connecting {
            Some(connecting) => connecting.future.poll_unpin(cx),
            None => Poll::Pending,
        };

        let mut refused = Vec::new();
        let mut shard = router.shards[self.shard as usize].lock();
        if router.is_closed() {
            return Poll::Ready(());
        }

        let queued_before = shard.queue.len();
        let buffered_before = shard.buffered();

        if let Poll::Ready(connected) = connected
            && let Err(error) = self.finish_connecting(&mut shard, connected)
        {
            let queue = std::mem::take(&mut shard.queue);
            drop(shard);

            let failure = Failure::from(error);
            for queued in queue {
                router.fail(queued.envelope, &failure);
            }

            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        refused.extend(shard.discarded.drain(..).map(|queued| Refused {
            envelope: queued.envelope,
            reason: RefusalReason::Stopped,
        }));

        // Held messages first, because that makes room for those in the queue.
        let pump_host = |shard: &mut Shard, refused: &mut _, cx: &mut Context<'_>| {
            shard
                .host
                .as_mut()
                .is_some_and(|host| host.pump(&router, refused, cx))
        };

        let mut must_retry = pump_host(&mut shard, &mut refused, cx);
        if !shard.queue.is_empty() {
            shard.pump_queue(&router, &mut refused, cx);
            must_retry |= pump_host(&mut shard, &mut refused, cx);
        }

        if shard.queue.is_empty() || shard.queue.len() < queued_before {
            self.progress_at = Instant::now();
        }

        self.poll_timers(&mut shard, must_retry, &mut refused, cx);

        let has_moved = shard.queue.len() < queued_before || shard.buffered() < buffered_before;
        let has_started_connecting = self.start_connecting(&shard);
        if has_started_connecting || (has_moved && !shard.queue.is_empty()) {
            cx.waker().wake_by_ref();
        }

        let waiters = if shard.queue.len() < router.config.buffer_size {
            shard.waiters.take_all_wakers()
        } else {
            Vec::new()
        };

        shard.assert_invariants();
        let is_done = !shard.has_work() && self.connecting.is_none();
        shard.pump = (!is_done).then(|| cx.waker().clone());

        // A waker or a dead letter can send to this shard.
        drop(shard);
        waiters.into_iter().for_each(Waker::wake);

        for Refused { envelope, reason } in refused {
            router.refuse(envelope, reason);
        }

        if is_done {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    fn poll_timers(
        &mut self,
        shard: &mut Shard,
        must_retry: bool,
        refused: &mut Vec<Refused<Routed<AnyMessage>>>,
        cx: &mut Context<'_>,
    ) {
        if let Some(retry) = &mut self.retry
            && (!must_retry || retry.poll_unpin(cx).is_ready())
        {
            self.retry = None;
        }

        if must_retry && self.retry.is_none() {
            // Polling the new timer registers the waker.
            let retry = self.retry.insert(Box::pin(sleep(FIRST_RETRY_DELAY)));
            let _ = retry.poll_unpin(cx);
        }

        while self.expiry.poll_unpin(cx).is_ready() {
            self.expiry.as_mut().reset(Instant::now() + EXPIRY_INTERVAL);
            if self.progress_at.elapsed() >= WARN_AFTER
                && let Some(suppressed) = self.router.warnings.lock().admit()
            {
                let owner = shard.route.owner.as_ref().map(|owner| &owner.node);
                logging::warn!(
                    actor_type = self.router.name(),
                    shard = self.shard,
                    ?owner,
                    suppressed,
                    messages = shard.queue.len(),
                    has_lease = self.router.has_lease(),
                    "messages are waiting for their shard; check that a reachable node hosts this \
                     type, and that the cluster has a quorum"
                );
            }

            shard.remove_expired(refused);
        }
    }

    /// Replaces the link. Fails if the owner cannot handle the queued messages.
    fn finish_connecting(
        &mut self,
        shard: &mut Shard,
        connected: Connected,
    ) -> Result<(), RemoteLookupError> {
        let epoch = self.connecting.take().map(|connecting| connecting.epoch);

        // An error from an earlier owner says nothing about the current one.
        if connected.is_ok() || epoch == Some(shard.epoch()) {
            // The old link is removed even if there is no new one.
            shard.link = None;
            shard.link = connected?;
        }

        Ok(())
    }

    /// Starts to replace the link if it cannot be used. Returns whether it did.
    fn start_connecting(&mut self, shard: &Shard) -> bool {
        if let Some(connecting) = &self.connecting
            && connecting.epoch != shard.epoch()
        {
            self.connecting = None;
        }

        let Some(owner) = shard.route.owner.clone() else {
            return false;
        };

        let is_connected = shard.link.as_ref().is_some_and(|link| link.is_connected());
        let needs_link = !shard.queue.is_empty() && !owner.is_local && !is_connected;
        if self.connecting.is_some() || !(needs_link || shard.has_stale_link()) {
            return false;
        }

        let previous = shard.link.as_ref().map(|link| PreviousLink {
            peer: link.peer.clone(),
            epoch: link.epoch,
            endpoint: link.outlet.actor.clone(),
        });
        let router = Arc::clone(&self.router);
        self.connecting = Some(Connecting {
            epoch: owner.epoch,
            future: Box::pin(router.connect(self.shard, previous, owner)),
        });

        true
    }
}

impl Router {
    /// Returns the link on which messages arrive after those that were sent on `previous`.
    async fn connect(
        self: Arc<Self>,
        shard: u32,
        previous: Option<PreviousLink>,
        owner: ShardOwner,
    ) -> Connected {
        let mut is_needed = true;
        if let Some(PreviousLink {
            peer,
            epoch,
            endpoint,
        }) = &previous
            && *epoch < owner.epoch
        {
            is_needed = false;

            // The earlier messages may wait at this node and move again, so keep a way to it.
            let limit = self.live_nodes.lock().get(peer.name()).copied();
            if let Some(limit) = limit
                && let Some((node, epoch)) = self
                    .flush(peer.clone(), endpoint, Routed::Close, limit)
                    .await
                && node != self.node.name()
            {
                is_needed = true;
                if epoch != owner.epoch
                    && let Some(link) = self.lookup(shard, &node, epoch).await?
                {
                    return Ok(Some(link));
                }
            }
        }

        if !is_needed || owner.is_local {
            return Ok(None);
        }

        let mut delay = FIRST_RETRY_DELAY;
        loop {
            if let Some(PreviousLink {
                peer,
                epoch,
                endpoint,
            }) = previous.clone()
                && epoch >= owner.epoch
            {
                // Another reference to the same shard would not keep the order.
                let outlet = Outlet::new(endpoint);
                let link = Link {
                    peer,
                    epoch,
                    outlet,
                };
                if link.is_connected() {
                    return Ok(Some(Box::new(link)));
                }
            }

            if let Some(link) = self.lookup(shard, &owner.node, owner.epoch).await? {
                return Ok(Some(link));
            }

            sleep(delay).await;
            delay = MAX_RETRY_DELAY.min(delay * 2);
        }
    }

    /// Sends `marker` after the earlier messages to `endpoint`, and returns its reply. Returns
    /// `None` if they may have been lost, or after `limit`.
    pub(super) async fn flush<R: Send + 'static>(
        &self,
        mut peer: Peer,
        endpoint: &ActorRef<Routed<AnyMessage>>,
        marker: fn(Reply<R>) -> Routed<AnyMessage>,
        limit: Duration,
    ) -> Option<R> {
        let deadline = Instant::now() + limit;
        loop {
            // A node that is only reconnecting still has messages to forward.
            let reconnected = wait_while(&mut peer, |state| *state == PeerState::Disconnected);
            timeout(LOOKUP_TIMEOUT, reconnected).await.ok()?;

            if peer.state() != PeerState::Connected || Instant::now() >= deadline {
                return None;
            }

            let flush = endpoint.ask(marker).timeout(deadline - Instant::now());
            let disconnected = wait_while(&mut peer, |state| *state == PeerState::Connected);
            if let Either::Right((holder, _)) = select(pin!(disconnected), flush).await {
                return holder.ok();
            }
        }
    }

    /// Looks up `shard` on `node` once. Fails only if the node has another type of messages.
    async fn lookup(&self, shard: u32, node: &str, epoch: u64) -> Connected {
        let peer = self.node.peer(node);
        let Some(peer) = peer.filter(|peer| peer.state() == PeerState::Connected) else {
            return Ok(None);
        };

        let name = format!("{}/{shard}/{epoch}", self.name());
        match timeout(LOOKUP_TIMEOUT, (self.messages.lookup)(&peer, &name)).await {
            Ok(Ok(endpoint)) => {
                let outlet = Outlet::new(endpoint);
                Ok(Some(Box::new(Link {
                    peer,
                    epoch,
                    outlet,
                })))
            }
            Ok(Err(error @ RemoteLookupError::TypeMismatch { .. })) => Err(error),
            Ok(Err(_)) | Err(_) => Ok(None),
        }
    }
}

async fn wait_while(peer: &mut Peer, condition: fn(&PeerState) -> bool) {
    let mut state = peer.state();
    while condition(&state) {
        state = peer.changed().await;
    }
}
