//! [`EventRelay`]: passes membership events to the subscribers and streams, at their pace.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, stream};
use greenroom::remote::Node;
use greenroom::{Actor, ActorRef, ActorResult, Context, Topic};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{SetOnce, mpsc};
use tokio::time::sleep;

use super::MembershipEvent;

/// The number of broadcasts that wait for the reader of a stream: as many as a default mailbox has.
const BROADCAST_CAPACITY: usize = 1_024;

/// Likewise for changes, of which each member can cause several at once.
const CHANGE_CAPACITY: usize = 4 * Node::MAX_PEERS;

/// The time after which a stream that stays full is logged.
const STALL_WARNING_DELAY: Duration = Duration::from_secs(10);

/// The streams of one kind, or `None` once the last event has been passed on.
type Readers = Mutex<Option<Vec<mpsc::Sender<MembershipEvent>>>>;

/// Those who receive the events of one node.
pub(super) struct Audience {
    pub(super) topic: Topic<MembershipEvent>,
    change_readers: Readers,
    broadcast_readers: Readers,
    /// Set when the membership ends, from when on nothing waits for a stream.
    ended: SetOnce<()>,
}

fn add_reader(
    readers: &Readers,
    capacity: usize,
) -> impl Stream<Item = MembershipEvent> + Send + Unpin + use<> {
    let (sender, mut receiver) = mpsc::channel(capacity);
    if let Some(readers) = &mut *readers.lock() {
        readers.retain(|reader| !reader.is_closed());
        readers.push(sender);
    }

    stream::poll_fn(move |cx| receiver.poll_recv(cx))
}

impl Audience {
    pub(super) fn new(topic: Topic<MembershipEvent>) -> Self {
        Self {
            topic,
            change_readers: Mutex::new(Some(Vec::new())),
            broadcast_readers: Mutex::new(Some(Vec::new())),
            ended: SetOnce::new(),
        }
    }

    pub(super) fn changes(&self) -> impl Stream<Item = MembershipEvent> + Send + Unpin + use<> {
        add_reader(&self.change_readers, CHANGE_CAPACITY)
    }

    pub(super) fn broadcasts(&self) -> impl Stream<Item = MembershipEvent> + Send + Unpin + use<> {
        add_reader(&self.broadcast_readers, BROADCAST_CAPACITY)
    }

    /// Passes a change to its streams at once, so that no slow reader hides a failure from them.
    pub(super) fn announce(&self, change: &MembershipEvent) {
        if let Some(readers) = &mut *self.change_readers.lock() {
            readers.retain(|reader| {
                let sent = reader.try_send(change.clone());
                if let Err(TrySendError::Full(_)) = sent {
                    logging::warn!("a stream of membership events has ended, because it is full");
                }
                sent.is_ok()
            });
        }
    }

    pub(super) fn stop_waiting(&self) {
        // It may be set already.
        let _ = self.ended.set(());
    }

    async fn publish(&self, event: MembershipEvent) {
        let readers = is_broadcast(&event).then(|| self.broadcast_readers.lock().clone());
        for reader in readers.flatten().unwrap_or_default() {
            let warn_and_wait = async {
                sleep(STALL_WARNING_DELAY).await;
                logging::warn!(
                    "a stream of broadcasts is full, and holds up all members; read it or drop it"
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
        for readers in [
            &self.audience.change_readers,
            &self.audience.broadcast_readers,
        ] {
            let readers = readers.lock().take();
            drop(readers);
        }
    }
}

pub(super) const fn is_broadcast(event: &MembershipEvent) -> bool {
    matches!(event, MembershipEvent::BroadcastReceived(..))
}
