//! Messages as bytes, with the references and replies in them.

#[cfg(feature = "testkit")]
pub(in crate::remote) mod golden;
pub(in crate::remote) mod inbound_asks;
pub(in crate::remote) mod message;
pub(in crate::remote) mod metadata;
pub(in crate::remote) mod outbound_asks;
pub(in crate::remote) mod references;
pub(in crate::remote) mod remote_message;
pub(in crate::remote) mod reply;
pub(in crate::remote) mod scope;
pub(in crate::remote) mod trace;
pub(in crate::remote) mod versions;
