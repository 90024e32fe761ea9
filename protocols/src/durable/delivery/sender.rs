//! The task of a [`HostedType`] that sends the batches of its dispatcher, and stores what comes of
//! them.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{sleep, timeout};

use super::dispatcher::{DeliveryBatch, Effect};
use crate::durable::runtime::hosted_type::{HostedType, State};
use crate::durable::sagas::sagas_not_started;
use crate::durable::schedule::millis;
use crate::durable::shard::queue::{Pending, Route};
use crate::durable::shard::state::Shard;
use crate::durable::store::Owner;
use crate::durable::store::records::{Body, Destination, Queued, ShardKey, decode};
use crate::durable::wire::{Delivery, Message, Messages, Receipt, Refusal, Request, not_owned};

/// The number of attempts after which a message is logged. The first few are normal while a cluster
/// starts or a shard moves.
const QUIET_ATTEMPTS: u32 = 5;

/// The same for a recipient that is unavailable. Its attempts are more frequent.
const QUIET_OUTAGES: u32 = 10;

/// How many times `attempt_timeout` the sender waits for receipts. The recipient may first have to
/// time out the handlers of other nodes, and only a receipt counts as a failure.
const PATIENCE: u32 = 4;

type Sent = (DeliveryBatch, Result<Vec<Receipt>, Refusal>);

impl HostedType {
    pub(crate) async fn run_delivery(self: Arc<Self>) -> Infallible {
        let mut running = FuturesUnordered::new();
        loop {
            let now = self.uptime();
            let wake_at = {
                let mut state = self.state.lock();
                while let Some(batch) = state.dispatcher.poll(now) {
                    let shard = batch.timer_shard().and_then(|it| state.shards.get(it));
                    running.push(self.send(batch, shard.map(|it| it.ownership().owner)));
                }
                for (partition, wakers) in self.wake.partitions.iter().enumerate() {
                    let wanted = state.dispatcher.timers_wanted(partition);
                    if state.queues.offer_room(partition, wanted) {
                        wakers.timers.notify_one();
                    }
                }
                state.dispatcher.poll_timeout()
            };
            let delay = async {
                match wake_at {
                    Some(wake_at) => sleep(wake_at.saturating_sub(now)).await,
                    None => pending().await,
                }
            };
            let mut sent = tokio::select! {
                biased;
                Some(sent) = running.next() => Some(sent),
                () = self.wake.delivery.notified() => None,
                () = delay => None,
            };
            while let Some(done) = sent {
                self.complete(done);
                sent = running.next().now_or_never().flatten();
            }
        }
    }

    /// Passes an entry from the store to the dispatcher, with the failures that it has had.
    pub(crate) fn dispatch_stored(&self, state: &mut State, route: Route, pending: Pending) {
        let is_parked = state.queues.is_parked(route.shard, pending.position);
        let retry = state
            .queues
            .retry(route.shard, pending.position)
            .map(|it| (route.clone(), it));
        state.dispatcher.insert(route, pending, is_parked);
        if let Some((route, retry)) = retry {
            // The clock that has set the time may have been wrong.
            let longest = self
                .config
                .backoff
                .delay(u32::MAX, Some(Duration::MAX), 1.0);
            let delay =
                Duration::from_millis(retry.due.saturating_sub(self.wall_time())).min(longest);
            state.dispatcher.restore_failures(
                route,
                retry.attempts,
                self.uptime().saturating_add(delay),
            );
        }
    }

    const fn receipt_timeout(&self) -> Duration {
        self.config.attempt_timeout.saturating_mul(PATIENCE)
    }

    async fn send(&self, mut batch: DeliveryBatch, timer_owner: Option<Owner>) -> Sent {
        let send = timeout(
            self.receipt_timeout(),
            self.try_send(&mut batch, timer_owner),
        );
        let late =
            || Refusal::Unavailable(format!("no answer within {:?}", self.receipt_timeout()));
        let receipts = match send.await.unwrap_or_else(|_| Err(late())) {
            Err(failed @ Refusal::Failed(_)) => {
                let receipt = Receipt {
                    handled: 0,
                    refusal: Some(failed),
                };
                Ok(vec![receipt; batch.channels.len()])
            }
            receipts => receipts,
        };
        (batch, receipts)
    }

    async fn try_send(
        &self,
        batch: &mut DeliveryBatch,
        timer_owner: Option<Owner>,
    ) -> Result<Vec<Receipt>, Refusal> {
        let mut reads = Vec::new();
        let mut channels = Vec::<Messages>::new();
        for (turn, messages) in &batch.channels {
            reads.extend(
                messages
                    .iter()
                    .map(|message| self.body(&turn.route, message)),
            );
        }
        let mut reads = reads.into_iter();
        for (turn, messages) in &mut batch.channels {
            let mut bodies = Vec::new();
            for (message, read) in messages.iter_mut().zip(&mut reads) {
                bodies.push(Message {
                    position: message.position,
                    since: message.since,
                    body: Arc::clone(message.body.insert(read.await?)),
                });
            }
            channels.push(Messages {
                sender: Arc::clone(&turn.route.sender),
                messages: bodies,
            });
        }
        let runtime = &self.runtime;
        let key = &batch.link.to.key;
        match &batch.link.to.destination {
            Destination::Sagas(name) => match runtime.sagas(name) {
                Some(sagas) => sagas.deliver(&self.name, key, channels).await,
                None => Err(Refusal::failed(sagas_not_started(name))),
            },
            Destination::Cleanup => self.clean_up(key, channels).await,
            Destination::Entities(name) if !runtime.sharding().has_owner(name, key) => {
                Err(Refusal::failed(format_args!(
                    "no node hosts the entity type {name:?}; start it, or correct its name"
                )))
            }
            Destination::Entities(name) => {
                let delivery = Box::new(Delivery {
                    sender_type: Arc::clone(&self.name),
                    channels,
                    timeout: millis(self.config.attempt_timeout).max(1),
                    timer_owner,
                });
                let request = |reply| Request::Deliver(delivery, reply);
                let receipts = runtime.ask(name, key, self.receipt_timeout(), request);
                receipts.await.map_err(|unanswered| unanswered.refusal)
            }
        }
    }

    /// Returns the body of `message`, and starts to read it if it is not in memory.
    fn body(
        &self,
        route: &Route,
        message: &Pending,
    ) -> impl Future<Output = Result<Arc<Body>, Refusal>> + use<> {
        if let Some(body) = &message.body {
            return ready(Ok(Arc::clone(body))).left_future();
        }
        let ownership = self
            .state
            .lock()
            .shards
            .get(route.shard)
            .map(Shard::ownership);
        let key = ShardKey::Queue(message.position).encode();
        let read = ownership.map(|ownership| self.get(ownership, key));
        let body = async move {
            let entry = read.ok_or_else(not_owned)?.await?;
            Ok(match entry.as_deref().map(decode).transpose()? {
                Some(Queued::Message { body, .. }) => body,
                // The timer has been cancelled, so its entity ignores it.
                _ => Arc::default(),
            })
        };
        body.right_future()
    }

    fn complete(&self, (batch, receipts): Sent) {
        let link = batch.link.clone();
        let entity_type = &*self.name;
        let to = &link.to;
        let (receipts, outage) = match receipts {
            Ok(receipts) => (Some(receipts), None),
            Err(refusal) => (None, Some(refusal)),
        };
        let mut state = self.state.lock();
        let effects = self.settle(&mut state, batch, receipts);
        let outage = outage.filter(|_| state.dispatcher.outages(&link) >= QUIET_OUTAGES);
        drop(state);
        if let Some(outage) = outage
            && let Some(suppressed) = self.admit_warning("unavailable")
        {
            let error = outage.text();
            tracing::warn!(
                entity_type, %to, error, suppressed,
                "the recipient of a message is unavailable"
            );
        }
        for effect in effects {
            let Effect::Failed {
                route,
                attempts,
                error,
                is_parked,
                ..
            } = effect
            else {
                continue;
            };
            let sender = &*route.sender;
            if is_parked && let Some(suppressed) = self.admit_warning("parked") {
                tracing::error!(
                    entity_type, sender, %to, attempts, error, suppressed,
                    "parked a message that keeps failing; see `greenroom parked list`"
                );
            } else if attempts >= QUIET_ATTEMPTS
                && let Some(suppressed) = self.admit_warning("failed")
            {
                tracing::warn!(
                    entity_type, sender, %to, attempts, error, suppressed,
                    "a message in the outbox keeps failing; retrying"
                );
            }
        }
    }
}
