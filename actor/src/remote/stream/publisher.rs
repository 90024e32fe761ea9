//! The task that serves a stream on the node of its source.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use greenroom_resilience::logging;
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

use super::endpoint::Receiver;
use super::error::StreamError;
use super::protocol::{PublisherMsg, SubscriberMsg, send};
use super::source::{SharedSource, Source};
use crate::environment::Environment;
use crate::refs::ActorRef;
use crate::remote::association::Association;
use crate::remote::association::codec_scope::Message;
use crate::remote::association::ref_counting::WireRef;

/// Starts a publisher for `source`, and returns the reference with which the peer subscribes.
pub(super) fn export<T: Message>(
    association: &Arc<Association>,
    source: &Arc<SharedSource<T>>,
    subscribe_timeout: Duration,
) -> Result<WireRef, &'static str> {
    let environment = &association.environment;
    let runtime = environment.runtime().ok_or("the system has no runtime")?;
    let receiver = Receiver::new(environment);
    let wire_ref = association.encode_ref(&receiver.actor_ref())?;

    let active = ActiveStream::new(environment);
    let serve = run(active, receiver, Arc::clone(source), subscribe_timeout);
    let association = Arc::clone(association);
    let task = async move {
        tokio::select! {
            biased;
            // After a peer has left, its exports remain until all of its streams are drained.
            () = association.closed() => {}
            () = serve => {}
        }
    };

    environment.spawner.spawn(runtime, Box::pin(task));
    Ok(wire_ref)
}

/// A guard that counts a stream as active.
struct ActiveStream(Arc<Environment>);

impl ActiveStream {
    fn new(environment: &Arc<Environment>) -> Self {
        environment
            .totals
            .streams
            .active
            .fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(environment))
    }
}

impl Drop for ActiveStream {
    fn drop(&mut self) {
        self.0.totals.streams.active.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Waits for the subscriber, and serves it until the stream ends or is canceled.
async fn run<T: Message>(
    active: ActiveStream,
    receiver: Receiver<PublisherMsg<T>>,
    source: Arc<SharedSource<T>>,
    subscribe_timeout: Duration,
) {
    let (subscription, is_late) = match timeout(subscribe_timeout, receiver.recv()).await {
        Ok(subscription) => (subscription, false),
        Err(_) => {
            logging::warn!(
                item_type = std::any::type_name::<T>(),
                timeout = ?subscribe_timeout,
                "dropping the source of a stream that its receiver has not polled"
            );
            drop(source.take());

            // Stay until the peer drops the stream, to tell a late subscriber the reason.
            (receiver.recv().await, true)
        }
    };

    let Ok(PublisherMsg::Subscribe(subscriber)) = subscription else {
        return;
    };

    let source = if is_late {
        Source::failed(StreamError::SubscribeTimeout)
    } else {
        source.take()
    };
    let subscriber = subscriber.reliable();
    receiver.watch(&subscriber);

    tokio::select! {
        biased;
        // The consumer has dropped the stream, or its node is gone.
        _ = receiver.recv() => {}
        () = publish(&active.0, source, &subscriber) => {}
    }
}

/// Sends the items of `source` and then its end or error, polling it only when there is credit.
async fn publish<T: Message>(
    environment: &Environment,
    mut source: Source<T>,
    subscriber: &ActorRef<SubscriberMsg<T>>,
) {
    let items_sent = &environment.totals.streams.items_sent;
    for index in 0.. {
        consume_budget().await;

        let mut is_item = false;
        let next = async {
            let item = source.next().await;
            is_item = matches!(item, Some(Ok(_)));

            match item {
                Some(Ok(item)) => SubscriberMsg::Item(index, item),
                Some(Err(error)) => SubscriberMsg::Failed(error),
                None => SubscriberMsg::End(index),
            }
        };

        if let Err(error) = send(subscriber, next).await {
            drop(source);

            // If this fails too, the subscriber's node is gone.
            let _ = send(subscriber, ready(SubscriberMsg::Failed(error))).await;
            return;
        }

        if !is_item {
            return;
        }

        items_sent.fetch_add(1, Ordering::Relaxed);
    }
}
