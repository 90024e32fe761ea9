//! [`EventPublisher`]: tells events to whoever subscribes.

use greenroom::{Actor, ActorResult, Context, Topic};

/// Tells events one after the other, so that a slow subscriber holds up nobody else.
pub(crate) struct EventPublisher<E>(pub(crate) Topic<E>);

impl<E: Clone + Send + Sync + 'static> Actor for EventPublisher<E> {
    type Msg = E;

    async fn handle(&mut self, event: E, _: &mut Context<Self>) -> ActorResult {
        self.0.publish(event).await;
        Ok(())
    }
}
