//! [`ReplicatedEntityStore`]: an entity store in a replicated log.

use std::io;
use std::ops::{Bound, ControlFlow};
use std::path::Path;
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use greenroom::codec::CodecError;
use greenroom::{SpawnError, System};
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};
use tokio::time::sleep;

use super::disk_map::{DiskMap, encode};
use super::records::FIRST_LASTING_KEY;
use super::space_alarm::{ALARM_DURATION, AlarmChange, KnownAlarm, SpaceAlarm};
use super::{EntityStore, Owner, Page, Rejection, Scan, ShardWrite, StoreFuture};
use crate::journal::StorageError;
use crate::replicated_log::{
    LogProxy, ProposeError, Query, ReplicatedLog, SnapshotFile, SnapshotReader, SnapshotWriter,
    StateMachine,
};

/// The size limit of a command of the log, less the headers of a thousand shards.
const MAX_WRITE_SIZE: usize = 1_000_000;

/// The size at which a read stops, because it blocks the replica.
const MAX_READ_SIZE: usize = 2 << 20;

/// The memory for short-lived records, beyond which they go to a file too. It holds the replies to
/// about 150,000 calls.
const TRANSIENT_BUFFER_SIZE: usize = 24 << 20;

/// The memory for changes to the other records. A larger buffer makes compaction rewrite less, but
/// each snapshot contains it.
const LASTING_BUFFER_SIZE: usize = 8 << 20;

/// An [`EntityStore`] in a replicated log. It survives the loss of a minority of the voters.
#[derive(Debug, Clone)]
pub struct ReplicatedEntityStore(Arc<Store>);

#[derive(Debug)]
struct Store {
    log: LogProxy<EntityStoreState>,
    alarm: KnownAlarm,
}

/// The replicated state machine behind [`ReplicatedEntityStore`]. A replica keeps the records
/// [on disk](crate::replicated_log#states-on-disk).
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct EntityStoreState {
    /// The heads of the shards, and the records below [`FIRST_LASTING_KEY`]. Most of them are
    /// replaced or deleted within seconds, so writing them to a file would be wasted.
    transient: DiskMap,
    lasting: DiskMap,
}

/// A command for [`EntityStoreState`]. It is opaque, so that it is cheap to forward and validate.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EntityStoreCommand(#[serde(with = "serde_bytes")] Vec<u8>);

/// The response to an [`EntityStoreCommand`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Response {
    /// The rejections by position, or the sequence numbers of the claimed shards.
    results: Results,
    alarm: SpaceAlarm,
}

type Results = Vec<(u32, Result<u64, Rejection>)>;

#[derive(Serialize, Deserialize)]
enum Command<'a> {
    Claim(&'a str, u32, Vec<(u32, Owner)>),
    Write(&'a str, #[serde(borrow)] Vec<Write<'a>>),
    Alarm(#[serde(borrow)] AlarmChange<'a>),
}

#[derive(Serialize, Deserialize)]
struct Write<'a> {
    shard: u32,
    owner: Owner,
    sequence: u64,
    #[serde(borrow)]
    deleted_ranges: Vec<(&'a Bytes, &'a Bytes)>,
    #[serde(borrow)]
    changes: Vec<(&'a Bytes, Option<&'a Bytes>)>,
}

/// A key in one of the maps, for an entity type. No encoded key is a prefix of another.
#[derive(Serialize)]
enum Key<'a> {
    /// The prefix of a shard's records in the lasting map.
    Lasting(&'a str, u32),
    /// The prefix of a shard's records in the transient map.
    Transient(&'a str, u32),
    ShardCount(&'a str),
    /// The owner and the sequence number of a shard.
    Head(&'a str, u32),
    Alarm,
}

/// Returns the keys in the transient and in the lasting map for a shard's keys from `start` to
/// `end`.
fn split(entity_type: &str, shard: u32, start: &[u8], end: &[u8]) -> [Option<KeyRange>; 2] {
    let range = |key: Key<'_>, start: &[u8], end: &[u8]| {
        (start < end).then(|| {
            let prefix = encode(&key);
            KeyRange {
                start: [&prefix, start].concat(),
                end: [&prefix, end].concat(),
                prefix_len: prefix.len(),
            }
        })
    };
    [
        range(
            Key::Transient(entity_type, shard),
            start,
            end.min(FIRST_LASTING_KEY),
        ),
        range(
            Key::Lasting(entity_type, shard),
            start.max(FIRST_LASTING_KEY),
            end,
        ),
    ]
}

struct KeyRange {
    start: Vec<u8>,
    end: Vec<u8>,
    prefix_len: usize,
}

impl<'a> From<&'a ShardWrite> for Write<'a> {
    fn from(write: &'a ShardWrite) -> Self {
        let ranges = write.deleted_ranges.iter();
        let changes = write.changes.iter();
        Self {
            shard: write.shard,
            owner: write.owner,
            sequence: write.sequence,
            deleted_ranges: ranges
                .map(|keys| (Bytes::new(&keys.start), Bytes::new(&keys.end)))
                .collect(),
            changes: changes
                .map(|(key, value)| (Bytes::new(key), value.as_deref().map(Bytes::new)))
                .collect(),
        }
    }
}

impl EntityStoreState {
    fn claim(&mut self, entity_type: &str, shard: u32, owner: Owner) -> Result<u64, Rejection> {
        let key = encode(&Key::Head(entity_type, shard));
        let (previous, sequence): (Owner, u64) = self.transient.get(&key).unwrap_or_default();
        if previous.epoch > owner.epoch {
            return Err(Rejection::Fenced(previous.epoch));
        }
        self.transient.insert(&key, &encode(&(owner, sequence)));
        Ok(sequence)
    }

    fn check_shard_count(&mut self, entity_type: &str, count: u32) -> Result<(), Rejection> {
        let key = encode(&Key::ShardCount(entity_type));
        match self.transient.get(&key) {
            None => self.transient.insert(&key, &encode(&count)),
            Some(stored) if stored != count => return Err(Rejection::ShardCount(stored)),
            Some(_) => {}
        }
        Ok(())
    }

    fn write(&mut self, entity_type: &str, write: &Write<'_>) -> Result<u64, Rejection> {
        let head = encode(&Key::Head(entity_type, write.shard));
        let sequence = match self.transient.get::<(Owner, u64)>(&head) {
            Some((owner, sequence)) if owner == write.owner => sequence,
            Some((other, _)) => return Err(Rejection::Fenced(other.epoch)),
            None => return Err(Rejection::Fenced(0)),
        };
        match write.sequence.saturating_sub(sequence) {
            0 => return Ok(sequence),
            1 => self
                .transient
                .insert(&head, &encode(&(write.owner, write.sequence))),
            _ => return Err(Rejection::Gap(sequence)),
        }
        let mut maps = [&mut self.transient, &mut self.lasting];
        for (start, end) in &write.deleted_ranges {
            for (map, keys) in maps
                .iter_mut()
                .zip(split(entity_type, write.shard, start, end))
            {
                if let Some(keys) = keys {
                    map.remove_range(&keys.start, Bound::Excluded(&keys.end));
                }
            }
        }
        let mut keys =
            [Key::Transient, Key::Lasting].map(|it| encode(&it(entity_type, write.shard)));
        let prefix_len = keys[0].len();
        for (suffix, value) in &write.changes {
            let index = usize::from(suffix[..] >= *FIRST_LASTING_KEY);
            let (map, key) = (&mut maps[index], &mut keys[index]);
            key.truncate(prefix_len);
            key.extend_from_slice(suffix);
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(key),
            }
        }
        Ok(write.sequence)
    }

    fn read(&self, entity_type: &str, scans: &[Scan]) -> io::Result<Vec<Page>> {
        let (mut pages, mut size) = (Vec::with_capacity(scans.len()), 0);
        for scan in scans {
            let head = encode(&Key::Head(entity_type, scan.shard));
            let head = self.transient.query::<(Owner, u64)>(&head)?;
            let mut page = Page {
                sequence: head.map_or(0, |(_, sequence)| sequence),
                ..Page::default()
            };
            match self.fill(&mut page, entity_type, scan, &mut size) {
                Ok(()) => {}
                // The error is reported when the scan is repeated, without failing the others.
                Err(_) if !pages.is_empty() => page.has_more = true,
                Err(error) => return Err(error),
            }
            pages.push(page);
        }
        self.check_maps().map(|()| pages)
    }

    /// Adds the records of `scan` to `page`, and their bytes to `size`.
    fn fill(
        &self,
        page: &mut Page,
        entity_type: &str,
        scan: &Scan,
        size: &mut usize,
    ) -> io::Result<()> {
        let ranges = split(entity_type, scan.shard, &scan.keys.start, &scan.keys.end);
        for (map, keys) in [&self.transient, &self.lasting].into_iter().zip(ranges) {
            let Some(keys) = keys else { continue };
            map.scan(&keys.start, Bound::Excluded(&keys.end), |key, value| {
                page.has_more = page.records.len() >= scan.limit || *size >= MAX_READ_SIZE;
                if page.has_more {
                    return ControlFlow::Break(());
                }
                *size += key.len() + value.len();
                page.records
                    .push((key[keys.prefix_len..].to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            })?;
        }
        Ok(())
    }

    fn check_maps(&self) -> io::Result<()> {
        self.transient.check()?;
        self.lasting.check()
    }

    fn alarm(&self) -> SpaceAlarm {
        self.transient.get(&encode(&Key::Alarm)).unwrap_or_default()
    }

    fn change_alarm(&mut self, change: &AlarmChange<'_>) {
        let mut alarm = self.alarm();
        alarm.apply(change);
        self.transient.insert(&encode(&Key::Alarm), &encode(&alarm));
        if matches!(change, AlarmChange::Raise(_)) {
            self.transient.reclaim();
            self.lasting.reclaim();
        }
    }
}

impl StateMachine for EntityStoreState {
    type Command = EntityStoreCommand;
    type Response = Response;

    // Earlier versions had other records, and are refused.
    const VERSION: u32 = 3;
    const STATE_VERSION: u32 = 3;

    fn create(scratch_directory: &Path) -> Self {
        Self {
            transient: DiskMap::new(scratch_directory, TRANSIENT_BUFFER_SIZE),
            lasting: DiskMap::new(scratch_directory, LASTING_BUFFER_SIZE),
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
            transient: self.transient.fork(),
            lasting: self.lasting.fork(),
        })
    }

    fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        writer.write(Self::STATE_VERSION, &())?;
        DiskMap::write_snapshot(&[&self.transient, &self.lasting], writer)
    }

    fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        reader.read(Self::STATE_VERSION, |other| {
            other.unsupported::<Self>().map(drop)
        })?;
        let mut state = Self::create(reader.scratch_directory());
        DiskMap::read_snapshot(&mut [&mut state.transient, &mut state.lasting], reader)?;
        Ok(state)
    }

    fn apply(&mut self, command: EntityStoreCommand) -> Self::Response {
        // Only this module creates commands, and the log checks their version and checksum.
        let command = postcard::from_bytes(&command.0);
        let results = match command.expect("the command of the entity store is valid") {
            Command::Claim(entity_type, shard_count, claims) => {
                let count = self.check_shard_count(entity_type, shard_count);
                let claim =
                    |(shard, owner)| count.and_then(|()| self.claim(entity_type, shard, owner));
                (0..).zip(claims.into_iter().map(claim)).collect()
            }
            Command::Write(entity_type, writes) => {
                let results = writes.iter().map(|write| self.write(entity_type, write));
                (0..).zip(results).filter(|(_, it)| it.is_err()).collect()
            }
            Command::Alarm(change) => {
                self.change_alarm(&change);
                Vec::new()
            }
        };
        let alarm = self.alarm();
        Response { results, alarm }
    }
}

impl ReplicatedEntityStore {
    /// Creates a store that keeps all entity types in `log`.
    #[must_use]
    pub fn new(log: &ReplicatedLog<EntityStoreState>) -> Self {
        Self::with_proxy(LogProxy::local(log))
    }

    fn with_proxy(log: LogProxy<EntityStoreState>) -> Self {
        let alarm = KnownAlarm::default();
        Self(Arc::new(Store { log, alarm }))
    }

    /// Creates a store that keeps all entity types in the log of `proxy`, which needs no replica on
    /// this node. While the node has one, an actor in `system` serves the stores of other nodes.
    ///
    /// # Errors
    ///
    /// Returns [`SpawnError`] if the node has started this store already, or is shutting down.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the actor may have started without serving other nodes.
    pub async fn start(
        system: &System,
        proxy: &LogProxy<EntityStoreState>,
    ) -> Result<Self, SpawnError> {
        Self::start_boxed(system, proxy).await
    }

    fn start_boxed<'a>(
        system: &'a System,
        proxy: &'a LogProxy<EntityStoreState>,
    ) -> BoxFuture<'a, Result<Self, SpawnError>> {
        Box::pin(async move {
            proxy.serve::<Read>(system).await?;
            Ok(Self::with_proxy(proxy.clone()))
        })
    }

    /// Reports that the disk of this node's replica is nearly full. The stores of all nodes then
    /// return `reason` as their [`space_alarm`](EntityStore::space_alarm), and the replicas free
    /// the space of deleted records. Does nothing if the node has no replica.
    ///
    /// Call it once per second while the disk is that full, as a `Cluster` does. The alarm ends 3
    /// to 6 s after the last call.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError`] if the log is unavailable.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the alarm may or may not be raised.
    pub async fn raise_space_alarm(&self, reason: &str) -> Result<(), StorageError> {
        self.raise_space_alarm_boxed(reason).await
    }

    fn raise_space_alarm_boxed<'a>(
        &'a self,
        reason: &'a str,
    ) -> BoxFuture<'a, Result<(), StorageError>> {
        Box::pin(async move {
            let Some(replica) = self.0.log.replica() else {
                return Ok(());
            };
            let raise = Command::Alarm(AlarmChange::Raise(reason));
            self.propose(&raise).await?;
            // A snapshot before this replica has applied the command would copy the full buffers.
            if let Some(raft) = replica.raft_handle()
                && replica.read(|_| ()).await.is_ok()
            {
                raft.request_snapshot();
            }
            Ok(())
        })
    }

    fn propose(&self, command: &Command<'_>) -> StoreFuture<'_, (u32, Result<u64, Rejection>)> {
        let command = EntityStoreCommand(encode(command));
        Box::pin(async move {
            let response = self.0.log.propose(&command).await;
            let Response { results, alarm } = response.map_err(StorageError::from_error)?;
            if self.0.alarm.observe(alarm) {
                tokio::spawn(clear_expired_alarm(Arc::downgrade(&self.0)));
            }
            Ok(results)
        })
    }
}

/// Runs until the alarm is cleared, or the store is dropped.
async fn clear_expired_alarm(store: Weak<Store>) {
    while let Some(version) = store.upgrade().and_then(|it| it.alarm.watched_version()) {
        sleep(ALARM_DURATION).await;
        let clear = EntityStoreCommand(encode(&Command::Alarm(AlarmChange::Clear(version))));
        if let Some(store) = store.upgrade()
            && let Ok(response) = store.log.propose(&clear).await
        {
            store.alarm.observe(response.alarm);
        }
    }
}

impl EntityStore for ReplicatedEntityStore {
    fn max_write_size(&self) -> usize {
        MAX_WRITE_SIZE
    }

    fn space_alarm(&self) -> Option<String> {
        self.0.alarm.reason()
    }

    fn claim<'a>(
        &'a self,
        entity_type: &'a str,
        shard_count: u32,
        claims: &'a [(u32, Owner)],
    ) -> StoreFuture<'a, Result<u64, Rejection>> {
        let claimed = self.propose(&Command::Claim(entity_type, shard_count, claims.to_vec()));
        Box::pin(async { Ok(claimed.await?.into_iter().map(|(_, it)| it).collect()) })
    }

    fn write<'a>(
        &'a self,
        entity_type: &'a str,
        writes: &'a [Arc<ShardWrite>],
    ) -> StoreFuture<'a, Result<(), Rejection>> {
        let borrowed = writes.iter().map(|write| Write::from(&**write)).collect();
        let rejections = self.propose(&Command::Write(entity_type, borrowed));
        Box::pin(async {
            let mut results = vec![Ok(()); writes.len()];
            for (position, rejection) in rejections.await? {
                results[position as usize] = rejection.map(drop);
            }
            Ok(results)
        })
    }

    fn read<'a>(&'a self, entity_type: &'a str, scans: &'a [Scan]) -> StoreFuture<'a, Page> {
        let read = Arc::new(Read {
            entity_type: entity_type.to_owned(),
            scans: scans.to_vec(),
        });
        Box::pin(async move {
            let pages = self.0.log.read(&read).await;
            let pages = pages.map_err(StorageError::from_error)??.into_iter();
            let page = |(sequence, records, has_more): EncodablePage| Page {
                sequence,
                records: convert(records, ByteBuf::into_vec),
                has_more,
            };
            Ok(pages.map(page).collect())
        })
    }
}

/// An entity type and the scans of it.
#[derive(Serialize, Deserialize)]
struct Read {
    entity_type: String,
    scans: Vec<Scan>,
}

/// A [`Page`] whose keys and values are encoded in one piece, instead of byte by byte.
type EncodablePage = (u64, Vec<(ByteBuf, ByteBuf)>, bool);

fn convert<T, U>(records: Vec<(T, T)>, to: impl Fn(T) -> U) -> Vec<(U, U)> {
    let records = records.into_iter();
    records.map(|(key, value)| (to(key), to(value))).collect()
}

impl Query for Read {
    type State = EntityStoreState;
    type Answer = Vec<EncodablePage>;

    async fn run(
        self: Arc<Self>,
        replica: &ReplicatedLog<EntityStoreState>,
    ) -> Result<Result<Self::Answer, StorageError>, ProposeError> {
        let scans = &self.scans;
        let read = Arc::clone(&self);
        let query = move |state: &EntityStoreState| state.read(&read.entity_type, &read.scans);
        // The owner of a shard is its only writer, so it needs no quorum to read its own data.
        let is_recent = |(scan, page): (&Scan, &Page)| scan.sequence <= Some(page.sequence);
        let pages = if scans.iter().all(|scan| scan.sequence.is_some())
            && let Ok(Ok(pages)) = replica.read_local(query.clone()).await
            && scans.iter().zip(&pages).all(is_recent)
        {
            Ok(pages)
        } else {
            replica.read(query).await?
        };
        let encodable = |it: Page| (it.sequence, convert(it.records, ByteBuf::from), it.has_more);
        let pages = pages.map_err(StorageError::from_error);
        Ok(pages.map(|pages| pages.into_iter().map(encodable).collect()))
    }
}
