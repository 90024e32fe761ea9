//! [`Archive`]: the finished sagas of a choreography, by ID and by finish time.
//!
//! # Design
//!
//! The table has a fixed number of buckets, each of which is one record. A record per saga would be
//! cheaper to update, but a `FileStorage` holds the location of every record in memory. The input
//! does have a record per saga, and is kept for a shorter time.
//!
//! The archive measures time by how long it has been open, on any node. A wall clock that jumps
//! forward, or is ahead on the next owner, would expire IDs that clients still retry. This clock
//! only ever runs slow: it misses downtime, and the time between its last write and a restart.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom_protocols_core::saga::{SagaConfig, SagaOutcome};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use tokio::time::Instant;

use super::any_definition::AnyDefinition;
use super::error::SagaError;
use crate::journal::{Journal, WriteBatch};

/// The keyspace of the headers of sagas that are not archived, by saga number.
pub(super) const SAGAS_KEYSPACE: u8 = 0;
/// The keyspace of the progress of sagas that are not archived. The high bits of an index are the
/// saga number.
pub(super) const RECORDS_KEYSPACE: u8 = 1;
/// The keyspace of the [`Head`].
const HEAD_KEYSPACE: u8 = 3;
/// The keyspace of the hash table. Each record is a list of [`Entry`]s.
const BUCKETS_KEYSPACE: u8 = 4;
/// The keyspace of the [`Details`], by [position](Entry::position).
const DETAILS_KEYSPACE: u8 = 5;
/// The keyspace of the [`Batch`]es, which are numbered in the order of their times.
const BATCHES_KEYSPACE: u8 = 6;

/// The size of the hash table, which is part of the stored format. At 600 sagas per second for a
/// day, a bucket has 50 entries.
const BUCKETS: u64 = 1 << 20;

/// The most sagas that one write archives. It is part of the stored format.
pub(super) const BATCH_LEN: usize = 1_024;

/// The most batches that one write expires. It stops earlier once it has [`BATCH_LEN`] buckets.
const MAX_EXPIRED_BATCHES: u64 = 32;

/// How long expiry waits after the first batch is due, so that later ones share its write.
const EXPIRY_DELAY: Duration = Duration::from_secs(10);

/// How often an idle archive saves its clock during one retention period. Without that, an archive
/// that is reopened more often than once per period would never expire anything.
const CLOCK_WRITES: u32 = 24;

/// A saga whose outcome is durable.
pub(super) struct FinishedSaga {
    pub(super) number: u64,
    pub(super) id: String,
    /// The hash of the input, or `None` if that does not decode.
    pub(super) digest: Option<u64>,
    pub(super) outcome: SagaOutcome,
    pub(super) details: Details,
}

/// The part of a finished saga that is kept for [`SagaConfig::history_retention`].
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Details {
    pub(super) input: Bytes,
}

/// The part of a finished saga that is kept for [`SagaConfig::retention`].
#[derive(Serialize, Deserialize)]
struct Entry {
    id: String,
    digest: Option<u64>,
    outcome: SagaOutcome,
    /// The number of the saga's batch times [`BATCH_LEN`], plus its index in the batch.
    position: u64,
}

/// The sagas that one write has archived.
#[derive(Serialize, Deserialize)]
struct Batch {
    archived_at: Duration,
    buckets: Vec<u64>,
}

/// The state that is saved with every write.
#[derive(Default, Serialize, Deserialize)]
struct Head {
    /// The key of the hash function, so that clients cannot choose IDs that fill one bucket.
    seed: u64,
    clock: Duration,
    /// A number above those of all sagas that were ever archived.
    next_number: u64,
    next_batch: u64,
    /// The first batch that still has each [`Part`].
    first_batch: [u64; 2],
}

/// What expires. It is an index into the arrays that have one element for each.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Details,
    Entries,
}

/// A finished saga that was found by its ID.
pub(super) struct Retained {
    pub(super) digest: Option<u64>,
    pub(super) outcome: SagaOutcome,
    location: Location,
}

enum Location {
    Memory(Arc<FinishedSaga>),
    Journal(Journal, u64),
}

impl From<Arc<FinishedSaga>> for Retained {
    fn from(saga: Arc<FinishedSaga>) -> Self {
        Self {
            digest: saga.digest,
            outcome: saga.outcome,
            location: Location::Memory(saga),
        }
    }
}

impl Retained {
    /// Returns the input, unless it has expired.
    async fn details(&self) -> Result<Option<Details>, SagaError> {
        match &self.location {
            Location::Memory(saga) => Ok(Some(saga.details.clone())),
            Location::Journal(journal, position) => {
                let mut details = read(journal, DETAILS_KEYSPACE, vec![*position]).await?;
                Ok(details.remove(position))
            }
        }
    }

    /// Returns the outcome of the one of `sagas` whose input has `digest`.
    pub(super) fn outcome(sagas: &[Self], digest: u64) -> Option<SagaOutcome> {
        let saga = sagas.iter().find(|saga| saga.digest == Some(digest));
        saga.map(|saga| saga.outcome)
    }

    /// Like [`outcome`](Self::outcome), but hashes the stored inputs again, because a change of
    /// the input type changes their digests.
    pub(super) async fn outcome_by_input(
        sagas: Vec<Self>,
        id: &str,
        digest: u64,
        definition: &AnyDefinition,
    ) -> Result<SagaOutcome, SagaError> {
        for saga in sagas {
            let Some(details) = saga.details().await? else {
                continue;
            };
            match definition.decode_input(id, &details.input) {
                Ok(input) if input.digest == digest => return Ok(saga.outcome),
                Ok(_) => {}
                Err(error) => tracing::warn!(
                    %error,
                    "cannot decode the input of a finished saga, so a request for its ID is \
                     rejected; add a migration with `SagaDefinitionBuilder::version`"
                ),
            }
        }
        Err(SagaError::DuplicateId)
    }
}

async fn read<T: DeserializeOwned>(
    journal: &Journal,
    keyspace: u8,
    indices: Vec<u64>,
) -> Result<BTreeMap<u64, T>, SagaError> {
    let records = journal.read_each(keyspace, indices).await?.into_iter();
    records
        .map(|(index, record)| Ok((index, postcard::from_bytes(&record)?)))
        .collect()
}

/// Read access to the hash table of an [`Archive`].
#[derive(Clone)]
pub(super) struct Table {
    journal: Journal,
    seed: u64,
}

impl Table {
    fn bucket_of(&self, id: &str) -> u64 {
        SipHasher13::new_with_keys(self.seed, 0).hash(id.as_bytes()) % BUCKETS
    }

    async fn read(&self, buckets: Vec<u64>) -> Result<BTreeMap<u64, Vec<Entry>>, SagaError> {
        read(&self.journal, BUCKETS_KEYSPACE, buckets).await
    }

    /// Returns the archived sagas with each of `ids`, oldest first, in one round trip.
    pub(super) async fn find(&self, ids: &[String]) -> Result<Vec<Vec<Retained>>, SagaError> {
        let numbers: Vec<_> = ids.iter().map(|id| self.bucket_of(id)).collect();
        let buckets = self.read(numbers.clone()).await?;
        let retained = |entry: &Entry| Retained {
            digest: entry.digest,
            outcome: entry.outcome,
            location: Location::Journal(self.journal.clone(), entry.position),
        };
        let found = ids.iter().zip(numbers).map(|(id, number)| {
            let entries = buckets.get(&number).into_iter().flatten();
            let entries = entries.filter(|entry| entry.id == *id);
            entries.map(retained).collect()
        });
        Ok(found.collect())
    }
}

/// The only writer of the finished sagas in a journal. After an error, it must be opened again.
pub(super) struct Archive {
    pub(super) table: Table,
    /// The number of bits below the saga number in an index of [`RECORDS_KEYSPACE`].
    record_bits: u32,
    head: Head,
    /// The time of the opening, by tokio's clock and by that of the archive.
    opened_at: (Instant, Duration),
    retention: [Duration; 2],
    /// When to look for expired batches, for each [`Part`].
    due: [Duration; 2],
}

impl Archive {
    /// Reads one record. `seed` is used only if nothing was ever archived.
    pub(super) async fn open(
        journal: &Journal,
        config: &SagaConfig,
        record_bits: u32,
        seed: u64,
    ) -> Result<Self, SagaError> {
        let head = read(journal, HEAD_KEYSPACE, vec![0]).await?.remove(&0);
        let head = head.unwrap_or_else(|| Head {
            seed,
            ..Head::default()
        });
        Ok(Self {
            table: Table {
                journal: journal.clone(),
                seed: head.seed,
            },
            record_bits,
            opened_at: (Instant::now(), head.clock),
            head,
            retention: [
                config.history_retention.min(config.retention),
                config.retention,
            ],
            due: [Duration::ZERO; 2],
        })
    }

    /// Returns a number above those of all sagas that were ever archived.
    pub(super) const fn next_number(&self) -> u64 {
        self.head.next_number
    }

    fn now(&self) -> Duration {
        self.opened_at.1 + self.opened_at.0.elapsed()
    }

    /// Atomically moves `sagas`, which are at most [`BATCH_LEN`], into the archive.
    pub(super) async fn add(&mut self, sagas: &[Arc<FinishedSaga>]) -> Result<(), SagaError> {
        let mut write = WriteBatch::default();
        let mut numbers: Vec<_> = sagas.iter().map(|saga| saga.number).collect();
        numbers.sort_unstable();
        for run in numbers.chunk_by(|number, next| number + 1 == *next) {
            let (first, last, bits) = (run[0], run[run.len() - 1], self.record_bits);
            write.delete_range(SAGAS_KEYSPACE, first..=last);
            write.delete_range(RECORDS_KEYSPACE, first << bits..(last + 1) << bits);
            self.head.next_number = self.head.next_number.max(last + 1);
        }
        let changed = sagas.iter().map(|saga| self.table.bucket_of(&saga.id));
        let mut buckets = self.table.read(changed.collect()).await?;
        let number = self.head.next_batch;
        for (position, saga) in positions(number..number + 1).zip(sagas) {
            let bucket = buckets.entry(self.table.bucket_of(&saga.id));
            bucket.or_default().push(Entry {
                id: saga.id.clone(),
                digest: saga.digest,
                outcome: saga.outcome,
                position,
            });
            let details = postcard::to_allocvec(&saga.details)?;
            write.put(DETAILS_KEYSPACE, position, details);
        }
        for (bucket, entries) in &buckets {
            write.put(BUCKETS_KEYSPACE, *bucket, postcard::to_allocvec(entries)?);
        }
        let batch = Batch {
            archived_at: self.now(),
            buckets: buckets.into_keys().collect(),
        };
        write.put(BATCHES_KEYSPACE, number, postcard::to_allocvec(&batch)?);
        self.head.next_batch += 1;
        self.commit(write).await
    }

    /// Returns when `part` must next be expired, or `None` if nothing has it.
    fn expiry_time(&self, part: Part) -> Option<Duration> {
        let is_empty = self.head.first_batch[part as usize] == self.head.next_batch;
        (!is_empty).then_some(self.due[part as usize])
    }

    /// Returns when the clock must next be saved, or `None` if nothing depends on it.
    fn clock_write_time(&self) -> Option<Duration> {
        let interval = self.retention[Part::Entries as usize] / CLOCK_WRITES;
        let time = self.head.clock.saturating_add(interval.max(EXPIRY_DELAY));
        self.expiry_time(Part::Entries).map(|_| time)
    }

    /// Returns the time until [`maintain`](Self::maintain) has work, or `None` if it has none.
    pub(super) fn idle_time(&self) -> Option<Duration> {
        let times = [
            self.expiry_time(Part::Details),
            self.expiry_time(Part::Entries),
            self.clock_write_time(),
        ];
        let next = times.into_iter().flatten().min()?;
        Some(next.saturating_sub(self.now()))
    }

    /// Deletes a bounded number of expired sagas, and saves the clock if that is due.
    pub(super) async fn maintain(&mut self) -> Result<(), SagaError> {
        let now = self.now();
        for part in [Part::Details, Part::Entries] {
            if self.expiry_time(part).is_some_and(|time| time <= now) {
                self.expire(part).await?;
            }
        }
        if self.clock_write_time().is_some_and(|time| time <= now) {
            self.commit(WriteBatch::default()).await?;
        }
        Ok(())
    }

    /// Deletes `part` of the oldest batches that have expired. Entries take their details along.
    async fn expire(&mut self, part: Part) -> Result<(), SagaError> {
        let first = self.head.first_batch[part as usize];
        let mut end = self.head.next_batch.min(first + MAX_EXPIRED_BATCHES);
        let numbers = (first..end).collect();
        let batches = read::<Batch>(&self.table.journal, BATCHES_KEYSPACE, numbers).await?;
        let (now, mut buckets) = (self.now(), Vec::new());
        for (number, batch) in batches {
            let retention = self.retention[part as usize];
            let expires_at = batch.archived_at.saturating_add(retention);
            if expires_at > now {
                self.due[part as usize] = expires_at.saturating_add(EXPIRY_DELAY);
            }
            if expires_at > now || buckets.len() >= BATCH_LEN {
                end = number;
                break;
            }
            buckets.extend(batch.buckets);
        }
        if end == first {
            return Ok(());
        }
        let mut write = WriteBatch::default();
        let first_details = &mut self.head.first_batch[Part::Details as usize];
        write.delete_range(DETAILS_KEYSPACE, positions(*first_details..end));
        *first_details = end.max(*first_details);
        if part == Part::Entries {
            self.head.first_batch[part as usize] = end;
            write.delete_range(BATCHES_KEYSPACE, first..end);
            for (bucket, mut entries) in self.table.read(buckets).await? {
                entries.retain(|entry| !positions(first..end).contains(&entry.position));
                match entries.is_empty() {
                    true => write.delete_range(BUCKETS_KEYSPACE, bucket..=bucket),
                    false => write.put(BUCKETS_KEYSPACE, bucket, postcard::to_allocvec(&entries)?),
                }
            }
        }
        self.commit(write).await
    }

    async fn commit(&mut self, mut write: WriteBatch) -> Result<(), SagaError> {
        self.head.clock = self.now();
        write.put(HEAD_KEYSPACE, 0, postcard::to_allocvec(&self.head)?);
        Ok(self.table.journal.write(write).await?)
    }
}

/// Returns the positions that belong to `batches`.
const fn positions(batches: Range<u64>) -> Range<u64> {
    batches.start * BATCH_LEN as u64..batches.end * BATCH_LEN as u64
}
