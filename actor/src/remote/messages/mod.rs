//! Typed remote messages: type names, versions, lookups, and embedded references and replies.

pub(super) mod directory_protocol;
#[cfg(feature = "testkit")]
pub(super) mod golden;
pub(super) mod lookup;
mod ref_serialization;
pub(super) mod remote_message;
pub(super) mod routed;
pub(super) mod versions;
