//! Backups and disaster recovery.

mod format;
mod local_journals;
mod online;
#[cfg(feature = "redb")]
mod processes;
mod runbook;
mod service;
mod witness;
