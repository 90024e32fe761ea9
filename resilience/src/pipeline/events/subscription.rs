//! [`PipelineEvents`]: a subscription to the events of a pipeline.

use std::sync::Weak;

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};

use super::bus::EventBus;
use super::event::PipelineEvent;

/// A subscription that receives a pipeline's events in order. Created by
/// [`subscribe`](crate::Pipeline::subscribe).
///
/// Up to 1,024 events are buffered. Calls never wait for a subscriber: a subscriber that falls
/// further behind loses the oldest events, and [`missed`](Self::missed) counts them.
#[derive(Debug)]
#[must_use = "dropping the subscription unsubscribes"]
#[doc(alias = "EventPublisher")]
pub struct PipelineEvents {
    receiver: Receiver<PipelineEvent>,
    event_bus: Weak<EventBus>,
    missed: u64,
}

impl PipelineEvents {
    pub(super) fn new(receiver: Receiver<PipelineEvent>, event_bus: Weak<EventBus>) -> Self {
        Self {
            receiver,
            event_bus,
            missed: 0,
        }
    }

    /// Waits for the next event. Returns `None` once the pipeline has been dropped and all buffered
    /// events have been received.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Dropping the future loses no event.
    pub async fn recv(&mut self) -> Option<PipelineEvent> {
        loop {
            match self.receiver.recv().await {
                Ok(event) => return Some(event),
                Err(RecvError::Lagged(missed)) => self.missed += missed,
                Err(RecvError::Closed) => return None,
            }
        }
    }

    /// Returns the next event without waiting, or `None` if no event is buffered.
    pub fn try_recv(&mut self) -> Option<PipelineEvent> {
        loop {
            match self.receiver.try_recv() {
                Ok(event) => return Some(event),
                Err(TryRecvError::Lagged(missed)) => self.missed += missed,
                Err(TryRecvError::Empty | TryRecvError::Closed) => return None,
            }
        }
    }

    /// Returns the number of events lost because this subscriber lagged, as of the last received
    /// event.
    #[must_use]
    pub const fn missed(&self) -> u64 {
        self.missed
    }
}

impl Drop for PipelineEvents {
    fn drop(&mut self) {
        if let Some(event_bus) = self.event_bus.upgrade() {
            event_bus.remove_listener();
        }
    }
}
