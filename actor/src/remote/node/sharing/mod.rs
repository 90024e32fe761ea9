//! The sharing of topics, service keys and groups between nodes.
//!
//! # Design
//!
//! One mechanism carries them all. A [`Share`](share::Share) is what a node shares under one name,
//! and has an [`Exchange`](share::Exchange) with each peer that shares the same. The exchange of a
//! topic sends its messages, and that of a key, or of all groups of a message type, sends the
//! changes of their members.
//!
//! Each exchange has a flow control window of its own, so neither a slow peer nor a slow subscriber
//! delays another peer or another topic. It starts when the session with the peer does, before the
//! peer has said whether it takes part. What is published meanwhile waits for that answer.

mod callback;
mod error;
mod flush;
mod listings;
pub(in crate::remote) mod protocol;
mod replica;
mod share;
mod table;
mod topics;

pub use error::ShareError;
pub(super) use table::{SessionTracker, ShareTable};
