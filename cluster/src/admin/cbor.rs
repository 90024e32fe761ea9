//! Converts stored records to JSON without knowing their types.

use std::fmt::Write;

use greenroom::codec::{HEADER, MAX_DEPTH};
use minicbor::Decoder;
use minicbor::data::{IanaTag, Type};
use serde_json::{Map, Value, json};

/// The deepest nesting that is converted. One level of the codec is at most two of CBOR.
const MAX_LEVELS: usize = 2 * MAX_DEPTH;

/// The most places at which a record of another format is searched for values.
const MAX_ATTEMPTS: usize = 1_000;

/// The shortest run of printable characters that is shown. Shorter ones are mostly accidental.
const MIN_STRING_LEN: usize = 3;

/// Converts a record of the codec to `{"version", "value"}`. Any other record becomes `{"hex"}`,
/// with the records of the codec that it contains in `"values"`, and its ASCII text in `"strings"`.
///
/// ```
/// let record = greenroom::codec::encode(2, &[7, 8])?;
/// let json = greenroom::unstable::admin::record_to_json(&record);
/// assert_eq!(json["value"].to_string(), "[7,8]");
/// # Ok::<(), greenroom::codec::CodecError>(())
/// ```
#[must_use]
pub fn record_to_json(bytes: &[u8]) -> Value {
    whole_record(bytes, MAX_LEVELS).unwrap_or_else(|| other_record(bytes, MAX_LEVELS))
}

fn other_record(bytes: &[u8], levels: usize) -> Value {
    let mut values = Vec::new();
    let mut rest = bytes;
    for _ in 0..MAX_ATTEMPTS {
        let Some(start) = rest
            .windows(HEADER.len())
            .position(|window| window == HEADER)
        else {
            break;
        };

        rest = &rest[start..];
        match leading_record(rest, levels) {
            Some((value, length)) => {
                values.push(value);
                rest = &rest[length..];
            }
            None => rest = &rest[1..],
        }
    }

    let strings: Vec<_> = bytes
        .split(|byte| !matches!(byte, b' '..=b'~'))
        .filter(|run| run.len() >= MIN_STRING_LEN)
        .map(String::from_utf8_lossy)
        .collect();

    json!({ "hex": hex(bytes), "strings": strings, "values": values })
}

fn whole_record(bytes: &[u8], levels: usize) -> Option<Value> {
    let (value, length) = leading_record(bytes, levels)?;
    (length == bytes.len()).then_some(value)
}

/// Returns the record at the start of `bytes`, and its length.
fn leading_record(bytes: &[u8], levels: usize) -> Option<(Value, usize)> {
    let mut decoder = Decoder::new(bytes.strip_prefix(HEADER)?);
    let version = decoder.u32().ok()?;

    let mut record = json!({ "version": version });
    record["value"] = item(&mut decoder, levels)?;
    Some((record, HEADER.len() + decoder.position()))
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

/// Converts the next data item. Numbers that JSON cannot hold become strings.
fn item(decoder: &mut Decoder<'_>, levels: usize) -> Option<Value> {
    let levels = levels.checked_sub(1)?;
    Some(match decoder.datatype().ok()? {
        Type::Null => decoder.null().map(|()| Value::Null).ok()?,
        Type::Bool => decoder.bool().ok()?.into(),
        Type::U8 | Type::U16 | Type::U32 | Type::U64 => decoder.u64().ok()?.into(),
        Type::I8 | Type::I16 | Type::I32 | Type::I64 | Type::Int => {
            let number = i128::from(decoder.int().ok()?);
            i64::try_from(number).map_or_else(|_| number.to_string().into(), Value::from)
        }
        Type::F32 | Type::F64 => match decoder.f64().ok()? {
            number if number.is_finite() => number.into(),
            number => number.to_string().into(),
        },
        Type::String => decoder.str().ok()?.into(),
        Type::Bytes => {
            let bytes = decoder.bytes().ok()?;
            match whole_record(bytes, levels) {
                Some(record) => record,
                // The entity store wraps a format of its own. A search at every level could take
                // exponential time.
                None if levels == MAX_LEVELS - 1 => other_record(bytes, levels),
                None => json!({ "hex": hex(bytes) }),
            }
        }
        Type::Array | Type::ArrayIndef => {
            let mut length = decoder.array().ok()?;
            let mut items = Vec::new();
            while has_next(decoder, &mut length)? {
                items.push(item(decoder, levels)?);
            }

            items.into()
        }
        Type::Map | Type::MapIndef => map(decoder, levels)?,
        Type::Tag => match IanaTag::try_from(decoder.tag().ok()?) {
            Ok(IanaTag::PosBignum) => bignum(decoder)?.to_string().into(),
            Ok(IanaTag::NegBignum) => format!("-{}", bignum(decoder)?.checked_add(1)?).into(),
            _ => item(decoder, levels)?,
        },
        _ => return None,
    })
}

/// Converts a map to an object, or to an array of pairs if it has a key that is not a string.
fn map(decoder: &mut Decoder<'_>, levels: usize) -> Option<Value> {
    let mut length = decoder.map().ok()?;
    let mut pairs = Vec::new();
    while has_next(decoder, &mut length)? {
        let key = item(decoder, levels)?;
        let value = item(decoder, levels)?;
        pairs.push([key, value]);
    }

    if !pairs.iter().all(|[key, _]| key.is_string()) {
        return Some(pairs.into_iter().map(Vec::from).collect());
    }

    let mut fields = Map::new();
    for [key, value] in pairs {
        fields.insert(key.as_str()?.to_owned(), value);
    }

    Some(Value::Object(fields))
}

/// Returns whether a collection has another element. `length` is `None` if a break ends it.
fn has_next(decoder: &mut Decoder<'_>, length: &mut Option<u64>) -> Option<bool> {
    match length {
        Some(0) => return Some(false),
        Some(left) => *left -= 1,
        None if decoder.datatype().ok()? == Type::Break => {
            decoder.set_position(decoder.position() + 1);
            return Some(false);
        }
        None => {}
    }

    Some(true)
}

fn bignum(decoder: &mut Decoder<'_>) -> Option<u128> {
    let mut bytes = decoder.bytes().ok()?.iter();
    bytes.try_fold(0_u128, |number, byte| {
        Some(number.checked_mul(256)? + u128::from(*byte))
    })
}
