//! The actor that hosts one Raft replica. Each file has one of its concerns.

mod background;
pub(super) mod clients;
pub(super) mod entry_loader;
pub(super) mod erasure;
pub(super) mod event_logging;
mod invariants;
pub(super) mod io;
pub(super) mod learner_expiry;
mod membership;
pub(super) mod pending_requests;
pub(super) mod repair;
pub(super) mod shared_raft;
pub(super) mod stale_journal;
pub(super) mod waiting_learners;
