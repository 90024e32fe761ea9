//! The wire format, which is specified in `docs/wire.md`.

mod batch;
mod codec;
mod packet;

pub(super) use batch::{BatchEntry, MAX_ENTRY_HEADER_SIZE, decode_batch, measure_batch};
pub(super) use codec::{decode, encode};
pub(super) use packet::{
    Descriptor, Destination, ExportId, Header, MessageMetadata, Packet, ReleaseCounts, StopMode,
};

#[cfg(test)]
mod tests;
