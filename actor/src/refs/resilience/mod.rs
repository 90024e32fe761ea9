//! Guarded references, which send every call through a resilience pipeline.

mod ask;
mod attempts;
mod error;
mod guarded_ref;
mod lazy_call;
mod make_message;
mod tell;

pub use ask::GuardedAsk;
pub use attempts::ClassifyReply;
pub use error::{GuardedCause, GuardedError};
pub use guarded_ref::GuardedRef;
pub use make_message::MakeMessage;
pub use tell::GuardedTell;
