//! The leadership of a log, and what runs only on the leader.

pub(super) mod leadership;
pub(super) mod lease;
pub(crate) mod placement;
pub(super) mod resignation;
pub(super) mod singleton;
pub(super) mod tasks;
