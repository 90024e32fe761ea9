//! [`EventRelay`]: passes membership events to the subscribers and streams, at their pace.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, stream};
use greenroom::{Actor, ActorRef, ActorResult, Context, Topic};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tokio::sync::{SetOnce, mpsc};
use tokio::time::sleep;

use super::MembershipEvent;

/// The number of events that wait for the reader of a stream: as many as a default mailbox holds.
const STREAM_CAPACITY: usize = 1_024;

/// The time after which a stream that stays full is logged.
const STALL_WARNING_DELAY: Duration = Duration::from_secs(10);

/// Selects the events of a stream.
type Filter = fn(&MembershipEvent) -> bool;

type Reader = (Filter, mpsc::Sender<MembershipEvent>);

/// Those who receive the events of one node.
pub(super) struct Audience {
    pub(super) topic: Topic<MembershipEvent>,
    /// The streams, or `None` once the last event has been passed on.
    streams: Mutex<Option<Vec<Reader>>>,
    /// Set when the membership ends, from when on nothing waits for a stream.
    ended: SetOnce<()>,
}

impl Audience {
    pub(super) fn new(topic: Topic<MembershipEvent>) -> Self {
        Self {
            topic,
            streams: Mutex::new(Some(Vec::new())),
            ended: SetOnce::new(),
        }
    }

    /// Returns a stream of the events from now on that `filter` accepts.
    pub(super) fn stream(
        &self,
        filter: Filter,
    ) -> impl Stream<Item = MembershipEvent> + Send + Unpin + use<> {
        let (sender, mut receiver) = mpsc::channel(STREAM_CAPACITY);
        if let Some(streams) = &mut *self.streams.lock() {
            streams.retain(|(_, sender)| !sender.is_closed());
            streams.push((filter, sender));
        }

        stream::poll_fn(move |cx| receiver.poll_recv(cx))
    }

    pub(super) fn stop_waiting(&self) {
        // It may be set already.
        let _ = self.ended.set(());
    }

    async fn publish(&self, event: MembershipEvent) {
        let readers: Vec<_> = (self.streams.lock().iter().flatten())
            .filter(|(filter, _)| filter(&event))
            .map(|(_, sender)| sender.clone())
            .collect();

        for reader in readers {
            let warn_and_wait = async {
                sleep(STALL_WARNING_DELAY).await;
                logging::warn!(
                    "a stream of membership events is full, and holds up the broadcasts of all \
                     members; read it or drop it"
                );
                std::future::pending::<!>().await
            };

            tokio::select! {
                biased;
                // It fails only if the stream has been dropped.
                _ = reader.send(event.clone()) => {}
                () = async { *self.ended.wait().await } => {}
                never = warn_and_wait => never,
            }
        }

        self.topic.publish(event).await;
    }
}

/// An actor that publishes batches of events in order, so that a slow receiver does not block the
/// failure detector.
pub(super) struct EventRelay {
    pub(super) audience: Arc<Audience>,
    /// Takes the number of broadcasts in each batch that has been published.
    pub(super) handled: ActorRef<usize>,
}

impl Actor for EventRelay {
    type Msg = Vec<MembershipEvent>;

    async fn handle(&mut self, events: Vec<MembershipEvent>, _: &mut Context<Self>) -> ActorResult {
        let broadcasts = events.iter().filter(|event| is_broadcast(event)).count();
        for event in events {
            self.audience.publish(event).await;
        }

        if broadcasts > 0 {
            // It fails only if this node has left.
            let _ = self.handled.tell(broadcasts).timeout(Duration::MAX).await;
        }

        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

impl Drop for EventRelay {
    fn drop(&mut self) {
        let streams = self.audience.streams.lock().take();
        drop(streams);
    }
}

pub(super) const fn is_broadcast(event: &MembershipEvent) -> bool {
    matches!(event, MembershipEvent::BroadcastReceived(..))
}
