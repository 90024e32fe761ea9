//! The code that `#[actor]` generates, used as an application would use it.

#![cfg(not(greenroom_loom))]

mod calls;
mod failures;
mod forms;
mod generics;
mod hooks;
mod ignored_replies;
mod local_messages;
mod not_send;
mod protocols;
mod retries;
mod try_send;
mod visibility;
