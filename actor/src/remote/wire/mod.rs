//! What travels between nodes, as bytes; `docs/wire.md` describes them to others.

mod bundle;
mod codec;
mod parcel;

pub(super) use bundle::{PREFIX, Packed, measure, unpack};
pub(super) use codec::{decode, encode};
pub(super) use parcel::{Beside, Handle, Head, Held, Parcel, Returned, Stop, To};

#[cfg(test)]
mod tests;
