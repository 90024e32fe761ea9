//! Dead letters: every message that was not handled, counted, and handed to whoever wants to know.

mod dead_letter;
mod log_limiter;
mod sink;

pub use dead_letter::{DeadLetter, DeadLetterReason};
pub(crate) use sink::DeadLetterSink;
#[cfg(feature = "remote")]
pub(crate) use sink::Recipient;
pub use sink::{DeadLetterCounts, DeadLetters};
