//! Dead letters: unhandled messages, which are counted, logged and published to subscribers.

mod dead_letter;
mod sink;

pub use dead_letter::{DeadLetter, DeadLetterReason};
pub(crate) use sink::DeadLetterSink;
#[cfg(feature = "remote")]
pub(crate) use sink::Recipient;
pub use sink::{DeadLetterCounts, DeadLetters};
