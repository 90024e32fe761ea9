//! Guarded references: a reference and the pipeline that every call through it passes.

mod ask;
mod attempts;
mod error;
mod guarded_ref;
mod lazy_call;
mod message;
mod tell;

pub use ask::GuardedAsk;
pub use attempts::ClassifyReply;
pub use error::{GuardedCause, GuardedError};
pub use guarded_ref::GuardedRef;
pub use message::MakeMessage;
pub use tell::GuardedTell;
