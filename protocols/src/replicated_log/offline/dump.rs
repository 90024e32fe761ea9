//! Reads the journals of a stopped node, and decodes those that hold a replica of a log.

use std::path::Path;

use greenroom_protocols_core::raft::{Configuration, Payload};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::journal::{JournalError, OWNER_KEYSPACE, OfflineStore, REPLICA_INDEX, Storage};
use crate::replicated_log::error::StartError;
use crate::replicated_log::raft::journal::{Retention, StoredReplica};
use crate::replicated_log::snapshot::format::SnapshotReader;

/// A journal that [`list_journals`] found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JournalInfo {
    /// The name of the journal.
    pub name: String,
    /// The component that has claimed it, such as `log "stock" on node n1`.
    pub owner: String,
}

/// One part of a journal, as reported by [`dump_journal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JournalItem<'a> {
    /// One record of the latest snapshot of a replicated log. A state is one record unless it
    /// [writes several](crate::replicated_log::StateMachine::write_snapshot). The files of a state
    /// on disk are left out.
    ///
    /// See `docs/cluster/logs.md#states-on-disk`.
    Snapshot {
        /// The index of the last entry that the snapshot includes.
        index: u64,
        /// The data as a [`codec`](greenroom::codec) record. Empty if the snapshot has none.
        state: &'a [u8],
    },
    /// An entry of a replicated log. The last entries may not have been committed.
    Entry {
        /// The position in the log.
        index: u64,
        /// The term of the leader that created the entry.
        term: u64,
        /// The command as a [`codec`](greenroom::codec) record, if the entry has one.
        command: Option<&'a [u8]>,
        /// The new members, if the entry changes them.
        members: Option<&'a Configuration>,
    },
    /// A record of any other journal, in the format that its owner chose.
    Record {
        /// The keyspace of the record.
        keyspace: u8,
        /// The index of the record in its keyspace.
        index: u64,
        /// The contents of the record.
        data: &'a [u8],
    },
}

/// An error from [`list_journals`] or [`dump_journal`].
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DumpError {
    /// The storage has no record of the journal with this name.
    #[error("there is no journal {0:?}")]
    NotFound(String),
    /// The storage is unreadable, or a record is corrupt.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The journal of a replica is incomplete.
    #[error(transparent)]
    Replica(#[from] StartError),
}

/// Lists the journals in `storage` that a component has claimed, sorted by name. The names of other
/// journals are not stored. Blocks the calling thread.
///
/// # Errors
///
/// Returns [`DumpError::Journal`] if `storage` is unreadable.
pub fn list_journals(storage: &mut impl Storage) -> Result<Vec<JournalInfo>, DumpError> {
    let mut store = OfflineStore::open(storage)?;

    let mut journals = Vec::new();
    let mut id = 0;
    while let Some(journal) = store.next_journal(id)? {
        id = journal.id;
        if let Some((name, owner)) = journal.claim {
            journals.push(JournalInfo { name, owner });
        }
    }

    journals.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(journals)
}

/// Calls `visit` with the contents of the journal `name`, in order. A replicated log yields its
/// snapshot and then the entries that it has retained. Blocks the calling thread.
///
/// ```no_run
/// use greenroom::unstable::inspect::dump_journal;
/// use greenroom::unstable::journal::Storage;
///
/// # fn demo(storage: &mut impl Storage) -> Result<(), Box<dyn std::error::Error>> {
/// dump_journal(storage, "stock", |item| println!("{item:?}"))?;
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// Returns [`DumpError`] if the journal does not exist or is damaged.
pub fn dump_journal(
    storage: &mut impl Storage,
    name: &str,
    mut visit: impl FnMut(JournalItem<'_>),
) -> Result<(), DumpError> {
    let mut store = OfflineStore::open(storage)?;
    let claim = store.read_all(name, OWNER_KEYSPACE)?;
    if claim.iter().any(|(index, _)| *index == REPLICA_INDEX) {
        return dump_replica(&mut store, name, &mut visit);
    }

    let mut exists = !claim.is_empty();
    for keyspace in 0..OWNER_KEYSPACE {
        store.for_each(name, keyspace, 0..=u64::MAX, |index, record| {
            exists = true;
            visit(JournalItem::Record {
                keyspace,
                index,
                data: &record,
            });
        })?;
    }

    if !exists {
        return Err(DumpError::NotFound(name.to_owned()));
    }

    Ok(())
}

fn dump_replica(
    store: &mut OfflineStore<'_>,
    name: &str,
    visit: &mut dyn FnMut(JournalItem<'_>),
) -> Result<(), DumpError> {
    let Some(replica) = StoredReplica::read(store, name, Retention::All)? else {
        return Ok(());
    };

    if let Some(snapshot) = &replica.state.snapshot {
        let index = snapshot.last_included.index;
        let (data, files) = replica.read_snapshot(store, name)?;
        if data.is_empty() {
            visit(JournalItem::Snapshot { index, state: &[] });
        }

        let mut source = &data[..];
        let mut reader = SnapshotReader::new(&mut source, data.len() as u64, Path::new(""));
        reader.linked_files = files;

        while !reader.is_at_end() {
            let state = &reader.next_record().map_err(StartError::from)?;
            visit(JournalItem::Snapshot { index, state });
        }
    }

    for entry in &replica.state.entries {
        let (command, members) = match &entry.payload {
            Payload::Noop | Payload::Evicted => (None, None),
            Payload::Command(command) => (Some(&command[..]), None),
            Payload::Configuration(members) => (None, Some(members)),
        };

        visit(JournalItem::Entry {
            index: entry.id.index,
            term: entry.id.term,
            command,
            members,
        });
    }

    Ok(())
}
