//! [`Log`]: the segment files and the manifest, as one sequence of sectors.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;
use std::ops::Range;

use super::directory::Directory;
use super::frame::{self, Op, PAYLOAD, SECTOR};
use super::index::Location;
use super::manifest::{MANIFEST, MAX_SECTOR, Manifest};
use crate::journal::storage::StorageError;

/// The number of sectors (256 KiB) by which a segment is extended with zeros. Overwriting them
/// changes no file metadata, which makes a sync much faster than after an append. Each extension
/// delays one commit, so it is small.
const PREALLOCATION: u64 = 512;

/// The size of a frame, in sectors (64 KiB), from which writing its space twice costs more than it
/// saves.
const LARGE_FRAME: u64 = 128;

/// Returns the file name of the segment that starts at sector `first`.
pub(super) fn segment_name(first: u64) -> String {
    format!("{first:016x}.segment")
}

pub(super) fn parse_segment_name(name: &str) -> Option<u64> {
    let first = u64::from_str_radix(name.strip_suffix(".segment")?, 16).ok()?;
    (first < MAX_SECTOR && name == segment_name(first)).then_some(first)
}

pub(super) const fn bytes(sectors: u64) -> u64 {
    sectors * SECTOR as u64
}

/// The files of a storage. Positions are sector numbers.
#[derive(Debug)]
pub(super) struct Log {
    pub(super) directory: Box<dyn Directory>,
    /// The first sector of each segment.
    pub(super) segments: BTreeSet<u64>,
    /// The number of sectors after which a new segment begins.
    pub(super) segment_sectors: u64,
    /// The end of the last frame.
    pub(super) end: u64,
    /// The end of the newest segment's file.
    pub(super) allocated: u64,
}

impl Log {
    /// Runs `operation` on `file`. An error names the file and the `action`.
    pub(super) fn io<T>(
        &mut self,
        action: &str,
        file: &str,
        operation: impl FnOnce(&mut dyn Directory, &str) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        operation(&mut *self.directory, file).map_err(|error| {
            let path = self.directory.path().join(file);
            let message = format!("cannot {action} {}: {error}", path.display());
            StorageError::new(message).with_source(error)
        })
    }

    pub(super) fn corrupt_file(&self, file: &str, offset: u64, why: impl Display) -> StorageError {
        let path = self.directory.path().join(file);
        let message = format!("{} is corrupt at offset {offset}: {why}", path.display());
        StorageError::new(message).with_source(io::Error::from(io::ErrorKind::InvalidData))
    }

    pub(super) fn corrupt(&self, sector: u64, why: impl Display) -> StorageError {
        let segment = self.segment_of(sector);
        self.corrupt_file(&segment_name(segment), bytes(sector - segment), why)
    }

    pub(super) fn segment_of(&self, sector: u64) -> u64 {
        let segment = self.segments.range(..=sector).next_back();
        segment.copied().unwrap_or(sector)
    }

    /// Returns the sectors of the segment that contains `sector`, unless it is the newest.
    pub(super) fn sealed_segment(&self, sector: u64) -> Option<Range<u64>> {
        let next = self.segments.range(sector + 1..).next()?;
        Some(self.segment_of(sector)..*next)
    }

    pub(super) fn oldest_sealed(&self) -> Option<Range<u64>> {
        self.sealed_segment(self.first())
    }

    pub(super) fn first(&self) -> u64 {
        self.segments.first().copied().unwrap_or(self.end)
    }

    /// Reads `sectors`, which are in one segment, without verifying them.
    pub(super) fn read_sectors(&mut self, sectors: Range<u64>) -> Result<Vec<u8>, StorageError> {
        let segment = self.segment_of(sectors.start);
        let mut buffer = vec![0; bytes(sectors.end - sectors.start) as usize];
        self.io("read", &segment_name(segment), |directory, file| {
            directory.read(file, bytes(sectors.start - segment), &mut buffer)
        })?;

        Ok(buffer)
    }

    /// Returns the payloads of `sectors`, or the number of the first one that is not intact.
    fn read_payloads(&mut self, sectors: Range<u64>) -> Result<Result<Vec<u8>, u64>, StorageError> {
        let mut buffer = self.read_sectors(sectors.clone())?;
        let count = buffer.len() / SECTOR;

        for (slot, number) in sectors.enumerate() {
            if !frame::is_intact(number, &buffer[slot * SECTOR..][..SECTOR]) {
                return Ok(Err(number));
            }
            buffer.copy_within(slot * SECTOR..slot * SECTOR + PAYLOAD, slot * PAYLOAD);
        }

        buffer.truncate(count * PAYLOAD);
        Ok(Ok(buffer))
    }

    pub(super) fn read_record(&mut self, location: Location) -> Result<Vec<u8>, StorageError> {
        if location.length == 0 {
            return Ok(Vec::new());
        }

        let first = location.position / PAYLOAD as u64;
        let skipped = (location.position % PAYLOAD as u64) as usize;
        let end = skipped + location.length;

        let payloads = self
            .read_payloads(first..first + frame::sector_count(end))?
            .map_err(|sector| self.corrupt(sector, "the checksum does not match"))?;

        // A copy, so that a small record does not keep the memory of whole sectors.
        Ok(payloads[skipped..end].to_vec())
    }

    /// Reads the frame at the start of `sectors`. Returns its operations and its end, or else the
    /// first of its sectors that is damaged, unwritten or beyond `sectors`.
    pub(super) fn read_frame(
        &mut self,
        sectors: Range<u64>,
    ) -> Result<Result<(Vec<Op>, u64), u64>, StorageError> {
        let first = sectors.start;
        let mut frame = match self.read_payloads(first..first + 1)? {
            Ok(payload) => payload,
            Err(sector) => return Ok(Err(sector)),
        };

        let malformed = |log: &Self| log.corrupt(first, "the commit is malformed");
        let length = frame::length(&frame).ok_or_else(|| malformed(self))?;
        let end = first + frame::sector_count(length);
        if end > sectors.end {
            return Ok(Err(sectors.end));
        }

        if end > first + 1 {
            frame = match self.read_payloads(first..end)? {
                Ok(payloads) => payloads,
                Err(sector) => return Ok(Err(sector)),
            };
        }

        let ops = frame::decode(&frame[..length]).ok_or_else(|| malformed(self))?;
        Ok(Ok((ops, end)))
    }

    /// Durably appends `frame`. Returns its segment and its first sector.
    pub(super) fn append(&mut self, frame: &[u8]) -> Result<(u64, u64), StorageError> {
        let first = self.end;
        let segment = match self.segments.last() {
            Some(&newest) if first - newest < self.segment_sectors => newest,
            _ => self.create_segment()?,
        };
        let file = segment_name(segment);

        let count = frame::sector_count(frame.len());
        let mut sectors = frame::to_sectors(first, frame);
        if first + count > self.allocated {
            let zeros = if count < LARGE_FRAME {
                PREALLOCATION
            } else {
                0
            };
            let limit = segment + self.segment_sectors;
            self.allocated = (first + count + zeros).min(limit).max(first + count);
            sectors.resize(bytes(self.allocated - first) as usize, 0);
        }

        self.io("write", &file, |directory, file| {
            directory.write(file, bytes(first - segment), &sectors)
        })?;
        self.sync(&file)?;

        self.end += count;
        self.write_manifest()?;

        Ok((segment, first))
    }

    /// Ends the newest segment early, so that it can be deleted.
    pub(super) fn seal(&mut self) -> Result<(), StorageError> {
        let has_frames = self.segments.last().is_some_and(|first| *first < self.end);
        if has_frames {
            self.create_segment()?;
        }
        Ok(())
    }

    fn create_segment(&mut self) -> Result<u64, StorageError> {
        self.io("create", &segment_name(self.end), |directory, file| {
            directory.create(file)?;
            directory.sync_directory()
        })?;

        self.segments.insert(self.end);
        self.allocated = self.end;
        Ok(self.end)
    }

    /// Deletes the oldest segment, which must be sealed and have no live record.
    pub(super) fn remove_oldest(&mut self) -> Result<(), StorageError> {
        debug_assert!(self.segments.len() > 1, "the oldest segment is not sealed");

        let oldest = self.first();
        self.segments.remove(&oldest);

        // The manifest is synced first. Otherwise, recovery could take the segment for lost.
        self.write_manifest()?;
        self.sync(MANIFEST)?;
        self.remove(oldest)
    }

    pub(super) fn remove(&mut self, segment: u64) -> Result<(), StorageError> {
        self.io("delete", &segment_name(segment), |directory, file| {
            directory.remove(file)
        })
    }

    pub(super) fn write_manifest(&mut self) -> Result<(), StorageError> {
        let first = self.first();
        let synced = self.end;
        self.io("write", MANIFEST, |directory, file| {
            directory.write(file, 0, &Manifest { first, synced }.encode())
        })
    }

    pub(super) fn sync(&mut self, file: &str) -> Result<(), StorageError> {
        self.io("sync", file, |directory, file| directory.sync(file))
    }
}
