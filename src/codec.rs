//! Serialization of user values that are stored, replicated or sent to another node.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_actor::codec::{CodecError, MAX_DEPTH, Stored, decode, encode, guide};
