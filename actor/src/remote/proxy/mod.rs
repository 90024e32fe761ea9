//! Actors of the other node, as this one has them.

pub(in crate::remote) mod abroad;
pub(in crate::remote) mod distant;
pub(in crate::remote) mod met;
mod outbox;
