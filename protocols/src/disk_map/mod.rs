//! An ordered map that keeps the bulk of a replicated state machine on disk.
//!
//! # Design
//!
//! The journal already makes the state durable, as a snapshot and the entries after it. The map is
//! only a working copy that each start rebuilds, so it needs no fsync, no recovery and no stable
//! format. It is a redb database in a file without a name, which the operating system deletes when
//! the process ends and which no backup or disk copy can pick up.
//!
//! Changes collect in a buffer. A thread writes a full buffer in one transaction while the next one
//! fills, so the replica waits for a write only if the disk is a whole buffer behind. Reads that
//! miss the buffers and the cache do block the replica.
//!
//! Both waits are on the replica's actor, so they delay heartbeats, and a stalled disk can cause an
//! election. A buffer that grew during a slow write would not prevent that: the next write would
//! take longer, and reads would still wait for the same disk.

mod file;
mod map;
mod snapshot;
mod view;

pub(crate) use map::{DiskMap, encode};
pub(crate) use snapshot::read_entries;
