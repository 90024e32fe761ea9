//! The framing of backups and exports.
//!
//! A file is eight magic bytes, the format version and a sequence of frames. A frame is the length
//! of its body, a CRC-32C of the length, the body, and a CRC-32C of all bodies so far, which also
//! detects lost and reordered frames. Integers outside the bodies are little-endian `u32`s.

use std::io::{BufReader, Read};
use std::ops::RangeInclusive;

use crc32c::{crc32c, crc32c_append};
use serde::Serialize;

use super::error::BackupError;

/// The maximum size of a record. It is far above the size of a Raft write or a snapshot chunk.
pub(super) const MAX_RECORD_BYTES: usize = 1 << 30;

/// The maximum size of a frame's body: a record with its key.
const MAX_FRAME_BYTES: usize = MAX_RECORD_BYTES + 64;

/// Appends `frame` to `buffer`, and advances the `checksum` of all bodies.
pub(super) fn encode_frame(frame: &impl Serialize, checksum: &mut u32, buffer: &mut Vec<u8>) {
    let body = postcard::to_vec(frame).expect("frames are serializable");
    let length = (body.len() as u32).to_le_bytes();
    *checksum = crc32c_append(*checksum, &body);

    buffer.extend_from_slice(&length);
    buffer.extend(crc32c(&length).to_le_bytes());
    buffer.extend_from_slice(&body);
    buffer.extend(checksum.to_le_bytes());
}

/// Reads and verifies one frame at a time.
pub(super) struct FrameReader<'a> {
    reader: BufReader<&'a mut dyn Read>,
    pub(super) version: u32,
    /// The number of bytes that have been read.
    pub(super) offset: u64,
    pub(super) checksum: u32,
}

impl<'a> FrameReader<'a> {
    /// Reads the start of a file, and checks its format.
    pub(super) fn new(
        reader: &'a mut dyn Read,
        magic: &[u8],
        versions: RangeInclusive<u32>,
    ) -> Result<Self, BackupError> {
        let mut this = Self {
            reader: BufReader::new(reader),
            version: 0,
            offset: 0,
            checksum: 0,
        };

        if this.read(magic.len())? != magic {
            return Err(BackupError::NotABackup);
        }

        match this.read_u32()? {
            version if versions.contains(&version) => Ok(Self { version, ..this }),
            found => Err(BackupError::UnsupportedVersion(found)),
        }
    }

    /// Reads `length` bytes. The buffer grows only as they arrive, whatever `length` claims.
    fn read(&mut self, length: usize) -> Result<Vec<u8>, BackupError> {
        let mut bytes = Vec::new();
        let mut reader = self.reader.by_ref().take(length as u64);
        self.offset += reader.read_to_end(&mut bytes)? as u64;

        if bytes.len() != length {
            return Err(BackupError::Truncated {
                offset: self.offset,
            });
        }

        Ok(bytes)
    }

    fn read_u32(&mut self) -> Result<u32, BackupError> {
        let bytes = self.read(4)?.try_into();
        Ok(u32::from_le_bytes(bytes.expect("four bytes were read")))
    }

    pub(super) fn next_body(&mut self) -> Result<Vec<u8>, BackupError> {
        let offset = self.offset;
        let corrupt = |reason| BackupError::Corrupt { offset, reason };

        let length = self.read_u32()?;
        if self.read_u32()? != crc32c(&length.to_le_bytes()) {
            return Err(corrupt("the checksum of its length does not match"));
        }
        if length as usize > MAX_FRAME_BYTES {
            return Err(corrupt("it is longer than the limit of 1 GiB"));
        }

        let body = self.read(length as usize)?;
        self.checksum = crc32c_append(self.checksum, &body);
        if self.read_u32()? != self.checksum {
            return Err(corrupt("its checksum does not match"));
        }

        Ok(body)
    }

    /// Fails unless the input ends after the last frame, which began at `offset`.
    pub(super) fn check_end(&mut self, offset: u64) -> Result<(), BackupError> {
        let reason = "it is the last one, but more bytes follow it";
        match self.read(1) {
            Err(BackupError::Truncated { .. }) => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err(BackupError::Corrupt { offset, reason }),
        }
    }
}
