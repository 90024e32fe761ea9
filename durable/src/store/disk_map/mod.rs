//! An ordered map that keeps the bulk of a replicated state machine on disk.
//!
//! # Design
//!
//! Changes collect in a buffer. A thread writes a full buffer as one table of an LSM tree while the
//! next one fills, and another thread compacts the tables. The Raft journal is the write-ahead log.
//!
//! Tables never change, so a snapshot consists of the buffer and of hard links to the tables, like
//! a checkpoint of RocksDB. A start links them back into a scratch directory. Neither copies the
//! data, and what the tree does after a snapshot cannot damage it, so the tree itself never has to
//! recover from a crash. A map that has never outgrown its buffer has no files and no threads.
//!
//! The replica waits for a write only if the disk is a whole buffer behind, or compaction is many
//! buffers behind, and for a read only to find the records that a command removes. Both waits are
//! on the replica's actor, so they delay heartbeats, and a stalled disk can cause an election. A
//! query only takes an [`Excerpt`] there, and reads the files on another thread.
//!
//! The tree is `lsm-tree`. A B-tree such as redb writes far more, because each batch touches the
//! whole key range. fjall does not expose the files of a version, which a snapshot must link.

mod changes;
mod map;
mod purge;
mod reclaim;
mod scratch;
mod snapshot;
mod tree;
mod versions;

pub(crate) use map::{DiskMap, Excerpt, MapPurge, encode};
pub(crate) use purge::PurgeStatus;
pub(crate) use scratch::delete_abandoned;
pub(crate) use tree::CACHE_SIZE;
