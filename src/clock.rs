//! Logical clocks, which order events on different nodes.
//!
//! A [`LamportClock`] is a single counter, a [`VectorClock`] captures [`Causality`] exactly, and a
//! [`HybridClock`] stays close to wall-clock time.
//!
//! # Examples
//!
//! ```
//! use greenroom::clock::LamportClock;
//!
//! let mut sender = LamportClock::default();
//! let mut receiver = LamportClock::default();
//!
//! let sent_at = sender.tick();
//! let received_at = receiver.observe(sent_at);
//! assert!(received_at > sent_at);
//! ```

#[doc(inline)]
pub use greenroom_protocols_core::{
    Causality, ClockSkewError, HybridClock, HybridTime, LamportClock, VectorClock,
};
