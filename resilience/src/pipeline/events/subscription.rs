//! [`Events`]: what a pipeline does, as one subscriber hears it.

use std::sync::Weak;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};

use super::bus::EventBus;
use super::event::Event;

/// The events of a pipeline since [`subscribe`](crate::Pipeline::subscribe), in their order.
///
/// It holds the last 1,024. Whoever reads more slowly than they come loses the oldest, which are
/// [counted](Self::missed); no call waits for a subscriber.
#[derive(Debug)]
#[must_use = "dropped, it hears nothing"]
#[doc(alias = "EventPublisher")]
pub struct Events {
    receiver: Receiver<Event>,
    event_bus: Weak<EventBus>,
    missed: u64,
}

impl Events {
    pub(super) fn new(receiver: Receiver<Event>, event_bus: Weak<EventBus>) -> Self {
        Self {
            receiver,
            event_bus,
            missed: 0,
        }
    }

    /// Waits for the next event; `None` once the pipeline is gone.
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost when the future is dropped.
    pub async fn recv(&mut self) -> Option<Event> {
        loop {
            match self.receiver.recv().await {
                Ok(event) => return Some(event),
                Err(RecvError::Lagged(missed)) => self.missed += missed,
                Err(RecvError::Closed) => return None,
            }
        }
    }

    /// Takes the next event if there is one.
    pub fn try_recv(&mut self) -> Option<Event> {
        loop {
            match self.receiver.try_recv() {
                Ok(event) => return Some(event),
                Err(TryRecvError::Lagged(missed)) => self.missed += missed,
                Err(TryRecvError::Empty | TryRecvError::Closed) => return None,
            }
        }
    }

    /// How many events were lost up to the last one that was read, because this subscriber was too
    /// slow.
    #[must_use]
    pub const fn missed(&self) -> u64 {
        self.missed
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        if let Some(event_bus) = self.event_bus.upgrade() {
            event_bus.remove_listener();
        }
    }
}
