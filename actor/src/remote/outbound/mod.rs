//! Actors of the other node, as this one has them.

pub(in crate::remote) mod abroad;
pub(in crate::remote) mod imports;
pub(in crate::remote) mod remote_ref;
mod send_buffer;
