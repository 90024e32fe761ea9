//! Streams as a source of messages, with backpressure from the mailbox.

use std::panic::AssertUnwindSafe;

use futures::{FutureExt, Stream, StreamExt};
use tokio::task::{AbortHandle, coop};

use super::actor::Actor;
use super::context::Context;
use super::tasks::{TooManyTasks, deliver_result};
use crate::failure::Failure;
use crate::refs::Permit;

/// An event from a stream that was attached with [`Context::attach_stream`].
#[derive(Debug)]
#[non_exhaustive]
pub enum StreamEvent<T> {
    /// The stream yielded an item.
    Item(T),
    /// The stream has ended.
    Finished,
    /// The stream panicked. No further events follow.
    Failed(Failure),
}

impl<A: Actor> Context<A> {
    /// Forwards the items of `stream`, and then its completion, to this actor. `map` converts each
    /// event into a message.
    ///
    /// The stream is polled only while the mailbox has free capacity. If another sender takes that
    /// capacity first, the item waits, regardless of the overflow policy. A slow actor therefore
    /// applies backpressure to the stream, and an item never displaces a queued message.
    ///
    /// The stream belongs to this instance and is dropped when the instance stops. Items that are
    /// queued or waiting for capacity at that point are counted as dead letters.
    ///
    /// # Errors
    ///
    /// Returns [`TooManyTasks`] if the instance already runs 10,000 tasks and streams.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::{StreamEvent, prelude::*};
    /// # enum Msg { Line(StreamEvent<String>) }
    /// # fn demo<A: Actor<Msg = Msg>>(
    /// #     ctx: &mut Context<A>,
    /// #     lines: impl futures::Stream<Item = String> + Send + 'static,
    /// # ) -> ActorResult {
    /// ctx.attach_stream(lines, Msg::Line)?;
    /// # Ok(()) }
    /// ```
    pub fn attach_stream<S>(
        &mut self,
        stream: S,
        mut map: impl FnMut(StreamEvent<S::Item>) -> A::Msg + Send + 'static,
    ) -> Result<AbortHandle, TooManyTasks>
    where
        S: Stream + Send + 'static,
        S::Item: Send,
    {
        let myself = self.myself();
        let instance = self.instance;
        self.start_task(async move {
            let mut stream = std::pin::pin!(stream);
            loop {
                // An unbounded mailbox and an always-ready stream would otherwise starve other
                // tasks.
                coop::consume_budget().await;
                if Permit::new(&**myself.inner()).reserve().await.is_err() {
                    // The actor has stopped.
                    return;
                }

                let event = match AssertUnwindSafe(stream.next()).catch_unwind().await {
                    Ok(Some(item)) => StreamEvent::Item(item),
                    Ok(None) => StreamEvent::Finished,
                    Err(payload) => StreamEvent::Failed(Failure::from_panic(payload)),
                };
                let is_last = !matches!(event, StreamEvent::Item(_));

                match crate::failure::catch_panic(|| map(event)) {
                    Ok(message) => deliver_result(&**myself.inner(), message, instance).await,
                    Err(failure) => {
                        tracing::error!(
                            actor = %myself.path(),
                            %failure,
                            "`attach_stream` map function panicked; dropping the stream"
                        );
                        return;
                    }
                }

                if is_last {
                    return;
                }
            }
        })
    }
}
