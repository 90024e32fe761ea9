//! Compares a stored value with one that a later or an earlier release has encoded.

use minicbor::Decoder;
use minicbor::data::Type;
use serde::Serialize;

use super::{CodecError, Mode, serialize};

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
    // A field that has become an `f64` gets digits that the stored `f32` has lost.
    let mode = match count_f32(stored) > count_f32(new) {
        true => Mode::CanonicalF32,
        false => Mode::Canonical,
    };
    let canonical = |record| {
        let mut bytes = Vec::new();
        serialize(&decode(record)?, mode, &mut bytes).map(|()| bytes)
    };
    let new = canonical(new)?;
    let stored = canonical(stored).map_err(|it| it.in_record("the earlier request with this ID"));
    Ok(stored? == new)
}

fn count_f32(record: &[u8]) -> usize {
    let (mut cbor, mut count) = (Decoder::new(record), 0);
    while let Ok(kind) = cbor.datatype() {
        count += usize::from(kind == Type::F32);
        let is_read = match kind {
            Type::Array | Type::ArrayIndef => cbor.array().is_ok(),
            Type::Map | Type::MapIndef => cbor.map().is_ok(),
            Type::Tag => cbor.tag().is_ok(),
            Type::Break => {
                cbor.set_position(cbor.position() + 1);
                true
            }
            _ => cbor.skip().is_ok(),
        };
        if !is_read {
            break;
        }
    }
    count
}
