//! [`RoutedRef`]: the implementation behind a reference to a sharded actor, or to a shard.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use greenroom_resilience::logging;

use super::any_message::{GetFn, erase_routed, restore_routed};
use super::host::Admission;
use super::router::Router;
use crate::environment::Environment;
use crate::id::{ActorId, ActorPath};
use crate::mailbox::{
    Envelope, RefusalReason, Refused, Reservation, attach_current_span, must_yield,
};
use crate::refs::{
    ActorRef, AnyActor, Deliver, StateLostFn, Undelivered, Watcher, WatcherId, map_envelope,
};
use crate::remote::messages::remote_message::RemoteMessage;
use crate::remote::messages::routed::Routed;
use crate::remote::wire::StopMode;

pub(super) struct RoutedRef<M: Send + 'static> {
    router: Arc<Router>,
    get_local: Arc<GetFn<M>>,
    shard: u32,
    /// The text of the actor's key. Empty for an endpoint.
    key: String,
    endpoint: Option<Endpoint>,
}

/// The reference through which another node sends to a shard.
struct Endpoint {
    id: ActorId,
    /// The epoch in which the sender takes this node to be the owner.
    epoch: u64,
    is_closed: AtomicBool,
}

impl<M: RemoteMessage> RoutedRef<M> {
    pub(super) fn for_key(
        router: &Arc<Router>,
        get_local: Arc<GetFn<M>>,
        key: String,
    ) -> ActorRef<M> {
        ActorRef::new(Arc::new(Self {
            router: Arc::clone(router),
            get_local,
            shard: router.shard_of(&key),
            key,
            endpoint: None,
        }))
    }

    pub(super) fn endpoint(
        router: &Arc<Router>,
        get_local: Arc<GetFn<M>>,
        shard: u32,
        epoch: u64,
    ) -> ActorRef<Routed<M>> {
        router.endpoints[shard as usize].fetch_add(1, Ordering::AcqRel);

        let id = router.environment().next_id();
        ActorRef::new(Arc::new(Self {
            router: Arc::clone(router),
            get_local,
            shard,
            key: String::new(),
            endpoint: Some(Endpoint {
                id,
                epoch,
                is_closed: AtomicBool::new(false),
            }),
        }))
    }

    fn send(&self, mut envelope: Envelope<M>, admission: Admission) -> Result<(), Undelivered<M>> {
        // Otherwise the result would depend on where the shard is at the moment.
        if envelope.message.is_local() {
            logging::error!(
                target = %self.path(), message_type = M::NAME,
                "cannot send a local message through a sharded reference; use `Context::myself`"
            );
            let reason = RefusalReason::Unprocessable;
            return Err(Refused { envelope, reason }.into());
        }

        // Another task forwards the message if it has to wait for its shard.
        if self.router.environment().tracer.is_enabled() {
            attach_current_span(&mut envelope.attachment);
        }

        let mut shard = self.router.shards[self.shard as usize].lock();
        shard.send(
            &self.router,
            &*self.get_local,
            &self.key,
            envelope,
            admission,
        )
    }

    fn send_stop(&self, mode: StopMode) {
        // A peer may stop an actor, but not a shard.
        if self.endpoint.is_none() {
            let stop = Envelope::new(Routed::Stop(self.key.clone(), mode));
            let mut shard = self.router.shards[self.shard as usize].lock();
            shard.send_control(&self.router, stop);
        }
    }

    /// Waits for room without reserving it. The message follows in the same poll, so the buffer
    /// exceeds its size by at most one message per thread.
    fn poll_room(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        let mut shard = self.router.shards[self.shard as usize].lock();
        if let Reservation::Waiting(id) = std::mem::take(reservation) {
            shard.waiters.remove(id);
        }

        if self.router.is_closed() {
            return Poll::Ready(Err(RefusalReason::Stopped));
        }

        let has_room = match &self.endpoint {
            Some(endpoint) => shard.can_receive(&self.router, endpoint.epoch),
            None => shard.can_send(&self.router, &self.key),
        };
        if has_room {
            *reservation = Reservation::Granted;
            return Poll::Ready(Ok(()));
        }

        *reservation = Reservation::Waiting(shard.waiters.enqueue(cx.waker().clone()));
        Poll::Pending
    }

    fn cancel_wait(&self, reservation: &mut Reservation) {
        if let Reservation::Waiting(id) = std::mem::take(reservation) {
            let waker = self.router.shards[self.shard as usize]
                .lock()
                .waiters
                .remove(id);
            drop(waker);
        }
    }
}

impl<M: RemoteMessage> Deliver<M> for RoutedRef<M> {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        self.send(envelope, Admission::Refusable)
    }

    fn push_cooperative(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        if must_yield() {
            let reason = RefusalReason::MustYield;
            return Err(Refused { envelope, reason }.into());
        }

        self.send(envelope, Admission::Refusable)
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        self.poll_room(reservation, cx)
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        let admission = if *reservation == Reservation::Granted {
            Admission::Accepted
        } else {
            Admission::Refusable
        };

        self.cancel_wait(reservation);
        self.send(envelope, admission)
    }

    fn release(&self, reservation: &mut Reservation) {
        self.cancel_wait(reservation);
    }
}

impl<M: RemoteMessage> Deliver<Routed<M>> for RoutedRef<M> {
    fn push(&self, mut envelope: Envelope<Routed<M>>) -> Result<(), Undelivered<Routed<M>>> {
        // A peer whose messages were in the wrong shard could activate an actor twice.
        if let Routed::Message(key, _) | Routed::Stop(key, _) = &envelope.message
            && self.router.shard_of(key) != self.shard
        {
            let reason = RefusalReason::Unprocessable;
            return Err(Refused { envelope, reason }.into());
        }

        // Only endpoints are handed out as references to `Routed` messages.
        let Some(endpoint) = &self.endpoint else {
            let reason = RefusalReason::Stopped;
            return Err(Refused { envelope, reason }.into());
        };

        let mut shard = self.router.shards[self.shard as usize].lock();
        if let Routed::Close(reply) = envelope.message {
            envelope.message = Routed::Flush(reply);
            self.close();
        }

        let envelope = map_envelope(envelope, erase_routed);
        shard
            .receive(&self.router, endpoint.epoch, envelope)
            .map_err(|refused| Undelivered::from(refused).map(restore_routed))
    }

    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        self.poll_room(reservation, cx)
    }

    fn push_reserved(
        &self,
        reservation: &mut Reservation,
        envelope: Envelope<Routed<M>>,
    ) -> Result<(), Undelivered<Routed<M>>> {
        self.cancel_wait(reservation);
        Deliver::<Routed<M>>::push(self, envelope)
    }

    fn release(&self, reservation: &mut Reservation) {
        self.cancel_wait(reservation);
    }
}

impl<M: RemoteMessage> AnyActor for RoutedRef<M> {
    fn id(&self) -> ActorId {
        match &self.endpoint {
            Some(endpoint) => endpoint.id,
            None => self.router.id_of(&self.key),
        }
    }

    fn owner_id(&self) -> ActorId {
        self.id()
    }

    fn into_owner(self: Arc<Self>) -> Arc<dyn AnyActor> {
        self
    }

    fn path(&self) -> ActorPath {
        match self.endpoint {
            Some(_) => self.router.supervisor.path(),
            None => self.router.path(&self.key),
        }
    }

    fn environment(&self) -> &Arc<Environment> {
        self.router.environment()
    }

    fn stop(self: Arc<Self>) {
        self.send_stop(StopMode::Graceful);
    }

    fn kill(self: Arc<Self>) {
        self.send_stop(StopMode::Kill);
    }

    fn restart(self: Arc<Self>) {
        self.send_stop(StopMode::Restart);
    }

    fn is_stopped(&self) -> bool {
        self.router.is_closed()
    }

    fn is_sharded(&self) -> bool {
        self.endpoint.is_none()
    }

    fn progress(&self) -> (Option<u64>, usize) {
        (None, 0)
    }

    /// Returns the utilization of the mailbox if the actor is on this node, and otherwise that of
    /// the shard's buffer.
    fn utilization(&self) -> f64 {
        let buffered = self.router.shards[self.shard as usize].lock().queue.len();
        let buffer = (buffered as f64 / self.router.config.buffer_size as f64).min(1.0);
        let local = self.router.cell(&self.key);
        local.map_or(buffer, |actor| actor.utilization())
    }

    fn watch(&self, watcher: Watcher) {
        self.router.watch(self.id(), watcher);
    }

    fn unwatch(&self, watcher: WatcherId) {
        self.router.unwatch(self.id(), watcher);
        if self.is_sharded() {
            self.router.unwatch_state(&self.key, watcher);
        }
    }

    fn watch_state(&self, watcher: WatcherId, notify: StateLostFn) {
        self.router.watch_state(&self.key, watcher, notify);
    }

    fn watch_needs_strong_ref(&self) -> bool {
        true
    }
}

impl<M: Send + 'static> RoutedRef<M> {
    /// Stops counting an endpoint as a sender. Remoting can take a second or two to drop it.
    fn close(&self) {
        if let Some(endpoint) = &self.endpoint
            && !endpoint.is_closed.swap(true, Ordering::AcqRel)
        {
            self.router.endpoints[self.shard as usize].fetch_sub(1, Ordering::AcqRel);
        }
    }
}

impl<M: Send + 'static> Drop for RoutedRef<M> {
    fn drop(&mut self) {
        self.close();
    }
}
