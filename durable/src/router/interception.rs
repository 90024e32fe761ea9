//! [`InterceptedAttempt`]: lets a simulation deliver an attempt after its retry.
//!
//! # Design
//!
//! The simulated network consists of streams, in which no request overtakes another. In production,
//! an attempt can wait in the buffer of an old connection while its retry takes a new one.

use std::any::Any;

use crate::wire::{Command, Delivery, Request};

/// Returns whether it keeps the attempt, which is then not sent.
pub(crate) type Interceptor = dyn Fn(InterceptedAttempt) -> bool + Send + Sync;

/// One attempt of a call or a delivery. It does not refer to its node, so it outlasts a crash.
#[derive(Debug)]
pub struct InterceptedAttempt {
    pub(crate) entity_type: String,
    pub(crate) key: String,
    pub(crate) content: Content,
}

#[derive(Debug)]
pub(crate) enum Content {
    Command(Box<Command>),
    Delivery(Box<Delivery>),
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
