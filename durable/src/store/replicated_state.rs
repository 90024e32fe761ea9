//! [`EntityStoreState`]: the state machine of the embedded store.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;

use greenroom::Failure;
use greenroom::codec::{CodecError, Stored};
use greenroom_protocols::internal::SnapshotFile;
use greenroom_protocols::replicated_log::{SnapshotReader, SnapshotWriter, StateMachine};
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use super::bulk::{BulkRead, BulkWrite, Visit};
use super::disk_map::{CACHE_SIZE, DiskMap, Excerpt, encode};
use super::records::{FIRST_LASTING_KEY, FORMAT, decode, encode_into};
use super::space_alarm::{AlarmChange, SpaceAlarm};
use super::{Owner, Page, Rejection, Scan, ShardWrite, TAIL, UNKNOWN_FORMAT, has_tail};
use crate::migration::{Migration, NEWEST_FORMAT};

const _: () = assert!(NEWEST_FORMAT == FORMAT, "each format needs a migration");

/// The size at which a read stops.
const MAX_READ_SIZE: usize = 2 << 20;

/// The memory for the changes to each map. A larger buffer makes compaction rewrite less, but each
/// snapshot contains it.
const BUFFER_SIZE: usize = 8 << 20;

/// The memory of a replica. Each of its two maps fills one buffer while it writes another.
pub(super) const MEMORY_SIZE: usize = 2 * (2 * BUFFER_SIZE + CACHE_SIZE as usize);

/// The replicated state machine behind [`ReplicatedEntityStore`](super::ReplicatedEntityStore). A
/// replica keeps the records on disk.
///
/// See `docs/cluster/logs.md#states-on-disk`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct EntityStoreState {
    types: BTreeMap<String, StoredType>,
    alarm: SpaceAlarm,
    /// The records below [`FIRST_LASTING_KEY`], such as timers. A shard is opened from these alone,
    /// and their tombstones cause no compaction of the others.
    transient: DiskMap,
    lasting: DiskMap,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct StoredType {
    shard_count: u32,
    heads: BTreeMap<u32, Head>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Head {
    owner: Owner,
    sequence: u64,
    /// What has been appended to the tail since that was last replaced.
    #[serde(with = "serde_bytes")]
    appended: Vec<u8>,
}

/// A command for [`EntityStoreState`]. It is opaque, so that it is cheap to forward and validate.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EntityStoreCommand(#[serde(with = "serde_bytes")] Vec<u8>);

/// The response to an [`EntityStoreCommand`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Response {
    /// The rejections by position, or the sequence numbers of the claimed shards.
    pub(super) results: Results,
    pub(super) alarm: SpaceAlarm,
}

type Results = Vec<(u32, Result<u64, Rejection>)>;

#[derive(Serialize, Deserialize)]
pub(super) enum Command<'a> {
    Claim(&'a str, u32, Vec<(u32, Owner)>),
    Write(#[serde(borrow)] Vec<Operation<'a>>),
    Alarm(#[serde(borrow)] AlarmChange<'a>),
    /// Writes the buffered changes to the tables, where a purge finds what they override.
    Flush,
}

/// A part of the writes of one call. They are one list, which saves allocations for each write.
#[derive(Serialize, Deserialize)]
pub(super) enum Operation<'a> {
    /// Begins the write of a shard, to which the next operations belong.
    Begin(#[serde(borrow)] Header<'a>),
    DeleteRange(&'a Bytes, &'a Bytes),
    Change(&'a Bytes, Option<&'a Bytes>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Header<'a> {
    entity_type: &'a str,
    shard: u32,
    owner: Owner,
    sequence: u64,
    replaces_tail: bool,
    appended: &'a Bytes,
}

impl<'a> Command<'a> {
    pub(super) fn write(writes: &'a [Arc<ShardWrite>]) -> Self {
        let mut operations = Vec::with_capacity(2 * writes.len());
        for write in writes {
            operations.push(Operation::Begin(Header {
                entity_type: &write.entity_type,
                shard: write.shard,
                owner: write.owner,
                sequence: write.sequence,
                replaces_tail: write.replaces_tail(),
                appended: Bytes::new(&write.appended),
            }));

            for keys in &write.deleted_ranges {
                let start = Bytes::new(&keys.start);
                let end = Bytes::new(&keys.end);
                operations.push(Operation::DeleteRange(start, end));
            }
            for (key, value) in &write.changes {
                let value = value.as_deref().map(Bytes::new);
                operations.push(Operation::Change(Bytes::new(key), value));
            }
            for (key, value) in &write.inserts {
                operations.push(Operation::Change(Bytes::new(key), Some(Bytes::new(value))));
            }
        }

        Self::Write(operations)
    }

    pub(super) fn encode(&self) -> EntityStoreCommand {
        EntityStoreCommand(encode(self))
    }
}

/// Returns the keys in the transient and in the lasting map for those from `start` to `end` in the
/// shard with `prefix`.
fn split(prefix: &[u8], start: &[u8], end: &[u8]) -> [Option<Range<Vec<u8>>>; 2] {
    let with_prefix = |start: &[u8], end: &[u8]| {
        (start < end).then(|| [prefix, start].concat()..[prefix, end].concat())
    };

    let transient = with_prefix(start, end.min(FIRST_LASTING_KEY));
    let lasting = with_prefix(start.max(FIRST_LASTING_KEY), end);
    [transient, lasting]
}

impl EntityStoreState {
    fn claim(&mut self, entity_type: &str, shard_count: u32, claims: Vec<(u32, Owner)>) -> Results {
        let stored = self
            .types
            .entry(entity_type.to_owned())
            .or_insert_with(|| StoredType {
                shard_count,
                heads: BTreeMap::new(),
            });

        let claim = |(shard, owner): (u32, Owner)| {
            if stored.shard_count != shard_count {
                return Err(Rejection::ShardCount(stored.shard_count));
            }

            let head = stored.heads.entry(shard).or_default();
            if head.owner.epoch > owner.epoch {
                return Err(Rejection::Fenced(head.owner.epoch));
            }

            head.owner = owner;
            Ok(head.sequence)
        };
        (0..).zip(claims.into_iter().map(claim)).collect()
    }

    /// Advances the head of a shard, and returns `false` if the write is a repeat.
    fn begin(&mut self, write: &Header<'_>) -> Result<bool, Rejection> {
        let stored = self.types.get_mut(write.entity_type);
        let head = match stored.and_then(|stored| stored.heads.get_mut(&write.shard)) {
            Some(head) if head.owner == write.owner => head,
            Some(other) => return Err(Rejection::Fenced(other.owner.epoch)),
            None => return Err(Rejection::Fenced(0)),
        };

        match write.sequence.saturating_sub(head.sequence) {
            0 => return Ok(false),
            1 => head.sequence = write.sequence,
            _ => return Err(Rejection::Gap(head.sequence)),
        }

        if write.replaces_tail {
            head.appended = Vec::new();
        }
        head.appended.extend_from_slice(write.appended);
        Ok(true)
    }

    fn write(&mut self, operations: &[Operation<'_>]) -> Results {
        let mut rejections = Vec::new();
        let mut position = 0;
        let mut is_applied = false;

        // The prefix of the shard's records, and then the key that was changed last.
        let mut key = Vec::new();
        let mut prefix_len = 0;

        for operation in operations {
            key.truncate(prefix_len);

            match operation {
                Operation::Begin(write) => {
                    let result = self.begin(write);
                    if let Err(rejection) = result {
                        rejections.push((position, Err(rejection)));
                    }
                    is_applied = result == Ok(true);
                    position += 1;

                    key.clear();
                    encode_into(&(write.entity_type, write.shard), &mut key);
                    prefix_len = key.len();
                }
                // The write was rejected, or is a repeat.
                _ if !is_applied => {}
                Operation::DeleteRange(start, end) => {
                    let maps = [&mut self.transient, &mut self.lasting];
                    for (map, keys) in maps.into_iter().zip(split(&key, start, end)) {
                        if let Some(keys) = keys {
                            map.remove_range(&keys.start, Bound::Excluded(&keys.end));
                        }
                    }
                }
                Operation::Change(suffix, value) => {
                    let map = self.map_of(suffix);
                    key.extend_from_slice(suffix);
                    match value {
                        Some(value) => map.insert(&key, value),
                        None => map.remove(&key),
                    }
                }
            }
        }

        rejections
    }

    /// Returns the map for `key`, which is without the prefix of its shard.
    fn map_of(&mut self, key: &[u8]) -> &mut DiskMap {
        if key < FIRST_LASTING_KEY {
            &mut self.transient
        } else {
            &mut self.lasting
        }
    }

    /// Collects what `scans` need from memory. It reads no file, because it runs on the replica.
    pub(super) fn prepare_read(
        &self,
        entity_type: &str,
        scans: &[Scan],
    ) -> io::Result<PreparedRead> {
        self.check_maps()?;

        let stored = self.types.get(entity_type);
        let mut budget = MAX_READ_SIZE;
        let mut prepared = Vec::with_capacity(scans.len());
        for scan in scans {
            let head = stored.and_then(|stored| stored.heads.get(&scan.shard));
            let prefix = encode(&(entity_type, scan.shard));
            let ranges = split(&prefix, &scan.keys.start, &scan.keys.end);
            let skip = scan.skip.as_ref().map(|key| [&prefix[..], key].concat());

            let mut excerpts = Vec::new();
            for (map, keys) in [&self.transient, &self.lasting].into_iter().zip(ranges) {
                let Some(keys) = keys else { continue };
                let jump = |key: &[u8], value: &[u8]| {
                    (Some(key) == skip.as_deref()).then(|| [&prefix, value].concat())
                };
                excerpts.push(map.excerpt(keys, scan.limit, &mut budget, jump)?);
            }

            let tail = head.filter(|_| has_tail(&scan.keys));
            prepared.push(PreparedScan {
                sequence: head.map_or(0, |head| head.sequence),
                appended: tail.map(|head| head.appended.clone()).unwrap_or_default(),
                prefix,
                excerpts,
            });
        }

        Ok(PreparedRead { scans: prepared })
    }

    fn shard_counts(&self) -> BTreeMap<String, u32> {
        let types = self.types.iter();
        types
            .map(|(name, stored)| (name.clone(), stored.shard_count))
            .collect()
    }

    pub(super) const fn maps(&self) -> [&DiskMap; 2] {
        [&self.transient, &self.lasting]
    }

    fn check_maps(&self) -> io::Result<()> {
        self.transient.check()?;
        self.lasting.check()
    }

    fn change_alarm(&mut self, change: &AlarmChange<'_>) {
        self.alarm.apply(change);

        if matches!(change, AlarmChange::Raise(_)) {
            self.transient.reclaim();
            self.lasting.reclaim();
        }
    }
}

impl BulkRead for EntityStoreState {
    fn types(&mut self) -> Result<BTreeMap<String, u32>, Failure> {
        Ok(self.shard_counts())
    }

    fn scan(
        &mut self,
        entity_type: &str,
        shard: u32,
        keys: &Range<Vec<u8>>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Failure> {
        let stored = self.types.get(entity_type);
        let Some(head) = stored.and_then(|stored| stored.heads.get(&shard)) else {
            return Ok(());
        };

        let prefix = encode(&(entity_type, shard));
        let mut start = &keys.start[..];
        if has_tail(keys) && !head.appended.is_empty() {
            let mut tail = Vec::new();
            self.transient
                .scan(&prefix, Bound::Included(&prefix), |_, value| {
                    tail.extend_from_slice(value);
                    ControlFlow::Break(())
                })?;
            tail.extend_from_slice(&head.appended);
            visit(TAIL, &tail)?;

            // The lowest key after the tail.
            start = &[0];
        }

        let maps = [&self.transient, &self.lasting];
        for (map, keys) in maps.into_iter().zip(split(&prefix, start, &keys.end)) {
            let Some(keys) = keys else { continue };

            let mut result = Ok(());
            map.scan(&keys.start, Bound::Excluded(&keys.end), |key, value| {
                result = visit(&key[prefix.len()..], value);
                match result {
                    Ok(()) => ControlFlow::Continue(()),
                    Err(_) => ControlFlow::Break(()),
                }
            })?;
            result?;
        }

        Ok(self.check()?)
    }
}

impl BulkWrite for EntityStoreState {
    fn insert(
        &mut self,
        entity_type: &str,
        shard: u32,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), Failure> {
        let mut prefixed = encode(&(entity_type, shard));
        prefixed.extend_from_slice(key);

        let map = self.map_of(key);
        map.insert(&prefixed, value);
        Ok(map.check()?)
    }

    fn finish_type(
        &mut self,
        entity_type: &str,
        shard_count: u32,
        written: &[u32],
    ) -> Result<(), Failure> {
        let head = Head {
            sequence: 1,
            ..Head::default()
        };
        let heads = written.iter().map(|shard| (*shard, head.clone())).collect();

        self.types
            .insert(entity_type.to_owned(), StoredType { shard_count, heads });
        Ok(())
    }
}

/// A read that can be finished without the replica.
pub(super) struct PreparedRead {
    scans: Vec<PreparedScan>,
}

struct PreparedScan {
    sequence: u64,
    appended: Vec<u8>,
    prefix: Vec<u8>,
    excerpts: Vec<Excerpt>,
}

impl PreparedRead {
    /// Returns whether each shard has reached the sequence number of its scan.
    pub(super) fn is_recent(&self, scans: &[Scan]) -> bool {
        let mut pairs = scans.iter().zip(&self.scans);
        pairs.all(|(scan, prepared)| scan.sequence <= Some(prepared.sequence))
    }

    pub(super) fn reads_files(&self) -> bool {
        self.scans
            .iter()
            .flat_map(|scan| &scan.excerpts)
            .any(Excerpt::reads_files)
    }

    /// Returns the pages, or `None` if the files have changed before the first one was complete.
    pub(super) fn finish(&self, scans: &[Scan]) -> io::Result<Option<Vec<Page>>> {
        let mut pages = Vec::with_capacity(scans.len());
        let mut size = 0;

        for (scan, prepared) in scans.iter().zip(&self.scans) {
            let page = match prepared.read(scan, &mut size) {
                Ok(Some(page)) => page,
                failed if pages.is_empty() => return failed.map(|_| None),
                // An error is reported when the scan is repeated, without failing the others.
                _ => Page {
                    sequence: prepared.sequence,
                    records: Vec::new(),
                    has_more: true,
                },
            };
            pages.push(page);
        }

        Ok(Some(pages))
    }
}

impl PreparedScan {
    /// Returns the page unless the files have changed, and adds its bytes to `size`.
    fn read(&self, scan: &Scan, size: &mut usize) -> io::Result<Option<Page>> {
        let mut page = Page {
            sequence: self.sequence,
            records: Vec::new(),
            has_more: *size >= MAX_READ_SIZE,
        };

        for excerpt in &self.excerpts {
            // Where the scan begins, or continues after a skip.
            let mut next = Some(Vec::new());
            while let Some(start) = next.take() {
                if page.has_more || !excerpt.is_current() {
                    break;
                }

                excerpt.scan(&start, |key, value| {
                    page.has_more = page.records.len() >= scan.limit || *size >= MAX_READ_SIZE;
                    if page.has_more {
                        return ControlFlow::Break(());
                    }

                    *size += key.len() + value.len();
                    let key = &key[self.prefix.len()..];
                    page.records.push((key.to_vec(), value.to_vec()));

                    if Some(key) == scan.skip.as_deref() && value > key {
                        next = Some([&self.prefix, value].concat());
                        return ControlFlow::Break(());
                    }
                    ControlFlow::Continue(())
                })?;
            }

            page.has_more |= excerpt.is_truncated();
        }

        page.extend_tail(scan, &self.appended);
        *size += self.appended.len();

        let is_current = self.excerpts.iter().all(Excerpt::is_current);
        Ok(is_current.then_some(page))
    }
}

/// Returns the migration of the records in a command or a snapshot. Those themselves are the same
/// in all formats.
fn migration_of(stored: Stored<'_>) -> Result<Migration, CodecError> {
    let version = stored.version();
    Migration::from_format(version).ok_or_else(|| {
        CodecError::new(format!(
            "no migration from version {version}: {UNKNOWN_FORMAT}"
        ))
    })
}

impl EntityStoreCommand {
    fn migrate(self, migration: Migration) -> Result<Self, CodecError> {
        let Command::Write(operations) = decode(&self.0)? else {
            return Ok(self);
        };

        let mut entity_type = "";
        let mut values = Vec::new();
        for operation in &operations {
            values.push(match operation {
                Operation::Begin(write) => {
                    entity_type = write.entity_type;
                    None
                }
                Operation::Change(key, Some(value)) => {
                    Some(migration.record(entity_type, key, value)?.into_owned())
                }
                Operation::Change(_, None) | Operation::DeleteRange(..) => None,
            });
        }

        let operations = operations.into_iter().zip(&values).map(|pair| match pair {
            (Operation::Change(key, _), Some(value)) => {
                Operation::Change(key, Some(Bytes::new(value)))
            }
            (operation, _) => operation,
        });
        Ok(Command::Write(operations.collect()).encode())
    }
}

impl EntityStoreState {
    /// Migrates the records of a snapshot that has just been read. The snapshot stays as it is.
    fn migrate_records(&mut self, migration: Migration) -> Result<(), Failure> {
        let keys = migration.keys();
        for (entity_type, stored) in &self.types {
            for shard in stored.heads.keys() {
                let prefix = encode(&(entity_type, shard));
                let convert = |key: &[u8], value: &[u8]| {
                    Ok(
                        match migration.record(entity_type, &key[prefix.len()..], value)? {
                            Cow::Owned(value) => Some(value),
                            Cow::Borrowed(_) => None,
                        },
                    )
                };

                let maps = [&mut self.transient, &mut self.lasting];
                for (map, keys) in maps.into_iter().zip(split(&prefix, &keys.start, &keys.end)) {
                    if let Some(keys) = keys {
                        replace_values(map, keys, convert)?;
                    }
                }
            }
        }

        Ok(self.check_maps()?)
    }
}

/// Replaces each value at `keys` for which `convert` returns another, one page at a time.
fn replace_values(
    map: &mut DiskMap,
    keys: Range<Vec<u8>>,
    convert: impl Fn(&[u8], &[u8]) -> Result<Option<Vec<u8>>, CodecError>,
) -> Result<(), Failure> {
    let mut next = Some(keys.start);
    while let Some(start) = next.take() {
        let mut changes = Vec::new();
        let mut size = 0;
        map.scan(&start, Bound::Excluded(&keys.end), |key, value| {
            if size >= MAX_READ_SIZE {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }

            if let Some(converted) = convert(key, value).transpose() {
                size += key.len() + value.len();
                changes.push((key.to_vec(), converted));
            }
            ControlFlow::Continue(())
        })?;

        for (key, value) in changes {
            map.insert(&key, &value?);
        }
    }

    Ok(())
}

impl StateMachine for EntityStoreState {
    type Command = EntityStoreCommand;
    type Response = Response;

    const VERSION: u32 = FORMAT;
    const STATE_VERSION: u32 = FORMAT;
    const HAS_BACKUP_FORK: bool = true;

    fn migrate(command: Stored<'_>) -> Result<Self::Command, CodecError> {
        let migration = migration_of(command)?;
        command.decode::<EntityStoreCommand>()?.migrate(migration)
    }

    fn create(scratch_directory: &Path) -> Self {
        Self {
            transient: DiskMap::new(scratch_directory, BUFFER_SIZE),
            lasting: DiskMap::new(scratch_directory, BUFFER_SIZE),
            ..Self::default()
        }
    }

    fn check(&self) -> io::Result<()> {
        self.check_maps()?;
        let damage = self.transient.damage().or_else(|| self.lasting.damage());
        damage.map_or(Ok(()), |damage| Err(damage.into()))
    }

    fn files(&self) -> Vec<SnapshotFile> {
        [self.transient.files(), self.lasting.files()].concat()
    }

    fn fork(&self) -> Option<Self> {
        Some(Self {
            types: self.types.clone(),
            alarm: self.alarm.clone(),
            transient: self.transient.fork(),
            lasting: self.lasting.fork(),
        })
    }

    fn fork_for_backup(&self) -> Option<Self> {
        let mut fork = self.fork()?;
        fork.transient.omit_stale_values();
        fork.lasting.omit_stale_values();
        Some(fork)
    }

    fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        writer.write(Self::STATE_VERSION, &(self.alarm.clone(), self.types.len()))?;
        for (name, stored) in &self.types {
            writer.write(Self::STATE_VERSION, &(name.clone(), stored.clone()))?;
        }
        DiskMap::write_snapshot(&[&self.transient, &self.lasting], writer)
    }

    fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        let mut migration = None;
        let (alarm, type_count): (_, usize) = reader.read(Self::STATE_VERSION, |header| {
            migration = Some(migration_of(header)?);
            header.decode()
        })?;

        let mut state = Self::create(reader.scratch_directory());
        state.alarm = alarm;
        for _ in 0..type_count {
            let (name, stored) = reader.read(Self::STATE_VERSION, |older| older.decode())?;
            state.types.insert(name, stored);
        }

        DiskMap::read_snapshot(&mut [&mut state.transient, &mut state.lasting], reader)?;
        if let Some(migration) = migration {
            let migrated = state.migrate_records(migration);
            migrated.map_err(|error| CodecError::new(format!("{error:#}")))?;
        }

        Ok(state)
    }

    fn apply(&mut self, command: EntityStoreCommand) -> Self::Response {
        // Only this module creates commands, and the log checks their version and checksum.
        let command = postcard::from_bytes(&command.0);
        let command = command.expect("the command of the entity store is valid");

        let results = match command {
            Command::Claim(entity_type, count, claims) => self.claim(entity_type, count, claims),
            Command::Write(operations) => self.write(&operations),
            Command::Alarm(change) => {
                self.change_alarm(&change);
                Vec::new()
            }
            Command::Flush => {
                self.transient.flush_overrides();
                self.lasting.flush_overrides();
                Vec::new()
            }
        };

        let alarm = self.alarm.clone();
        Response { results, alarm }
    }
}
