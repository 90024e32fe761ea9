//! The stored format of a commit. All integers are little-endian.
//!
//! ```text
//! frame  = length:u64 op*                  The length includes itself.
//! op     = 1 key length:u64 record         A put.
//!        | 2 key key                       The deletion of an inclusive range.
//! key    = journal:u64 keyspace:u8 index:u64
//! sector = payload:[u8; 504] tag:u32 checksum:u32
//! ```
//!
//! A frame is split over the payloads of consecutive sectors. The tag identifies the frame, and the
//! CRC-32C also covers the sector's number. A written sector is never all zeros, whatever the
//! records contain, so each sector is either unwritten, intact or corrupt.

use std::ops::{Range, RangeInclusive};

use crc32c::crc32c_append;

use crate::journal::storage::{RecordKey, WriteOp};

/// The largest unit that all disks write atomically, in bytes.
pub(super) const SECTOR: usize = 512;

/// The bytes of a frame in each sector.
pub(super) const PAYLOAD: usize = SECTOR - 8;

/// The bytes of a put other than its record.
pub(super) const PUT_OVERHEAD: usize = 26;
/// The bytes of a deletion: its kind and two keys.
const DELETE_RANGE_SIZE: usize = 35;

const HEADER: usize = 8;
const PUT: u8 = 1;
const DELETE_RANGE: u8 = 2;

/// An operation in a frame.
pub(super) enum Op {
    /// A put, with the position of its record in the frame.
    Put(RecordKey, Range<usize>),
    DeleteRange(RangeInclusive<RecordKey>),
}

impl Op {
    pub(super) const fn put_key(&self) -> Option<RecordKey> {
        match self {
            Self::Put(key, _) => Some(*key),
            Self::DeleteRange(_) => None,
        }
    }
}

/// Returns the number of sectors that hold `length` bytes of a frame.
pub(super) const fn sector_count(length: usize) -> u64 {
    length.div_ceil(PAYLOAD) as u64
}

/// Returns the size of `op` in a frame.
pub(super) const fn op_size(op: &WriteOp) -> usize {
    match op {
        WriteOp::Put(_, record) => PUT_OVERHEAD + record.len(),
        WriteOp::DeleteRange(_) => DELETE_RANGE_SIZE,
    }
}

pub(super) fn encode(ops: Vec<WriteOp>) -> Vec<u8> {
    let length = HEADER + ops.iter().map(op_size).sum::<usize>();
    let mut frame = Vec::with_capacity(length);
    frame.extend_from_slice(&(length as u64).to_le_bytes());

    for op in ops {
        match op {
            WriteOp::Put(key, record) => {
                frame.push(PUT);
                frame.extend_from_slice(&key.to_bytes());
                frame.extend_from_slice(&(record.len() as u64).to_le_bytes());
                frame.extend_from_slice(&record);
            }
            WriteOp::DeleteRange(keys) => {
                frame.push(DELETE_RANGE);
                frame.extend_from_slice(&keys.start().to_bytes());
                frame.extend_from_slice(&keys.end().to_bytes());
            }
        }
    }

    frame
}

/// Returns the length of the frame that starts with `bytes`.
pub(super) fn length(bytes: &[u8]) -> Option<usize> {
    let length = usize::try_from(u64::from_le_bytes(*bytes.first_chunk()?)).ok()?;
    (length >= HEADER).then_some(length)
}

/// Returns the operations in `frame`, or `None` if it is malformed.
pub(super) fn decode(frame: &[u8]) -> Option<Vec<Op>> {
    let mut ops = Vec::new();
    let mut rest = frame.get(HEADER..)?;
    while let Some(kind) = rest.split_off_first() {
        let key = RecordKey::from_bytes(take(&mut rest)?);
        let op = match *kind {
            PUT => {
                let length = usize::try_from(u64::from_le_bytes(take(&mut rest)?)).ok()?;
                let start = frame.len() - rest.len();
                rest = rest.get(length..)?;
                Op::Put(key, start..start + length)
            }
            DELETE_RANGE => Op::DeleteRange(key..=RecordKey::from_bytes(take(&mut rest)?)),
            _ => return None,
        };
        ops.push(op);
    }

    Some(ops)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// Returns the tag of the frame that starts at sector `first`.
const fn tag(first: u64) -> [u8; 4] {
    // The high byte keeps a written sector from being all zeros.
    (first as u32 | 0xff00_0000).to_le_bytes()
}

fn checksum(number: u64, body: &[u8]) -> [u8; 4] {
    crc32c_append(number as u32, body).to_le_bytes()
}

/// Splits `frame` into sectors, which are numbered from `first`.
pub(super) fn to_sectors(first: u64, frame: &[u8]) -> Vec<u8> {
    let mut sectors = vec![0; frame.len().div_ceil(PAYLOAD) * SECTOR];
    let parts = sectors.chunks_mut(SECTOR).zip(frame.chunks(PAYLOAD));
    for (number, (sector, payload)) in (first..).zip(parts) {
        let (body, stored) = sector.split_at_mut(SECTOR - 4);
        body[..payload.len()].copy_from_slice(payload);
        body[PAYLOAD..].copy_from_slice(&tag(first));
        stored.copy_from_slice(&checksum(number, body));
    }

    sectors
}

/// Returns whether `sector` was written as sector `number`, and has not changed.
pub(super) fn is_intact(number: u64, sector: &[u8]) -> bool {
    let (body, stored) = sector.split_at(SECTOR - 4);
    stored == checksum(number, body) && !is_unwritten(sector)
}

pub(super) fn is_unwritten(sector: &[u8]) -> bool {
    sector == [0; SECTOR]
}

/// Returns whether an intact `sector` is part of the frame that starts at sector `first`.
pub(super) fn belongs_to(first: u64, sector: &[u8]) -> bool {
    sector[PAYLOAD..SECTOR - 4] == tag(first)
}
