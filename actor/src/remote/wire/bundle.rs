//! Bundles: messages to one actor that travel in one parcel.

use super::Beside;
use crate::remote::link::flow::{Amount, MOST};

/// The most bytes that stand before a message: three numbers of 64 bits, and a few cases.
pub(in crate::remote) const PREFIX: usize = 40;

/// One message of a bundle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::remote) struct Packed<'a> {
    pub(in crate::remote) beside: Option<Beside>,
    pub(in crate::remote) body: &'a [u8],
}

impl Packed<'_> {
    /// Puts it behind those that are in a bundle, and says how many bytes that takes.
    pub(in crate::remote) fn pack(&self, bundle: &mut Vec<u8>) -> u64 {
        let before = bundle.len();
        bundle.reserve(PREFIX + self.body.len());
        let prefix = postcard::to_io(&(&self.beside, self.body.len()), &mut *bundle);
        prefix.expect("memory takes all");
        bundle.extend_from_slice(self.body);
        (bundle.len() - before) as u64
    }
}

/// The messages of a bundle, up to the first that is none, each with the bytes that it takes.
pub(in crate::remote) fn unpack(mut bundle: &[u8]) -> impl Iterator<Item = (Packed<'_>, u64)> {
    std::iter::from_fn(move || {
        let (beside, rest) = match bundle {
            // A plain tell, as most are.
            [0, rest @ ..] => (None, rest),
            _ => postcard::take_from_bytes(bundle).ok()?,
        };
        let (body, rest) = postcard::take_from_bytes(rest).ok()?;
        let size = bundle.len() - rest.len();
        bundle = rest;
        Some((Packed { beside, body }, size as u64))
    })
}

/// How much is in a bundle, if it is one: messages and nothing else, at least one, and no more than
/// an actor can have places.
pub(in crate::remote) fn measure(bundle: &[u8]) -> Option<Amount> {
    let mut amount = Amount::NONE;
    for (_, size) in unpack(bundle).take(MOST as usize) {
        amount.add(size);
    }
    (amount.messages > 0 && amount.bytes == bundle.len() as u64).then_some(amount)
}
