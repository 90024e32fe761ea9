//! Typed remote messages: type names, versions, lookups, and embedded references and replies.

pub(super) mod directory_protocol;
mod error_serialization;
pub(super) mod exportable;
pub(super) mod lookup;
mod ref_serialization;
#[cfg(feature = "testkit")]
pub(super) mod reflection;
pub(super) mod remote_message;
pub(super) mod remote_value;
pub(super) mod routed;
pub(super) mod sharded_relay;
pub(super) mod versions;

#[cfg(all(test, feature = "testkit", not(greenroom_loom)))]
mod golden_tests;
