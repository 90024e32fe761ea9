//! The 27 conformance tests of the `dactor` crate, run on Greenroom through an adapter.
//!
//! # What supplies each behavior
//!
//! - **Greenroom**: the mailbox and its order, replies and timeouts, stopping and the refusal of
//!   later messages, IDs and names, when the hooks run, catching panics, and supervision.
//! - **The adapter**: dispatch by message type, and cancellation tokens. A canceled token drops
//!   Greenroom's ask, so the message of `test_cancel_ask` never reaches the mailbox. The handlers
//!   of `expand` and `transform` have to check their token themselves.
//! - **dactor**: the transport and backpressure of stream items, because its stream types wrap
//!   tokio channels. A stream is one Greenroom message, so the 12 tests of streams show only that a
//!   handler can await and runs to its end. The adapter ignores `BatchConfig`, whose effect no test
//!   can observe.
//!
//! # Deliberate differences
//!
//! The suite detects none of these, so [`gaps`] asserts them.
//!
//! - An instance that has panicked is never used again, because its state may be inconsistent.
//!   `Resume` therefore restarts the actor, and the adapter calls `on_error` on a new instance.
//!   `test_on_error_resume` passes because it keeps its count outside the actor.
//! - The default mailbox is bounded, so that overload cannot exhaust memory.
//! - Every ask has a timeout, so that a deadlock ends.
//! - A stopping actor refuses messages at once, so that the sender knows that they are not handled.
//!
//! [`gaps`] also checks the order of queued messages. The suite's two ordering tests cannot: one
//! sends identical messages, and the other awaits each reply.

mod adapter;
mod conformance;
mod gaps;
mod host;
