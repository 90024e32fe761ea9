//! Snapshots of a state machine: their format, where they are stored, and when they are taken.

pub(crate) mod backup;
pub(crate) mod damage;
pub(super) mod directory;
pub(crate) mod file;
pub(super) mod format;
pub(super) mod progress;
pub(super) mod schedule;
pub(super) mod store;
