//! [`Manifest`]: the bounds of the log.

use super::frame::{self, SECTOR};

/// The name of the file. It has one sector, so it is overwritten atomically.
pub(super) const MANIFEST: &str = "manifest";

/// The start of the file, which names the format.
const MAGIC: &[u8] = b"greenroom wal 1\n";

/// A limit on sector numbers that keeps byte positions from overflowing. It allows 2 EiB of writes.
pub(super) const MAX_SECTOR: u64 = 1 << 52;

/// The sectors that the log must contain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Manifest {
    /// The first sector of the oldest segment. It is synced before older segments are deleted.
    pub(super) first: u64,
    /// A sector up to which the log is durable. It is written before each commit is acknowledged,
    /// but synced only occasionally, so it can lag after a power loss.
    pub(super) synced: u64,
}

impl Manifest {
    pub(super) fn encode(self) -> Vec<u8> {
        let fields = [MAGIC, &self.first.to_le_bytes(), &self.synced.to_le_bytes()];
        frame::to_sectors(0, &fields.concat())
    }

    /// Decodes `sector`, or returns why it is invalid.
    pub(super) fn decode(sector: &[u8; SECTOR]) -> Result<Self, &'static str> {
        if !frame::is_intact(0, sector) {
            return Err("the checksum does not match");
        }

        let fields = sector.strip_prefix(MAGIC).map(|rest| rest.as_chunks().0);
        let Some(&[first, synced, ..]) = fields else {
            return Err("the format is unknown, and may be that of a newer release");
        };

        let first = u64::from_le_bytes(first);
        let synced = u64::from_le_bytes(synced);
        if first > synced || synced >= MAX_SECTOR {
            return Err("the bounds of the log are invalid");
        }

        Ok(Self { first, synced })
    }
}
