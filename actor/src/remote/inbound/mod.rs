//! The way of messages from another node into the mailboxes of this one.

pub(in crate::remote) mod barrier;
pub(in crate::remote) mod dispatcher;
pub(in crate::remote) mod draining;
pub(in crate::remote) mod exports;
pub(in crate::remote) mod queue;
