//! A write-once register: consensus on one value by single-decree Paxos.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::paxos::{MAX_VALUE_SIZE, PaxosError, PaxosRegister, guide};
