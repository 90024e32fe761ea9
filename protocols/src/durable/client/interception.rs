//! [`InterceptedAttempt`]: lets a simulation deliver an attempt after its retry.
//!
//! # Design
//!
//! The simulated network consists of streams, in which no request overtakes another. In production,
//! an attempt can wait in the buffer of an old connection while its retry takes a new one.

use std::any::Any;
use std::time::Duration;

use crate::durable::runtime::EntityRuntime;
use crate::durable::wire::{Command, Delivery, Request};

/// Returns whether it keeps the attempt, which is then not sent.
pub(crate) type Interceptor = dyn Fn(InterceptedAttempt) -> bool + Send + Sync;

/// One attempt of a call or a delivery. It does not refer to its node, so it outlasts a crash.
#[derive(Debug)]
pub struct InterceptedAttempt {
    entity_type: String,
    key: String,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Command(Box<Command>),
    Delivery(Box<Delivery>),
}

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
                drop(runtime.ask_with(None, name, key, timeout, request).await);
            }
            Content::Delivery(delivery) => {
                let request = |reply| Request::Deliver(delivery, reply);
                drop(runtime.ask_with(None, name, key, timeout, request).await);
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
        self.shared
            .interceptor
            .get_or_init(|| Box::new(interceptor));
    }
}

/// Returns whether `interceptor` keeps a copy of `request`, if that is one to an entity.
#[cold]
pub(crate) fn offer(interceptor: &Interceptor, name: &str, key: &str, request: &dyn Any) -> bool {
    let content = match request.downcast_ref::<Request>() {
        Some(Request::Command(command, _)) => Content::Command(command.clone()),
        Some(Request::Deliver(delivery, _)) => Content::Delivery(delivery.clone()),
        _ => return false,
    };
    interceptor(InterceptedAttempt {
        entity_type: name.to_owned(),
        key: key.to_owned(),
        content,
    })
}
