//! How a simulation holds back the attempts of a node, and sends them later.

use std::time::Duration;

use crate::router::interception::{Content, InterceptedAttempt};
use crate::runtime::EntityRuntime;
use crate::wire::Request;

impl InterceptedAttempt {
    /// Returns the type and the key of the recipient.
    #[must_use]
    pub fn recipient(&self) -> String {
        format!("{}/{}", self.entity_type, self.key)
    }

    /// Sends the attempt once through `runtime`, and waits up to `timeout` for the reply, which it
    /// drops.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the attempt may or may not arrive.
    pub async fn send(self, runtime: &EntityRuntime, timeout: Duration) {
        let name = &self.entity_type;
        let key = &self.key;

        match self.content {
            Content::Command(command) => {
                let request = |reply| Request::Command(command, reply);
                let ask = runtime.router().ask_with(None, name, key, timeout, request);
                drop(ask.await);
            }
            Content::Delivery(delivery) => {
                let request = |reply| Request::Deliver(delivery, reply);
                let ask = runtime.router().ask_with(None, name, key, timeout, request);
                drop(ask.await);
            }
        }
    }
}

impl EntityRuntime {
    /// Offers each attempt of a call or a delivery from this node to `interceptor`. If that returns
    /// `true`, the attempt is not sent, and its sender learns that the outcome is unknown.
    #[doc(hidden)]
    pub fn intercept_attempts(
        &self,
        interceptor: impl Fn(InterceptedAttempt) -> bool + Send + Sync + 'static,
    ) {
        self.router()
            .interceptor
            .get_or_init(|| Box::new(interceptor));
    }
}
