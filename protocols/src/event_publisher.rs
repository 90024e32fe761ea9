//! [`EventPublisher`]: forwards events to the subscribers of a topic.

use greenroom::{Actor, ActorResult, Context, Topic};

/// An actor that publishes events in order, so that a slow subscriber does not block the protocol
/// actor that produces them.
pub(crate) struct EventPublisher<E>(pub(crate) Topic<E>);

impl<E: Clone + Send + Sync + 'static> Actor for EventPublisher<E> {
    type Msg = E;

    async fn handle(&mut self, event: E, _: &mut Context<Self>) -> ActorResult {
        self.0.publish(event).await;
        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}
