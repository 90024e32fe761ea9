//! [`ReplicaJournal`]: the layout of a Raft replica's persistent state in a [`Journal`].
//!
//! # Design
//!
//! A checksum detects a corrupt record, and a gap in the indexes detects a missing one. Losing the
//! newest record would leave no trace, and would silently discard a vote or an acknowledged entry,
//! so each write also updates an `EndMarker` that is verified on recovery. The loss of an entire
//! write cannot be detected from the journal alone.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use crc32c::crc32c;
use futures::future::BoxFuture;
use greenroom::{Actor, ActorRef, Context};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    Configuration, Entry, EntryId, FatalError, GroupId, HardState, Payload, PersistentState,
    ReplicaId, SnapshotDigest, StorageWrite,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::compact_encoding;
use crate::journal::{
    Journal, JournalError, JournalExt, OfflineStore, RecordKey, Storage, StorageError, WriteBatch,
    WriteCompleted, record_buffer,
};
use crate::replicated_log::error::StartError;
use crate::replicated_log::snapshot::directory::{SnapshotDirectory, SnapshotId};
use crate::replicated_log::snapshot::file::{SnapshotFile, extend_digest};

/// The keyspace for metadata. Its records are [`HEADER`], [`BOOTSTRAP`], [`REPLICA_ID`],
/// [`END_MARKER`] and [`ROLLED_BACK`].
pub(crate) const META_KEYSPACE: u8 = 0;
/// The keyspace for log entries. The entries of one write form one record, stored under the index
/// of the first.
const ENTRIES_KEYSPACE: u8 = 1;
/// The keyspace for snapshot chunks. It holds the latest snapshot, the previous one (which may
/// still be in transfer to a follower), and one that is being received, except for
/// those that are in a [`SnapshotDirectory`].
pub(crate) const SNAPSHOTS_KEYSPACE: u8 = 2;

/// The keyspace whose record 0 is the longest `election_timeout_min` on which the lease of a leader
/// may still rely.
const TIMEOUT_KEYSPACE: u8 = 3;

/// The keyspace in which the embedded entity store records when it was last purged.
#[doc(hidden)]
pub const PURGE_KEYSPACE: u8 = 4;

/// The record in [`META_KEYSPACE`] that holds the persistent state without the entries.
pub(crate) const HEADER: u64 = 0;

/// The record in [`META_KEYSPACE`] that holds the name of the log and its initial members.
const BOOTSTRAP: u64 = 1;

/// The record in [`META_KEYSPACE`] that holds the replica's ID. It is written before bootstrap.
const REPLICA_ID: u64 = 2;

/// The record in [`META_KEYSPACE`] that holds the [`EndMarker`].
const END_MARKER: u64 = 3;

/// The record in [`META_KEYSPACE`] that marks a journal as rolled back. It holds the index of a
/// lost entry.
const ROLLED_BACK: u64 = 4;

/// The number of snapshot bytes per record. It must be the same on all replicas, so that
/// transferred chunks align with the receiver's records.
pub(crate) const CHUNK_SIZE: usize = 64 << 10;

/// The approximate encoded size of an entry without its command, or of an [`EndMarker`], in bytes.
const ENTRY_SIZE_HINT: usize = 16;

/// The total size of applied commands after which the preceding ones are evicted from memory. Up to
/// twice as much stays, for followers that are slightly behind.
const EVICTION_INTERVAL_BYTES: u64 = 16 << 20;

/// The most bytes of applied commands that a replica has in memory.
#[doc(hidden)]
pub const MAX_RESIDENT_BYTES: usize = 2 * EVICTION_INTERVAL_BYTES as usize;

/// The size of the smallest command that is evicted. Its placeholders take about as much memory.
pub(crate) const MIN_EVICTED_SIZE: u32 = 256;

/// The low bits of a record index that hold the chunk number. The high bits hold the snapshot's log
/// index. This allows 2^44 entries and 64 GiB per snapshot.
const CHUNK_INDEX_BITS: u32 = 20;

pub(crate) const TOO_LARGE: &str = "the snapshot exceeds 64 GiB";

/// The last log index and the checksum of the header (the persistent Raft state without the
/// entries), rewritten with every write. It detects missing records at the end of the journal,
/// which per-record checksums cannot.
type EndMarker = (u64, u32);

/// Reads and writes the persistent state of one Raft replica.
pub(crate) struct ReplicaJournal {
    journal: Journal,
    /// The Raft state that the journal will hold once all submitted writes are durable.
    state: PersistentState<Bytes>,
    /// The checksum of the stored header, which is the persistent Raft state without the entries.
    header_checksum: u32,
    /// The log index of the first Raft entry in each journal record.
    first_indices: VecDeque<u64>,
    /// The journal has no chunks of snapshots before this index.
    oldest_snapshot: u64,
    initial_members: Configuration,
    /// The index up to which commands have been evicted from `state`.
    evicted_index: u64,
    /// The applied index at the last eviction.
    applied_at_eviction: u64,
    /// The size of the commands that were applied since the last eviction.
    bytes_since_eviction: u64,
}

fn decode<T: DeserializeOwned>(record: &[u8]) -> Result<T, StartError> {
    compact_encoding::from_bytes(record).map_err(StartError::undecodable_record)
}

fn encode<T: Serialize + ?Sized>(record: &T) -> Vec<u8> {
    encode_with_size(record, 0)
}

/// Encodes a `record` of about `size` bytes.
fn encode_with_size<T: Serialize + ?Sized>(record: &T, size: usize) -> Vec<u8> {
    postcard::serialize_with_flavor(record, record_buffer(size))
        .expect("Raft records are serializable")
}

/// Converts an error of the files of a snapshot.
pub(crate) fn file_error(error: io::Error) -> StartError {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::NotFound => {
            StartError::JournalIncomplete(error.to_string())
        }
        _ => JournalError::from(StorageError::from_error(error)).into(),
    }
}

/// Returns the owner for which the replica of `log` on `node` claims its journal.
pub(crate) fn describe_replica(log: &str, node: &NodeName) -> String {
    format!("log {log:?} on node {node}")
}

fn check_owner(replica: &ReplicaId, node: &NodeName) -> Result<(), StartError> {
    if replica.node != *node {
        return Err(StartError::journal_mismatch(format!(
            "it was written by replica {replica}"
        )));
    }
    Ok(())
}

pub(crate) const fn chunk_index(snapshot: u64, offset: u64) -> u64 {
    (snapshot << CHUNK_INDEX_BITS) + offset / CHUNK_SIZE as u64
}

/// Returns the latest snapshot according to the record `header`, if it is valid and has one.
pub(crate) fn snapshot_in_header(header: &[u8]) -> Option<SnapshotId> {
    let state: PersistentState<Bytes> = decode(header).ok()?;
    state.snapshot.as_deref().map(SnapshotId::of)
}

/// Returns whether the record at `key` of a replica's journal is a part of its log: an entry, a
/// chunk of a snapshot, or one of the [`header_records`].
pub(crate) const fn is_log_record(key: RecordKey) -> bool {
    matches!(
        (key.keyspace, key.index),
        (ENTRIES_KEYSPACE | SNAPSHOTS_KEYSPACE, _) | (META_KEYSPACE, HEADER | END_MARKER)
    )
}

/// Returns the records in [`META_KEYSPACE`] that describe a `state` without entries.
pub(crate) fn header_records(state: &PersistentState<Bytes>) -> [(u64, Vec<u8>); 2] {
    debug_assert!(state.entries.is_empty(), "the state has entries");

    let header = encode(state);
    let end: EndMarker = (state.compacted.index, crc32c(&header));
    [(HEADER, header), (END_MARKER, encode(&end))]
}

/// Returns the index of the last entry that the snapshot in `state` includes, or 0.
fn snapshot_index(state: &PersistentState<Bytes>) -> u64 {
    state
        .snapshot
        .as_ref()
        .map_or(0, |snapshot| snapshot.last_included.index)
}

/// Evicts the commands in `state` after `evicted_index` and up to `index`, and advances the former.
fn evict(state: &mut PersistentState<Bytes>, evicted_index: &mut u64, index: u64) {
    let offset = |index: u64| index.saturating_sub(state.compacted.index) as usize;
    let entries = state.entries.iter_mut().take(offset(index));
    for entry in entries.skip(offset(*evicted_index)) {
        Entry::evict(entry, MIN_EVICTED_SIZE);
    }
    *evicted_index = index.max(*evicted_index);
}

/// Returns whether `journal` has the replica of a log. Such a replica restarts with the membership
/// in its log, and without waiting for peers.
///
/// # Errors
///
/// Returns [`JournalError`] if the journal cannot be read.
///
/// # Cancel safety
///
/// Cancel safe: it has no side effects.
pub async fn has_replica(journal: &Journal) -> Result<bool, JournalError> {
    Ok(!journal
        .read(META_KEYSPACE, HEADER..=HEADER)
        .await?
        .is_empty())
}

/// Like [`has_replica`], for the journal `name` in the `storage` of a stopped node. Blocks the
/// calling thread.
///
/// # Errors
///
/// Returns [`JournalError`] if the journal cannot be read.
pub fn has_stored_replica(storage: &mut impl Storage, name: &str) -> Result<bool, JournalError> {
    let metadata = OfflineStore::open(storage)?.read_all(name, META_KEYSPACE)?;
    Ok(matches!(metadata[..], [(HEADER, _), ..]))
}

/// The commands that [`StoredReplica::read`] keeps in memory.
#[derive(Clone, Copy)]
pub(crate) enum Retention {
    All,
    /// Evicts the commands that the snapshot includes.
    AfterSnapshot,
}

/// The decoded records of a replica's journal.
pub(crate) struct StoredReplica {
    /// The name of the log.
    pub(crate) log: String,
    pub(crate) state: PersistentState<Bytes>,
    initial_members: Configuration,
    header_checksum: u32,
    end: EndMarker,
}

impl StoredReplica {
    /// Returns a replica that has no records until it is [moved](Self::move_to_group).
    pub(crate) fn unwritten(log: &str, state: PersistentState<Bytes>) -> Self {
        Self {
            log: log.to_owned(),
            initial_members: state.configuration.clone(),
            state,
            header_checksum: 0,
            end: (0, 0),
        }
    }

    /// Decodes the `metadata` records of the log `name`. Returns `None` if the replica has not been
    /// bootstrapped.
    fn decode(metadata: &[(u64, Vec<u8>)], name: &str) -> Result<Option<Self>, StartError> {
        let (header, bootstrap_record, end) = match metadata {
            [] | [(REPLICA_ID, _)] => return Ok(None),
            [.., (ROLLED_BACK, index)] => {
                let failure = FatalError::JournalRolledBack(decode(index)?);
                return Err(StartError::JournalIncomplete(format!(
                    "log {name:?}: {failure}"
                )));
            }
            [
                (HEADER, header),
                (BOOTSTRAP, bootstrap_record),
                ..,
                (END_MARKER, end),
            ] => (header, bootstrap_record, end),
            _ => {
                return Err(StartError::JournalIncomplete(
                    "a metadata record is missing".to_owned(),
                ));
            }
        };

        let (log, initial_members) = decode(bootstrap_record)?;
        Ok(Some(Self {
            log,
            state: decode(header)?,
            initial_members,
            header_checksum: crc32c(header),
            end: decode(end)?,
        }))
    }

    /// Decodes the entries in `record`, and appends those that have not been compacted.
    fn add_entries(&mut self, record: &[u8]) -> Result<(), StartError> {
        let entries: Vec<Arc<Entry<_>>> = decode(record)?;
        let compacted = self.state.compacted;
        let retained = entries
            .into_iter()
            .filter(|entry| entry.id.index > compacted.index);
        self.state.entries.extend(retained);

        Ok(())
    }

    /// Checks the entries against the end marker.
    fn check_end(&self) -> Result<(), StartError> {
        let last = self.last_entry().index;
        let (expected, header_checksum) = self.end;
        if last != expected || header_checksum != self.header_checksum {
            let reason = format!(
                "its newest records are missing: it ends at entry {last}, expected {expected}"
            );
            return Err(StartError::JournalIncomplete(reason));
        }

        Ok(())
    }

    /// Adds the entries of an [unwritten](Self::unwritten) replica to `batch`.
    #[cfg(feature = "postgres")]
    pub(crate) fn put_entries(&self, batch: &mut WriteBatch) {
        for entry in &self.state.entries {
            batch.put(ENTRIES_KEYSPACE, entry.id.index, encode(&vec![entry]));
        }
    }

    pub(crate) fn last_entry(&self) -> EntryId {
        let last = self.state.entries.last();
        last.map_or(self.state.compacted, |entry| entry.id)
    }

    /// Reads the journal `name` of a stopped replica, and verifies its entries and its snapshot.
    /// Returns `None` if the replica has not been bootstrapped.
    pub(crate) fn read(
        store: &mut OfflineStore<'_>,
        name: &str,
        retention: Retention,
    ) -> Result<Option<Self>, StartError> {
        let Some(mut this) = Self::decode(&store.read_all(name, META_KEYSPACE)?, name)? else {
            return Ok(None);
        };

        let index = snapshot_index(&this.state);
        let evictable = match retention {
            Retention::All => 0,
            Retention::AfterSnapshot => index,
        };

        let mut added = Ok(());
        let mut evicted = 0;
        store.for_each(name, ENTRIES_KEYSPACE, 0..=u64::MAX, |_, record| {
            if added.is_ok() {
                added = this.add_entries(&record);
                let last = this.last_entry().index;
                evict(&mut this.state, &mut evicted, evictable.min(last));
            }
        })?;

        added?;
        this.check_end()?;

        let state = &this.state;
        let last = this.last_entry().index;
        let is_in_range = last < u64::MAX >> CHUNK_INDEX_BITS;
        let has_gap = || state.compacted.index + state.entries.len() as u64 != last;
        if !is_in_range || index > last || has_gap() {
            let reason = format!("entries before entry {last} are missing");
            return Err(StartError::JournalIncomplete(reason));
        }

        if let Some(snapshot) = &state.snapshot {
            let mut actual = SnapshotDigest::default();
            let mut extend = |bytes: &[u8]| extend_digest(&mut actual, bytes);
            match this.snapshot_directory(store, name)? {
                Some(files) => files.visit(0..u64::MAX, extend).map_err(file_error)?,
                None => this.read_chunks(store, name, &mut extend)?,
            }

            if actual != snapshot.digest {
                let reason = format!("the snapshot at entry {index} is incomplete");
                return Err(StartError::JournalIncomplete(reason));
            }
        }

        Ok(Some(this))
    }

    pub(crate) fn snapshot_directory(
        &self,
        store: &OfflineStore<'_>,
        name: &str,
    ) -> Result<Option<SnapshotDirectory>, StartError> {
        let Some(id) = self.state.snapshot.as_deref().map(SnapshotId::of) else {
            return Ok(None);
        };
        SnapshotDirectory::open(store.directory(name).as_deref(), id).map_err(file_error)
    }

    pub(crate) fn read_chunks(
        &self,
        store: &mut OfflineStore<'_>,
        name: &str,
        visit: &mut dyn FnMut(&[u8]),
    ) -> Result<(), JournalError> {
        let Some(snapshot) = &self.state.snapshot else {
            return Ok(());
        };

        let index = snapshot.last_included.index;
        let chunks = chunk_index(index, 0)..=chunk_index(index + 1, 0) - 1;
        store.for_each(name, SNAPSHOTS_KEYSPACE, chunks, |_, chunk| visit(&chunk))
    }

    /// Reads the latest snapshot, which is empty if there is none. If it is in a directory, its
    /// files are returned separately.
    pub(crate) fn read_snapshot(
        &self,
        store: &mut OfflineStore<'_>,
        name: &str,
    ) -> Result<(Vec<u8>, Option<VecDeque<SnapshotFile>>), StartError> {
        if let Some(directory) = self.snapshot_directory(store, name)? {
            let (records, files) = directory.split().map_err(file_error)?;
            return Ok((records, Some(files)));
        }

        let mut state = Vec::new();
        self.read_chunks(store, name, &mut |chunk| state.extend_from_slice(chunk))?;
        Ok((state, None))
    }

    /// Returns the write that makes this journal that of `replica`, an initial member of the new
    /// Raft `group`. It appends a configuration of `members` as the only entry of `term`.
    pub(crate) fn move_to_group(
        self,
        group: GroupId,
        replica: ReplicaId,
        members: Configuration,
        term: u64,
    ) -> WriteBatch {
        let index = self.last_entry().index + 1;
        let mut batch = WriteBatch::default();
        batch.put(META_KEYSPACE, BOOTSTRAP, encode(&(&self.log, &members)));
        batch.put(META_KEYSPACE, REPLICA_ID, encode(&replica));

        let entry = Entry::<Bytes> {
            id: EntryId { term, index },
            command_size: 0,
            payload: Payload::Configuration(members),
        };
        batch.put(ENTRIES_KEYSPACE, index, encode(&vec![entry]));

        let state = PersistentState {
            group,
            replica,
            hard_state: HardState {
                term,
                voted_for: None,
            },
            partial_snapshot: None,
            entries: Vec::new(),
            ..self.state
        };

        let snapshot = snapshot_index(&state);
        batch.delete_range(SNAPSHOTS_KEYSPACE, chunk_index(snapshot + 1, 0)..);

        let header = encode::<PersistentState<Bytes>>(&state);
        let end: EndMarker = (index, crc32c(&header));
        batch.put(META_KEYSPACE, HEADER, header);
        batch.put(META_KEYSPACE, END_MARKER, encode(&end));

        batch
    }
}

impl ReplicaJournal {
    /// Recovers the replica of the log `name` on `node` from `journal`. Returns `None` if the
    /// replica has not been bootstrapped.
    pub(crate) async fn open(
        journal: Journal,
        name: &str,
        node: &NodeName,
    ) -> Result<Option<Self>, StartError> {
        let metadata = journal.read(META_KEYSPACE, ..).await?;
        let Some(mut stored) = StoredReplica::decode(&metadata, name)? else {
            return Ok(None);
        };

        if stored.log != name {
            return Err(StartError::journal_mismatch(format!(
                "it was written for log {:?}",
                stored.log
            )));
        }

        check_owner(&stored.state.replica, node)?;

        let snapshot = snapshot_index(&stored.state);
        let mut first_indices = VecDeque::new();
        let mut evicted_index = 0;
        let mut next = 0;
        loop {
            let records = journal.read(ENTRIES_KEYSPACE, next..).await?;
            if records.is_empty() {
                break;
            }

            for (first, record) in &records {
                if (1..=snapshot).contains(first) {
                    evict(&mut stored.state, &mut evicted_index, first - 1);
                }

                stored.add_entries(record)?;
                first_indices.push_back(*first);
                next = first + 1;
            }
        }

        stored.check_end()?;
        Ok(Some(Self {
            journal,
            state: stored.state,
            header_checksum: stored.header_checksum,
            first_indices,
            oldest_snapshot: 0,
            initial_members: stored.initial_members,
            evicted_index,
            applied_at_eviction: snapshot,
            bytes_since_eviction: 0,
        }))
    }

    /// Deletes the chunks of snapshots that a crash has interrupted, except for one whose transfer
    /// from the leader can resume.
    pub(crate) async fn delete_unfinished_snapshots(&self) -> Result<(), JournalError> {
        let first = chunk_index(self.snapshot_index() + 1, 0);
        let has_chunks = !self
            .journal
            .read(SNAPSHOTS_KEYSPACE, first..)
            .await?
            .is_empty();
        if !has_chunks {
            return Ok(());
        }

        let partial = self
            .state
            .partial_snapshot
            .as_ref()
            .map_or(0, |partial| partial.snapshot.last_included.index);
        let mut batch = WriteBatch::default();
        batch.delete_range(SNAPSHOTS_KEYSPACE, first..chunk_index(partial, 0));
        batch.delete_range(SNAPSHOTS_KEYSPACE, first.max(chunk_index(partial + 1, 0))..);

        self.journal.write(batch).await
    }

    /// Returns the replica ID stored in `journal`, or persists a new one. Peers may have seen the
    /// ID during an interrupted bootstrap, so it must not change.
    pub(crate) async fn load_or_create_id(
        journal: &Journal,
        node: NodeName,
        journal_id: u64,
    ) -> Result<ReplicaId, StartError> {
        if let [(_, stored)] = &journal.read(META_KEYSPACE, REPLICA_ID..=REPLICA_ID).await?[..] {
            let stored = decode(stored)?;
            check_owner(&stored, &node)?;
            return Ok(stored);
        }

        let id = ReplicaId { node, journal_id };
        let mut batch = WriteBatch::default();
        batch.put(META_KEYSPACE, REPLICA_ID, encode(&id));
        journal.write(batch).await?;

        Ok(id)
    }

    /// Initializes an empty journal with `state` for the log `name`.
    pub(crate) async fn create(
        journal: Journal,
        name: &str,
        state: PersistentState<Bytes>,
    ) -> Result<Self, JournalError> {
        let mut this = Self {
            journal,
            initial_members: state.configuration.clone(),
            state,
            header_checksum: 0,
            first_indices: VecDeque::new(),
            oldest_snapshot: 0,
            evicted_index: 0,
            applied_at_eviction: 0,
            bytes_since_eviction: 0,
        };

        let mut batch = WriteBatch::default();
        this.put_header(&mut batch);
        batch.put(
            META_KEYSPACE,
            BOOTSTRAP,
            encode(&(name, &this.initial_members)),
        );
        this.put_end_marker(&mut batch);
        this.journal.write(batch).await?;

        Ok(this)
    }

    /// Durably raises the recorded election timeout to `timeout`, and returns the record.
    pub(crate) async fn raise_election_timeout(
        &self,
        timeout: Duration,
    ) -> Result<Duration, StartError> {
        let recorded = match &self.journal.read(TIMEOUT_KEYSPACE, 0..=0).await?[..] {
            [(_, record)] => decode(record)?,
            _ => Duration::ZERO,
        };

        if timeout > recorded {
            self.record_election_timeout(timeout).await?;
        }

        Ok(recorded.max(timeout))
    }

    pub(crate) fn record_election_timeout(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), JournalError>> + Send + use<> {
        let journal = self.journal.clone();
        let mut batch = WriteBatch::default();
        batch.put(TIMEOUT_KEYSPACE, 0, encode(&timeout));
        async move { journal.write(batch).await }
    }

    /// Marks this journal as having lost the log entry at `index`. [`open`](Self::open) then
    /// refuses it, so that the replica cannot vote after a restart.
    pub(crate) async fn mark_rolled_back(&self, index: u64) -> Result<(), JournalError> {
        let mut batch = WriteBatch::default();
        batch.put(META_KEYSPACE, ROLLED_BACK, encode(&index));
        self.journal.write(batch).await
    }

    pub(crate) const fn state(&self) -> &PersistentState<Bytes> {
        &self.state
    }

    /// Returns the index of the latest snapshot that has been submitted, or 0.
    pub(crate) fn snapshot_index(&self) -> u64 {
        snapshot_index(&self.state)
    }

    /// Returns the members with which the log was bootstrapped.
    pub(crate) const fn initial_members(&self) -> &Configuration {
        &self.initial_members
    }

    /// Adds the header, which is the persistent state without the entries, to `batch`.
    fn put_header(&mut self, batch: &mut WriteBatch) {
        let entries = take(&mut self.state.entries);
        let header = encode(&self.state);
        self.header_checksum = crc32c(&header);
        batch.put(META_KEYSPACE, HEADER, header);
        self.state.entries = entries;
    }

    fn last_index(&self) -> u64 {
        self.state.compacted.index + self.state.entries.len() as u64
    }

    fn put_end_marker(&self, batch: &mut WriteBatch) {
        let end: EndMarker = (self.last_index(), self.header_checksum);
        batch.put(
            META_KEYSPACE,
            END_MARKER,
            encode_with_size(&end, ENTRY_SIZE_HINT),
        );
    }

    /// Delivers `on_closed` to the calling actor when the journal closes.
    pub(crate) fn watch<A: Actor>(&self, ctx: &mut Context<A>, on_closed: A::Msg) {
        self.journal.watch(ctx, on_closed);
    }

    /// Submits `write` to the journal. `notify` receives the result once it is durable or has
    /// failed. Returns a future if the submission must wait.
    #[must_use = "the write is lost unless the future completes"]
    pub(crate) fn write(
        &mut self,
        write: StorageWrite<Bytes>,
        notify: ActorRef<WriteCompleted>,
    ) -> Option<BoxFuture<'_, Result<(), JournalError>>> {
        let seq = write.seq;
        let last = self.last_index();
        let previous_snapshot = self.snapshot_index();
        let first = write.entries.first().map(|entry| entry.id.index);
        let compacted = write
            .compaction
            .as_ref()
            .map(|compaction| compaction.compacted.index);
        let header_changed =
            write.hard_state.is_some() || compacted.is_some() || !write.chunks.is_empty();

        let mut batch = WriteBatch::default();
        for chunk in &write.chunks {
            let index = chunk.snapshot.last_included.index;
            if chunk.offset == 0 {
                // Delete the chunks of any longer snapshot that another leader sent for this index.
                batch.delete_range(
                    SNAPSHOTS_KEYSPACE,
                    chunk_index(index, 0)..chunk_index(index + 1, 0),
                );
            }

            let first = chunk_index(index, chunk.offset);
            for (data, record_index) in chunk.bytes.chunks(CHUNK_SIZE).zip(first..) {
                batch.put(SNAPSHOTS_KEYSPACE, record_index, data.to_vec());
            }
        }

        self.state
            .apply(write)
            .expect("Raft writes entries without gaps");

        if header_changed {
            self.put_header(&mut batch);
        }

        if let Some(compacted) = compacted {
            self.oldest_snapshot = compacted.max(previous_snapshot);
            batch.delete_range(SNAPSHOTS_KEYSPACE, ..chunk_index(self.oldest_snapshot, 0));
            self.compact(&mut batch);
        }

        if let Some(first) = first {
            let start = if first <= last {
                self.delete_entries(first, &mut batch)
            } else {
                first
            };
            self.put_entries(start, &mut batch);
        }

        self.put_end_marker(&mut batch);
        self.journal.submit_from_actor(notify, seq, batch)
    }

    /// Adds to `batch` the deletion of the journal records whose log entries have all been
    /// compacted.
    fn compact(&mut self, batch: &mut WriteBatch) {
        let compacted = self.state.compacted.index;
        if self.state.entries.is_empty() {
            self.first_indices.clear();
            batch.delete_range(ENTRIES_KEYSPACE, ..);
            return;
        }

        while let Some(&next) = self.first_indices.get(1)
            && next <= compacted + 1
        {
            self.first_indices.pop_front();
        }

        if let Some(first) = self.first_indices.front() {
            batch.delete_range(ENTRIES_KEYSPACE, ..*first);
        }
    }

    /// Adds the deletion of the entries from index `first` on to `batch`. Returns the index from
    /// which to write entries again, because the preceding record may contain deleted ones.
    fn delete_entries(&mut self, first: u64, batch: &mut WriteBatch) -> u64 {
        batch.delete_range(ENTRIES_KEYSPACE, first..);
        while self.first_indices.back().is_some_and(|last| *last >= first) {
            self.first_indices.pop_back();
        }

        self.first_indices.pop_back().unwrap_or(first)
    }

    /// Adds all entries from index `first` on to `batch`, as one record.
    fn put_entries(&mut self, first: u64, batch: &mut WriteBatch) {
        self.first_indices.push_back(first);

        let offset = first.saturating_sub(self.state.compacted.index + 1);
        let entries = &self.state.entries[offset as usize..];
        let sizes = entries.iter().map(|entry| match &entry.payload {
            Payload::Command(command) => command.len() + ENTRY_SIZE_HINT,
            _ => ENTRY_SIZE_HINT,
        });
        let record = encode_with_size(entries, sizes.sum());
        batch.put(ENTRIES_KEYSPACE, first, record);
    }

    /// Returns the index of the first entry in the record that holds the entry at `index`.
    fn record_of(&self, index: u64) -> Option<u64> {
        let count = self.first_indices.partition_point(|first| *first <= index);
        Some(self.first_indices[count.checked_sub(1)?])
    }

    /// Returns the index of the last entry in the record that holds the entry at `index`, or `None`
    /// if that record has been deleted.
    pub(crate) fn end_of_record(&self, index: u64) -> Option<u64> {
        self.record_of(index)?;

        let count = self.first_indices.partition_point(|first| *first <= index);
        let next = self.first_indices.get(count);
        Some(next.map_or_else(|| self.last_index(), |next| next - 1))
    }

    /// Returns an index before which the journal has no chunks of snapshots.
    pub(crate) const fn oldest_snapshot(&self) -> u64 {
        self.oldest_snapshot
    }

    /// Records that commands of `bytes` bytes were applied, up to `index`. If that evicts older
    /// commands from memory, returns the index of the last one.
    pub(crate) fn record_applied(&mut self, index: u64, bytes: u64) -> Option<u64> {
        self.bytes_since_eviction += bytes;
        if self.bytes_since_eviction < EVICTION_INTERVAL_BYTES {
            return None;
        }

        self.bytes_since_eviction = 0;
        let previous = std::mem::replace(&mut self.applied_at_eviction, index);

        // The record with the last applied entry stays, because replacing entries may rewrite it.
        let last = previous.min(self.record_of(index)? - 1);
        evict(&mut self.state, &mut self.evicted_index, last);
        Some(last)
    }

    /// Returns a future that reads the entry at `index` and about 1 MiB of those around it.
    pub(crate) fn read_entries(
        &self,
        index: u64,
    ) -> impl Future<Output = Result<Vec<Arc<Entry<Bytes>>>, StartError>> + Send + use<> {
        let journal = self.journal.clone();
        let first = self.record_of(index).unwrap_or(index);
        async move {
            let mut entries = Vec::new();
            for (_, record) in journal.read(ENTRIES_KEYSPACE, first..).await? {
                entries.extend(decode::<Vec<_>>(&record)?);
            }
            Ok(entries)
        }
    }
}
