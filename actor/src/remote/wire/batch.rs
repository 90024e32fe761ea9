//! Bundles: messages to one actor that travel in one parcel.

use super::MessageMetadata;
use crate::remote::flow_control::{Credit, MAX_WINDOW};

/// The most bytes that stand before a message: three numbers of 64 bits, and a few cases.
pub(in crate::remote) const MAX_ENTRY_HEADER_SIZE: usize = 40;

/// One message of a bundle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::remote) struct BatchEntry<'a> {
    pub(in crate::remote) metadata: Option<MessageMetadata>,
    pub(in crate::remote) body: &'a [u8],
}

impl BatchEntry<'_> {
    /// Puts it behind those that are in a bundle, and says how many bytes that takes.
    pub(in crate::remote) fn encode(&self, batch: &mut Vec<u8>) -> u64 {
        let start = batch.len();
        batch.reserve(MAX_ENTRY_HEADER_SIZE + self.body.len());
        let entry_header = postcard::to_io(&(&self.metadata, self.body.len()), &mut *batch);
        entry_header.expect("memory takes all");
        batch.extend_from_slice(self.body);
        (batch.len() - start) as u64
    }
}

/// The messages of a bundle, up to the first that is none, each with the bytes that it takes.
pub(in crate::remote) fn decode_batch(
    mut batch: &[u8],
) -> impl Iterator<Item = (BatchEntry<'_>, u64)> {
    std::iter::from_fn(move || {
        let (metadata, rest) = match batch {
            // A plain tell, as most are.
            [0, rest @ ..] => (None, rest),
            _ => postcard::take_from_bytes(batch).ok()?,
        };
        let (body, rest) = postcard::take_from_bytes(rest).ok()?;
        let size = batch.len() - rest.len();
        batch = rest;
        Some((BatchEntry { metadata, body }, size as u64))
    })
}

/// How much is in a bundle, if it is one: messages and nothing else, at least one, and no more than
/// an actor can have places.
pub(in crate::remote) fn measure_batch(batch: &[u8]) -> Option<Credit> {
    let mut total = Credit::ZERO;
    for (_, size) in decode_batch(batch).take(MAX_WINDOW as usize) {
        total.add_message(size);
    }
    (total.messages > 0 && total.bytes == batch.len() as u64).then_some(total)
}
