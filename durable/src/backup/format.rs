//! The format of a backup, and [`verify`].
//!
//! A backup is a file of [frames](super::frames), each of which is a postcard-encoded [`Frame`].

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use greenroom_protocols::internal::{NAME_INDEX, OWNER_INDEX, OWNER_KEYSPACE};
use greenroom_protocols::journal::{RecordKey, WriteOp};
use serde::{Deserialize, Serialize};

use super::error::BackupError;
use super::frames::{FrameReader, MAX_RECORD_BYTES, encode_frame};

const MAGIC: &[u8; 8] = b"GROOMBAK";
pub(super) const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
enum Frame<'a> {
    /// A journal ID, a keyspace, an index and the record there.
    Put(u64, u8, u64, #[serde(with = "serde_bytes")] &'a [u8]),
    /// A journal ID, a keyspace, and the first and last index of records to delete.
    Delete(u64, u8, u64, u64),
    /// The last frame, with [`BackupInfo::current_logs`].
    End(BTreeSet<String>),
}

/// A summary of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The size of the backup in bytes.
    pub bytes: u64,
    /// The CRC-32C of the backup's content, by which an operator can tell backups apart.
    pub checksum: u32,
    /// The owner of each claimed journal, such as
    /// `log "orders" on node ann`, by journal name. The backup also contains unclaimed journals.
    pub journals: BTreeMap<String, String>,
    /// The journal names of the logs that have every write acknowledged before the backup began.
    /// Any other log was not running, and was copied as it was.
    pub current_logs: BTreeSet<String>,
}

/// Builds a [`BackupInfo`] from the frames of a backup.
#[derive(Default)]
struct Summary {
    info: BackupInfo,
    /// The journal name in the previous frame. A name is always followed by its owner.
    name: Option<String>,
}

impl Summary {
    fn observe(&mut self, frame: &Frame<'_>) {
        let text = |record: &[u8]| String::from_utf8_lossy(record).into_owned();
        match (frame, self.name.take()) {
            (Frame::Put(_, OWNER_KEYSPACE, NAME_INDEX, name), _) => self.name = Some(text(name)),
            (Frame::Put(journal, OWNER_KEYSPACE, OWNER_INDEX, owner), Some(name))
                if RecordKey::new(&name, 0, 0).journal == *journal =>
            {
                self.info.journals.insert(name, text(owner));
            }
            (Frame::End(logs), _) => self.info.current_logs.clone_from(logs),
            _ => {}
        }
    }
}

/// Encodes a backup into a buffer.
pub(super) struct Encoder {
    buffer: Vec<u8>,
    summary: Summary,
}

impl Encoder {
    pub(super) fn new() -> Self {
        Self {
            buffer: [&MAGIC[..], &VERSION.to_le_bytes()].concat(),
            summary: Summary::default(),
        }
    }

    pub(super) fn push(&mut self, op: &WriteOp) -> Result<(), BackupError> {
        let frame = match op {
            WriteOp::Put(key, record) if record.len() > MAX_RECORD_BYTES => {
                return Err(BackupError::RecordTooLarge(*key));
            }
            WriteOp::Put(key, record) => Frame::Put(key.journal, key.keyspace, key.index, record),
            WriteOp::DeleteRange(keys) => {
                let first = keys.start();
                let last = keys.end();
                Frame::Delete(first.journal, first.keyspace, first.index, last.index)
            }
        };

        self.push_frame(&frame);
        Ok(())
    }

    pub(super) fn push_end(&mut self, current_logs: BTreeSet<String>) {
        self.push_frame(&Frame::End(current_logs));
    }

    fn push_frame(&mut self, frame: &Frame<'_>) {
        encode_frame(frame, &mut self.summary.info.checksum, &mut self.buffer);
        self.summary.observe(frame);
    }

    /// Returns the bytes that were encoded since the last call.
    pub(super) fn take(&mut self) -> Vec<u8> {
        self.summary.info.bytes += self.buffer.len() as u64;
        std::mem::take(&mut self.buffer)
    }

    pub(super) fn into_info(self) -> BackupInfo {
        self.summary.info
    }
}

/// Decodes and verifies a backup, one frame at a time.
pub(super) struct Decoder<'a> {
    frames: FrameReader<'a>,
    summary: Summary,
}

impl<'a> Decoder<'a> {
    /// Reads the start of a backup, and checks its format.
    pub(super) fn new(reader: &'a mut dyn Read) -> Result<Self, BackupError> {
        Ok(Self {
            frames: FrameReader::new(reader, MAGIC, 1..=VERSION)?,
            summary: Summary::default(),
        })
    }

    /// Returns the next change, or `None` at the end of the backup.
    pub(super) fn next_op(&mut self) -> Result<Option<WriteOp>, BackupError> {
        let offset = self.frames.offset;
        let corrupt = |reason| BackupError::Corrupt { offset, reason };

        let body = self.frames.next_body()?;
        self.summary.info.bytes = self.frames.offset;
        self.summary.info.checksum = self.frames.checksum;

        let frame: Frame<'_> =
            postcard::from_bytes(&body).map_err(|_| corrupt("it does not decode"))?;
        self.summary.observe(&frame);

        let key = |journal, keyspace, index| RecordKey {
            journal,
            keyspace,
            index,
        };

        match frame {
            Frame::Put(0, ..) | Frame::Delete(0, ..) => Err(corrupt("its journal ID is reserved")),
            Frame::Put(journal, keyspace, index, record) => {
                let key = key(journal, keyspace, index);
                Ok(Some(WriteOp::Put(key, record.to_vec())))
            }
            Frame::Delete(_, _, first, last) if first > last => Err(corrupt("its range is empty")),
            Frame::Delete(journal, keyspace, first, last) => {
                let keys = key(journal, keyspace, first)..=key(journal, keyspace, last);
                Ok(Some(WriteOp::DeleteRange(keys)))
            }
            Frame::End(_) => self.frames.check_end(offset).map(|()| None),
        }
    }
}

/// Reads a whole backup, checks that it is complete and undamaged, and returns its summary.
///
/// It blocks the calling thread, and holds one record at a time in memory. The checksums detect
/// accidental damage, not tampering.
///
/// # Errors
///
/// Returns [`BackupError::Truncated`] or [`BackupError::Corrupt`] with the position of the damage,
/// [`BackupError::NotABackup`], [`BackupError::UnsupportedVersion`] or [`BackupError::Io`].
pub fn verify(mut backup: impl Read) -> Result<BackupInfo, BackupError> {
    let mut decoder = Decoder::new(&mut backup)?;
    while decoder.next_op()?.is_some() {}
    Ok(decoder.summary.info)
}
