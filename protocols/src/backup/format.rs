//! The format of a backup, and [`verify`].
//!
//! A backup is [`MAGIC`], the format version and a sequence of frames. A frame is the length of its
//! body, a CRC-32C of the length, the body (a postcard-encoded [`Frame`]), and a CRC-32C of all
//! bodies so far, which also detects lost and reordered frames. Integers outside the bodies are
//! little-endian `u32`s.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufReader, Read};

use crc32c::{crc32c, crc32c_append};
use serde::{Deserialize, Serialize};

use super::error::BackupError;
use crate::journal::{OWNER_KEYSPACE, RecordKey, WriteOp};

const MAGIC: &[u8; 8] = b"GRBACKUP";
pub(super) const VERSION: u32 = 2;

/// The maximum size of a record. It is far above the size of a Raft write or a snapshot chunk.
const MAX_RECORD_BYTES: usize = 1 << 30;

/// The maximum size of a frame's body: a record with its key.
const MAX_FRAME_BYTES: usize = MAX_RECORD_BYTES + 64;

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
    /// The owner of each [claimed](crate::journal::Journal::claim) journal, such as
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
            (Frame::Put(_, OWNER_KEYSPACE, 0, name), _) => self.name = Some(text(name)),
            (Frame::Put(journal, OWNER_KEYSPACE, 1, owner), Some(name))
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
        self.push_frame(&match op {
            WriteOp::Put(key, record) if record.len() > MAX_RECORD_BYTES => {
                return Err(BackupError::RecordTooLarge(*key));
            }
            WriteOp::Put(key, record) => Frame::Put(key.journal, key.keyspace, key.index, record),
            WriteOp::DeleteRange(keys) => {
                let (first, last) = (keys.start(), keys.end());
                Frame::Delete(first.journal, first.keyspace, first.index, last.index)
            }
        });
        Ok(())
    }

    pub(super) fn push_end(&mut self, current_logs: BTreeSet<String>) {
        self.push_frame(&Frame::End(current_logs));
    }

    fn push_frame(&mut self, frame: &Frame<'_>) {
        let body = postcard::to_allocvec(frame).expect("frames are serializable");
        let length = (body.len() as u32).to_le_bytes();
        let checksum = crc32c_append(self.summary.info.checksum, &body);
        self.buffer.extend_from_slice(&length);
        self.buffer.extend(crc32c(&length).to_le_bytes());
        self.buffer.extend_from_slice(&body);
        self.buffer.extend(checksum.to_le_bytes());
        self.summary.info.checksum = checksum;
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
    reader: BufReader<&'a mut dyn Read>,
    summary: Summary,
}

impl<'a> Decoder<'a> {
    /// Reads the start of a backup, and checks its format.
    pub(super) fn new(reader: &'a mut dyn Read) -> Result<Self, BackupError> {
        let mut this = Self {
            reader: BufReader::new(reader),
            summary: Summary::default(),
        };
        if this.read(MAGIC.len())? != MAGIC {
            return Err(BackupError::NotABackup);
        }
        match this.read_u32()? {
            VERSION => Ok(this),
            version => Err(BackupError::UnsupportedVersion(version)),
        }
    }

    /// Reads `length` bytes. The buffer grows only as they arrive, whatever `length` claims.
    fn read(&mut self, length: usize) -> Result<Vec<u8>, BackupError> {
        let mut bytes = Vec::new();
        let mut reader = self.reader.by_ref().take(length as u64);
        self.summary.info.bytes += reader.read_to_end(&mut bytes)? as u64;
        let offset = self.summary.info.bytes;
        match bytes.len() == length {
            true => Ok(bytes),
            false => Err(BackupError::Truncated { offset }),
        }
    }

    fn read_u32(&mut self) -> Result<u32, BackupError> {
        let bytes = self.read(4)?.try_into();
        Ok(u32::from_le_bytes(bytes.expect("four bytes were read")))
    }

    /// Returns the next change, or `None` at the end of the backup.
    pub(super) fn next_op(&mut self) -> Result<Option<WriteOp>, BackupError> {
        let offset = self.summary.info.bytes;
        let corrupt = |reason| BackupError::Corrupt { offset, reason };
        let length = self.read_u32()?;
        if self.read_u32()? != crc32c(&length.to_le_bytes()) {
            return Err(corrupt("the checksum of its length does not match"));
        }
        if length as usize > MAX_FRAME_BYTES {
            return Err(corrupt("it is longer than the limit of 1 GiB"));
        }
        let body = self.read(length as usize)?;
        self.summary.info.checksum = crc32c_append(self.summary.info.checksum, &body);
        if self.read_u32()? != self.summary.info.checksum {
            return Err(corrupt("its checksum does not match"));
        }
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
            Frame::End(_) => match self.read(1) {
                Err(BackupError::Truncated { .. }) => Ok(None),
                Err(error) => Err(error),
                Ok(_) => Err(corrupt("it is the last one, but more bytes follow it")),
            },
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
