//! [`Sender`]: delivers the messages and the due timers of one type to their recipients.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use greenroom_resilience::logging;
use tokio::time::timeout;

use super::dedup::clean_up;
use super::waiting::{Woken, next_event};
use crate::delivery::dispatcher::{DeliveryBatch, Settlement};
use crate::effects::Wakeup;
use crate::engine::{Deliveries, DeliveryReport};
use crate::handle::{OwnedShard, SharedEngine};
use crate::router::Router;
use crate::sagas::sagas_not_started;
use crate::shard::queue::{Pending, Route};
use crate::store::Owner;
use crate::store::records::{Body, Destination, ParkCause, Queued, ShardKey, decode};
use crate::wall_time::millis;
use crate::wire::{Delivery, Message, Messages, Receipt, Refusal, Request};

/// The number of attempts after which a message is logged. The first few are normal while a cluster
/// starts or a shard moves.
const QUIET_ATTEMPTS: u32 = 5;

/// The same for a recipient that is unavailable. Its attempts are more frequent.
const QUIET_OUTAGES: u32 = 10;

/// How many times `attempt_timeout` the sender waits for receipts. The recipient may first have to
/// time out the handlers of other nodes, and only a receipt counts as a failure.
const PATIENCE: u32 = 4;

/// A batch with its receipts, or with the reason why its recipient was unavailable.
type Sent = (DeliveryBatch, Result<Vec<Receipt>, Refusal>);

pub(crate) struct Sender {
    engine: Arc<SharedEngine>,
    router: Arc<Router>,
}

impl Sender {
    pub(crate) fn new(engine: &Arc<SharedEngine>, router: &Arc<Router>) -> Self {
        Self {
            engine: Arc::clone(engine),
            router: Arc::clone(router),
        }
    }

    pub(crate) async fn run(self) -> ! {
        let mut running = FuturesUnordered::new();
        loop {
            let uptime = self.engine.uptime();
            let Deliveries { batches, wake_at } =
                self.engine.update(|engine| engine.poll_deliveries(uptime));
            for (batch, timer_owner) in batches {
                running.push(self.send(batch, timer_owner));
            }

            let woken = self.engine.woken(Wakeup::Sender);
            let wake_at = wake_at.and_then(|uptime| self.engine.instant_of(uptime));
            if let Woken::Job(sent) = next_event(&mut running, woken, wake_at).await {
                self.complete(sent);
                // One poll serves all the batches that end without waiting.
                while let Some(sent) = running.next().now_or_never().flatten() {
                    self.complete(sent);
                }
            }
        }
    }

    fn receipt_timeout(&self) -> Duration {
        self.engine
            .config()
            .attempt_timeout
            .saturating_mul(PATIENCE)
    }

    async fn send(&self, mut batch: DeliveryBatch, timer_owner: Option<Owner>) -> Sent {
        let limit = self.receipt_timeout();
        let receipts = match timeout(limit, self.try_send(&mut batch, timer_owner)).await {
            // It counts against the first message of each channel.
            Ok(Err(failed @ Refusal::Failed(_))) => {
                let receipt = Receipt {
                    handled: 0,
                    refusal: Some(failed),
                };
                Ok(vec![receipt; batch.channels.len()])
            }
            Ok(receipts) => receipts,
            Err(_) => Err(Refusal::Unavailable(format!("no answer within {limit:?}"))),
        };
        (batch, receipts)
    }

    async fn try_send(
        &self,
        batch: &mut DeliveryBatch,
        timer_owner: Option<Owner>,
    ) -> Result<Vec<Receipt>, Refusal> {
        let channels = self.read_messages(batch).await?;

        let key = &batch.link.to.key;
        match &batch.link.to.destination {
            Destination::Sagas(name) | Destination::Signals(name) => {
                match self.router.sagas(name) {
                    Some(sagas) => sagas.deliver(self.engine.name(), key, channels).await,
                    None => Err(Refusal::failed(sagas_not_started(name))),
                }
            }
            Destination::Cleanup => clean_up(&self.engine, &self.router, key, channels).await,
            Destination::Entities(name) if !self.engine.node.sharding.has_owner(name, key) => {
                Err(Refusal::failed(format_args!(
                    "no node hosts the entity type {name:?}; start it, or correct its name"
                )))
            }
            Destination::Entities(name) => {
                let delivery = Box::new(Delivery {
                    sender_type: Arc::clone(self.engine.name()),
                    channels,
                    timeout: millis(self.engine.config().attempt_timeout).max(1),
                    timer_owner,
                });
                let request = |reply| Request::Deliver(delivery, reply);
                let receipts = self.router.ask(name, key, self.receipt_timeout(), request);
                receipts.await.map_err(|unanswered| unanswered.refusal)
            }
        }
    }

    /// Returns the messages of `batch`, and adds the bodies that it has lacked to it.
    async fn read_messages(&self, batch: &mut DeliveryBatch) -> Result<Vec<Messages>, Refusal> {
        // All reads start first, so that they share a call to the store.
        let mut reads = Vec::new();
        for (turn, messages) in &batch.channels {
            reads.extend(
                messages
                    .iter()
                    .map(|message| self.body(&turn.route, message)),
            );
        }

        let mut reads = reads.into_iter();
        let mut channels = Vec::new();
        for (turn, pending) in &mut batch.channels {
            let mut messages = Vec::new();
            for (message, read) in pending.iter_mut().zip(&mut reads) {
                let body = read.await?;
                message.body = Some(Arc::clone(&body));
                messages.push(Message {
                    position: message.position,
                    since: message.since,
                    body,
                });
            }

            let sender = Arc::clone(&turn.route.sender);
            channels.push(Messages { sender, messages });
        }
        Ok(channels)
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

        let key = ShardKey::Queue(message.position).encode();
        let read = OwnedShard::current(&self.engine, route.shard).map(|shard| shard.get(key));
        let body = async move {
            let entry = read?.await?;
            Ok(match entry.as_deref().map(decode).transpose()? {
                Some(Queued::Message { body, .. }) => body,
                // The timer has been cancelled, so its entity ignores it.
                _ => Arc::default(),
            })
        };
        body.right_future()
    }

    fn complete(&self, (batch, receipts): Sent) {
        for receipt in receipts.iter().flatten() {
            self.log_overload(&batch, receipt);
        }

        let (receipts, outage) = match receipts {
            Ok(receipts) => (Some(receipts), None),
            Err(refusal) => (None, Some((batch.link.to.clone(), refusal))),
        };

        let now = self.engine.now();
        let DeliveryReport {
            settlements,
            outages,
        } = self
            .engine
            .update(|engine| engine.on_delivered(now, batch, receipts));

        if let Some((to, refusal)) = outage
            && outages >= QUIET_OUTAGES
            && let Some(suppressed) = self.engine.admit_warning("unavailable")
        {
            logging::warn!(
                entity_type = &**self.engine.name(), %to, error = refusal.text(), suppressed,
                "the recipient of a message is unavailable"
            );
        }
        for settlement in settlements {
            self.log_failure(settlement);
        }
    }

    fn log_overload(&self, batch: &DeliveryBatch, receipt: &Receipt) {
        if let Some(Refusal::Overloaded(error) | Refusal::Backlogged(_, error)) = &receipt.refusal
            && let Some(suppressed) = self.engine.admit_warning("overloaded")
        {
            logging::warn!(
                entity_type = &**self.engine.name(), to = %batch.link.to, error, suppressed,
                "a message or a timer waits until its handler has room"
            );
        }
    }

    fn log_failure(&self, settlement: Settlement) {
        let Settlement::Failed {
            route,
            attempts,
            error,
            cause,
            is_parked,
            ..
        } = settlement
        else {
            return;
        };

        let entity_type = &**self.engine.name();
        let sender = &*route.sender;
        let to = &route.to;
        let what = match cause {
            ParkCause::Failures => "a message that keeps failing",
            ParkCause::TakenId => "the start of a saga whose ID is in use",
            ParkCause::DeletedEntity => "an outcome that holds up the erasure of a deleted entity",
        };
        if is_parked && let Some(suppressed) = self.engine.admit_warning(what) {
            logging::error!(
                entity_type, sender, %to, attempts, error, suppressed,
                "parked {what}; see `greenroom parked list`"
            );
        } else if attempts >= QUIET_ATTEMPTS
            && let Some(suppressed) = self.engine.admit_warning("failed")
        {
            logging::warn!(
                entity_type, sender, %to, attempts, error, suppressed,
                "a message in the outbox keeps failing; retrying"
            );
        }
    }
}
