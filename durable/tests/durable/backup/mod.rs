//! Backups and disaster recovery.

mod format;
mod local_journals;
mod online;
mod runbook;
