//! The format of an export, and the counts and checksums of its records.
//!
//! The [frames](crate::backup::frames) are a [`Frame::Start`], the records of journals, the entity
//! types, and a [`Frame::End`].

use std::collections::BTreeMap;
use std::io::{Read, Write};

use crc32c::crc32c_append;
use greenroom::Failure;
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use crate::backup::error::BackupError;
use crate::backup::frames::{FrameReader, encode_frame};
use crate::migration::Migration;
use crate::store::record_kind::is_event;
use crate::store::records::FORMAT;

const MAGIC: &[u8; 8] = b"GREXPORT";

/// The version of the frames, and in the low half that of the records in them.
const VERSION: u32 = 1 << 16 | FORMAT;
const OLDEST_VERSION: u32 = 1 << 16 | 1;

/// The size of the records at which a frame ends.
const BLOCK_SIZE: usize = 256 << 10;

/// The number of records between two reports of the progress.
const PROGRESS_INTERVAL: u64 = 1 << 10;

/// A summary of an export or an import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Transfer {
    /// The `cluster.id` of the exported cluster. An import needs a higher one.
    pub cluster_id: u8,
    /// The size of the file in bytes.
    pub bytes: u64,
    /// The CRC-32C of the file's content.
    pub checksum: u32,
    /// What was written, by entity type. The sagas of a name have a type of their own.
    pub types: BTreeMap<String, TransferredType>,
    /// The names of the replicated logs and Paxos registers that were copied.
    pub journals: Vec<String>,
    /// A description of the journals that were not moved, as `transfer.leave_journals` allows.
    pub left_behind: Vec<String>,
}

/// Fails if there is data that cannot be moved, unless the operator has accepted that.
pub(super) fn check_complete(left_behind: &[String], leaves_journals: bool) -> Result<(), Failure> {
    if left_behind.is_empty() || leaves_journals {
        return Ok(());
    }

    Err(Failure::message(format!(
        "it would lack {}; to move the rest without that, pass `--leave-journals` or set \
         `transfer.leave_journals = true`",
        left_behind.join(", and ")
    )))
}

/// The records of one entity type in a [`Transfer`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TransferredType {
    /// The number of shards.
    pub shards: u32,
    /// The number of stored records, which changes with the number of shards.
    pub records: u64,
    /// The number of those that are events.
    pub events: u64,
    /// The sum of the CRC-32C of each record with its shard.
    pub checksum: u64,
}

/// How far an export or an import is.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct TransferProgress<'a> {
    /// Whether all records are written, and are being read back.
    pub is_verifying: bool,
    /// The current entity type.
    pub entity_type: &'a str,
    /// The number of its records so far.
    pub records: u64,
}

pub(super) type Progress<'a> = dyn Fn(TransferProgress<'_>) + 'a;

/// Counts the records of one entity type, and reports the progress.
pub(super) struct Tally<'a> {
    pub(super) total: TransferredType,
    entity_type: &'a str,
    is_verifying: bool,
    progress: &'a Progress<'a>,
}

impl<'a> Tally<'a> {
    pub(super) fn new(entity_type: &'a str, shards: u32, progress: &'a Progress<'a>) -> Self {
        Self {
            total: TransferredType {
                shards,
                ..TransferredType::default()
            },
            entity_type,
            is_verifying: false,
            progress,
        }
    }

    pub(super) const fn verifying(mut self) -> Self {
        self.is_verifying = true;
        self
    }

    pub(super) fn add(&mut self, shard: u32, key: &[u8], value: &[u8]) {
        let total = &mut self.total;
        if total.records.is_multiple_of(PROGRESS_INTERVAL) {
            (self.progress)(TransferProgress {
                is_verifying: self.is_verifying,
                entity_type: self.entity_type,
                records: total.records,
            });
        }

        let seed = shard << 16 | key.len() as u32;
        let checksum = crc32c_append(crc32c_append(seed, key), value);
        total.checksum = total.checksum.wrapping_add(checksum.into());
        total.records += 1;
        if is_event(key) {
            total.events += 1;
        }
    }

    pub(super) fn compare(&self, expected: &TransferredType) -> Result<(), Failure> {
        let Self {
            total, entity_type, ..
        } = self;
        if total == expected {
            return Ok(());
        }

        let message =
            format!("the records of {entity_type:?} differ: wrote {expected:?}, read {total:?}");
        Err(message.into())
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    /// A random number, from which an import derives the IDs of its logs and databases.
    pub(super) id: u64,
    pub(super) cluster_id: u8,
    pub(super) journals: Vec<String>,
    pub(super) left_behind: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Frame {
    Start(Start),
    JournalRecord {
        journal: u64,
        keyspace: u8,
        index: u64,
        #[serde(with = "serde_bytes")]
        record: Vec<u8>,
    },
    Type {
        name: String,
        shards: u32,
    },
    /// The shard, the key and the value of some records of the current type.
    Records(#[serde(with = "serde_bytes")] Vec<u8>),
    TypeEnd(TransferredType),
    End,
}

pub(super) struct Writer<'a> {
    file: &'a mut dyn Write,
    buffer: Vec<u8>,
    checksum: u32,
    records: Vec<u8>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(file: &'a mut dyn Write) -> Self {
        Self {
            file,
            buffer: [&MAGIC[..], &VERSION.to_le_bytes()].concat(),
            checksum: 0,
            records: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, frame: &Frame) -> Result<(), Failure> {
        encode_frame(frame, &mut self.checksum, &mut self.buffer);

        if self.buffer.len() >= BLOCK_SIZE || matches!(frame, Frame::End) {
            self.file
                .write_all(&self.buffer)
                .map_err(|error| format!("cannot write the file: {error}"))?;
            self.buffer.clear();
        }

        Ok(())
    }

    pub(super) fn push_record(
        &mut self,
        shard: u32,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), Failure> {
        let record = (shard, Bytes::new(key), Bytes::new(value));
        postcard::to_extend(&record, &mut self.records)?;

        if self.records.len() >= BLOCK_SIZE {
            self.end_records()?;
        }
        Ok(())
    }

    pub(super) fn end_records(&mut self) -> Result<(), Failure> {
        let records = std::mem::take(&mut self.records);
        self.push(&Frame::Records(records))
    }
}

pub(super) struct Reader<'a> {
    frames: FrameReader<'a>,
    /// See [`Start::id`].
    pub(super) id: u64,
    pub(super) summary: Transfer,
}

/// Converts an error of the framing to one whose message speaks of an export, not a backup.
fn explain(error: BackupError) -> Failure {
    Failure::message(match error {
        BackupError::NotABackup => "the file is not from `greenroom export`".to_owned(),
        BackupError::UnsupportedVersion(_) => {
            "the file has another format; use the release that wrote it".to_owned()
        }
        BackupError::Truncated { offset } => {
            format!("the file is truncated after {offset} bytes; copy or export it again")
        }
        BackupError::Corrupt { offset, reason } => format!(
            "the frame at byte {offset} is corrupt: {reason}; copy or export the file again"
        ),
        BackupError::Io(error) => format!("cannot read the file: {error}"),
        error => error.to_string(),
    })
}

impl<'a> Reader<'a> {
    pub(super) fn new(file: &'a mut dyn Read) -> Result<Self, Failure> {
        let frames = FrameReader::new(file, MAGIC, OLDEST_VERSION..=VERSION).map_err(explain)?;
        let mut this = Self {
            frames,
            id: 0,
            summary: Transfer::default(),
        };

        let Frame::Start(start) = this.next()? else {
            return Err(this.invalid());
        };

        this.id = start.id;
        this.summary.cluster_id = start.cluster_id;
        this.summary.journals = start.journals;
        this.summary.left_behind = start.left_behind;

        Ok(this)
    }

    pub(super) fn invalid(&self) -> Failure {
        format!("the frame before byte {} is invalid", self.frames.offset).into()
    }

    pub(super) fn next(&mut self) -> Result<Frame, Failure> {
        let offset = self.frames.offset;
        let body = self.frames.next_body().map_err(explain)?;
        let frame = postcard::from_bytes(&body).map_err(|_| self.invalid())?;

        if matches!(frame, Frame::End) {
            self.frames.check_end(offset).map_err(explain)?;
            self.summary.bytes = self.frames.offset;
            self.summary.checksum = self.frames.checksum;
        }

        Ok(frame)
    }

    /// Passes the records that follow a [`Frame::Type`] to `visit` in the newest format, and checks
    /// their totals.
    pub(super) fn read_type(
        &mut self,
        mut tally: Tally<'_>,
        mut visit: impl FnMut(u32, &[u8], &[u8]) -> Result<(), Failure>,
    ) -> Result<TransferredType, Failure> {
        let migration = Migration::from_format(self.frames.version & 0xffff);
        let migration = migration.ok_or_else(|| self.invalid())?;

        loop {
            let records = match self.next()? {
                Frame::Records(records) => records,
                Frame::TypeEnd(total) => return tally.compare(&total).map(|()| total),
                _ => return Err(self.invalid()),
            };

            let mut rest = &records[..];
            while !rest.is_empty() {
                let ((shard, key, value), tail) =
                    postcard::take_from_bytes::<(u32, &[u8], &[u8])>(rest)
                        .map_err(|_| self.invalid())?;
                rest = tail;

                if shard >= tally.total.shards {
                    return Err(self.invalid());
                }

                tally.add(shard, key, value);
                let value = migration.record(tally.entity_type, key, value)?;
                visit(shard, key, &value)?;
            }
        }
    }
}

/// Reads a whole export, and returns its summary. Blocks the calling thread.
///
/// # Errors
///
/// Fails if the export is incomplete or damaged.
pub fn verify(file: &mut dyn Read, progress: &Progress<'_>) -> Result<Transfer, Failure> {
    let mut reader = Reader::new(file)?;
    loop {
        match reader.next()? {
            Frame::JournalRecord { .. } => {}
            Frame::Type { name, shards } => {
                let tally = Tally::new(&name, shards, progress).verifying();
                let total = reader.read_type(tally, |_, _, _| Ok(()))?;
                reader.summary.types.insert(name, total);
            }
            Frame::End => return Ok(reader.summary),
            _ => return Err(reader.invalid()),
        }
    }
}
