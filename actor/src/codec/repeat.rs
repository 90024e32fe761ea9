//! Compares a stored value with one that a later or an earlier release has encoded.

use std::collections::BTreeSet;
use std::iter;

use minicbor::Decoder;
use minicbor::data::Type;
use serde::Serialize;

use super::{CodecError, canonical};

/// Returns whether the record `new` has the same value as `stored`, once `decode` has converted
/// both to the type of this release.
///
/// # Errors
///
/// Fails if the records differ and one does not decode, as `stored` may after a rollback. Either
/// answer could then be wrong.
pub fn is_repeat<T: Serialize>(
    stored: &[u8],
    new: &[u8],
    decode: &dyn Fn(&[u8]) -> Result<T, CodecError>,
) -> Result<bool, CodecError> {
    if stored == new {
        return Ok(true);
    }

    let converted = |record| canonical(&decode(record)?);
    let later = converted(new)?;
    let earlier =
        converted(stored).map_err(|error| error.in_record("the earlier request with this ID"))?;

    Ok(is_same(stored, &earlier, &later))
}

/// Compares the canonical form `earlier` of the record `stored` with `later`.
fn is_same(stored: &[u8], earlier: &[u8], later: &[u8]) -> bool {
    let stored_f32s: BTreeSet<_> = items(stored)
        .filter_map(|item| Decoder::new(item).f32().ok())
        .map(|float| f64::from(float).to_bits())
        .collect();

    // A field that has become an `f64` gets digits that the stored `f32` has lost.
    let is_widened = |earlier: &[u8], later: &[u8]| {
        let [earlier, later] = [earlier, later].map(|item| Decoder::new(item).f64().ok());
        let (Some(earlier), Some(later)) = (earlier, later) else {
            return false;
        };

        let rounded = f64::from(later as f32).to_bits();
        rounded == earlier.to_bits() && stored_f32s.contains(&rounded)
    };

    earlier.len() == later.len()
        && items(earlier)
            .zip(items(later))
            .all(|(earlier, later)| earlier == later || is_widened(earlier, later))
}

/// Splits `cbor` into its scalars and the heads of its containers.
fn items(cbor: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut decoder = Decoder::new(cbor);
    iter::from_fn(move || {
        let start = decoder.position();
        match decoder.datatype().ok()? {
            Type::Array | Type::ArrayIndef => decoder.array().map(drop).ok()?,
            Type::Map | Type::MapIndef => decoder.map().map(drop).ok()?,
            Type::Tag => decoder.tag().map(drop).ok()?,
            Type::Break => decoder.set_position(start + 1),
            _ => decoder.skip().ok()?,
        }

        Some(&cbor[start..decoder.position()])
    })
}
