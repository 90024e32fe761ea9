//! Recovery: verifies the log, rebuilds the index and discards a torn commit.
//!
//! # Design
//!
//! A torn commit was never acknowledged and must be discarded, but discarding a damaged one would
//! lose acknowledged data (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage",
//! FAST 2018). An incomplete frame counts as torn only if a crash explains all of it:
//!
//! - It is in the newest segment, and the manifest does not record it as synced.
//! - Each sector from its start on is either unwritten, or an intact part of that frame. A later
//!   frame would prove that this one was synced.
//!
//! Anything else is corruption. No file is changed then, so every later attempt fails too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use greenroom_resilience::logging;

use super::directory::{Access, Directory};
use super::frame::{self, SECTOR};
use super::index::Index;
use super::log::{Log, bytes, parse_segment_name, segment_name};
use super::manifest::{MANIFEST, Manifest};
use crate::journal::storage::StorageError;

/// The number of sectors (1 MiB) that are held in memory at once.
const READ_SECTORS: u64 = 2048;

/// Opens the log in `directory`. With read-only access, it changes no file.
pub(super) fn recover(
    directory: Box<dyn Directory>,
    segment_sectors: u64,
    access: Access,
) -> Result<(Log, Index), StorageError> {
    let mut log = Log {
        directory,
        segments: BTreeSet::new(),
        segment_sectors,
        end: 0,
        allocated: 0,
    };

    let files = log.io("list", "", |directory, _| directory.list())?;
    let manifest_length = files
        .iter()
        .find(|(name, _)| name == MANIFEST)
        .map(|(_, length)| *length);
    let mut segments: BTreeMap<u64, u64> = files
        .iter()
        .filter_map(|(name, length)| {
            let first = parse_segment_name(name)?;
            Some((first, first + length / SECTOR as u64))
        })
        .collect();

    let manifest = match read_manifest(&mut log, manifest_length)? {
        Some(manifest) => manifest,
        None if segments.is_empty() => Manifest::default(),
        None => return Err(log.corrupt_file(MANIFEST, 0, "it is missing or empty")),
    };

    // A crash can leave segments behind that the manifest no longer includes.
    let current = segments.split_off(&manifest.first);
    let obsolete = segments;
    let index = replay(&mut log, manifest, current)?;

    if access == Access::ReadWrite {
        if manifest_length.is_none() {
            log.io("create", MANIFEST, |directory, file| directory.create(file))?;
        }

        persist_tail(&mut log, manifest.synced)?;
        log.io("sync", "", |directory, _| directory.sync_directory())?;
        log.write_manifest()?;
        log.sync(MANIFEST)?;

        for segment in obsolete.into_keys() {
            log.remove(segment)?;
        }
    }

    Ok((log, index))
}

/// Returns `None` if the manifest, whose file has `length` bytes, was never written.
fn read_manifest(log: &mut Log, length: Option<u64>) -> Result<Option<Manifest>, StorageError> {
    let mut sector = [0; SECTOR];
    match length {
        None | Some(0) => {}
        Some(length) if length < SECTOR as u64 => {
            return Err(log.corrupt_file(MANIFEST, length, "the file ends there"));
        }
        Some(_) => log.io("read", MANIFEST, |directory, file| {
            directory.read(file, 0, &mut sector)
        })?,
    }

    if frame::is_unwritten(&sector) {
        return Ok(None);
    }

    Manifest::decode(&sector)
        .map(Some)
        .map_err(|why| log.corrupt_file(MANIFEST, 0, why))
}

/// Reads all frames. `segments` maps the first sector of each file to its end.
fn replay(
    log: &mut Log,
    manifest: Manifest,
    segments: BTreeMap<u64, u64>,
) -> Result<Index, StorageError> {
    let mut index = Index::default();
    log.end = manifest.first;

    let mut segments = segments.into_iter().peekable();
    while let Some((segment, file_end)) = segments.next() {
        if segment != log.end {
            return Err(missing_data(log));
        }

        log.segments.insert(segment);
        log.allocated = file_end;

        let next = segments.peek().map(|(next, _)| *next);
        let limit = next.map_or(file_end, |next| next.min(file_end));
        while log.end < limit {
            match log.read_frame(log.end..limit)? {
                Ok((ops, end)) => {
                    index.apply(segment, log.end, ops);
                    log.end = end;
                }
                Err(sector) if next.is_some() || log.end < manifest.synced => {
                    let why = if sector == limit {
                        "the file ends within an acknowledged commit"
                    } else {
                        "the checksum of an acknowledged commit does not match"
                    };
                    return Err(log.corrupt(sector, why));
                }
                Err(sector) => {
                    check_torn(log, sector)?;
                    break;
                }
            }
        }
    }

    if log.end < manifest.synced {
        return Err(missing_data(log));
    }

    Ok(index)
}

/// Returns the error for a log that should continue at `log.end`.
fn missing_data(log: &Log) -> StorageError {
    let next = segment_name(log.end);
    if log.segment_of(log.end) == log.end {
        return log.corrupt_file(&next, 0, "the file is missing or empty");
    }

    let why = format!("acknowledged commits are missing: it is truncated, or {next} is lost");
    log.corrupt(log.end, why)
}

/// Checks that the rest of the newest segment holds at most a torn frame. `missing` is the first
/// sector that the frame lacks.
fn check_torn(log: &mut Log, missing: u64) -> Result<(), StorageError> {
    let mut is_torn = false;
    for part in parts(log.end..log.allocated) {
        let sectors = log.read_sectors(part.clone())?;
        for (number, sector) in part.zip(sectors.chunks(SECTOR)) {
            if frame::is_unwritten(sector) {
                continue;
            }
            if !frame::is_intact(number, sector) {
                return Err(log.corrupt(number, "the checksum does not match"));
            }
            if !frame::belongs_to(log.end, sector) {
                return Err(log.corrupt(missing, "an acknowledged commit is zeroed"));
            }

            is_torn = true;
        }
    }

    if is_torn {
        let directory = log.directory.path().display();
        logging::warn!(%directory, "discarding a journal write that a crash has interrupted");
    }

    Ok(())
}

/// Removes a torn frame, whose sectors would otherwise mix with those of the next one, and makes
/// the frames after sector `synced` durable.
fn persist_tail(log: &mut Log, synced: u64) -> Result<(), StorageError> {
    let Some(&segment) = log.segments.last() else {
        return Ok(());
    };

    let file = segment_name(segment);
    let length = bytes(log.end - segment);

    // After a failed sync, Linux keeps the data in its cache but never writes it again.
    for part in parts(synced.max(segment)..log.end) {
        let sectors = log.read_sectors(part.clone())?;
        log.io("write", &file, |directory, file| {
            directory.write(file, bytes(part.start - segment), &sectors)
        })?;
    }

    log.io("truncate", &file, |directory, file| {
        directory.truncate(file, length)
    })?;
    log.allocated = log.end;

    log.sync(&file)
}

/// Splits `sectors` into ranges of at most [`READ_SECTORS`].
fn parts(sectors: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = sectors.end;
    sectors
        .step_by(READ_SECTORS as usize)
        .map(move |start| start..end.min(start + READ_SECTORS))
}
