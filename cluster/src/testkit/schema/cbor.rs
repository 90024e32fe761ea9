//! The CBOR items from which probes and samples are assembled.

use greenroom::codec;
use minicbor::Decoder;
use serde::Serialize;

pub(super) const NULL: u8 = 0xf6;

/// The tag with which the codec can mark a `Some`.
pub(super) const SOME: &[u8] = b"\xd9\xd9\xf7";

pub(super) fn item(value: impl Serialize) -> Vec<u8> {
    codec::canonical(&value).expect("a primitive is always serializable")
}

/// Returns the header of an array. It differs from an integer only in its major type.
pub(super) fn array(len: usize) -> Vec<u8> {
    let mut header = item(len);
    header[0] |= 0x80;
    header
}

/// Returns the header of a map.
pub(super) fn map(len: usize) -> Vec<u8> {
    let mut header = item(len);
    header[0] |= 0xa0;
    header
}

pub(super) fn some(value: &[u8]) -> Vec<u8> {
    // Only a value that would otherwise read as `None`, or as a marked `Some`, needs the tag.
    if value == [NULL] || value.starts_with(SOME) {
        [SOME, value].concat()
    } else {
        value.to_vec()
    }
}

/// Returns a struct, or with one field, a variant that has content.
pub(super) fn fields<'a>(fields: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Vec<u8> {
    let entries: Vec<_> = fields
        .into_iter()
        .map(|(name, value)| [&item(name), value].concat())
        .collect();
    [map(entries.len()), entries.concat()].concat()
}

/// Returns the name of the variant, if `value` has the form of an enum.
pub(super) fn variant_of(value: &[u8]) -> Option<&str> {
    // A variant with content is a map of one entry, and any other variant is only its name.
    let name = value.strip_prefix(b"\xa1").unwrap_or(value);
    Decoder::new(name).str().ok()
}

/// Returns how often `value` contains the string `text`.
pub(super) fn occurrences(value: &[u8], text: &str) -> usize {
    let text = item(text);
    value
        .windows(text.len())
        .filter(|window| *window == text)
        .count()
}

/// Returns `value` in a notation like JSON, for people to read.
pub(super) fn show(value: &[u8]) -> String {
    show_next(&mut Decoder::new(value)).unwrap_or_else(|_| "..".to_owned())
}

fn show_next(cbor: &mut Decoder<'_>) -> Result<String, minicbor::decode::Error> {
    use minicbor::data::Type;

    let kind = cbor.datatype()?;
    let is_map = matches!(kind, Type::Map | Type::MapIndef);
    let len = match kind {
        _ if is_map => cbor.map()?,
        Type::Array | Type::ArrayIndef => cbor.array()?,
        Type::Tag => return cbor.tag().and_then(|_| show_next(cbor)),
        Type::Null => return cbor.null().map(|()| "null".to_owned()),
        Type::Bool => return Ok(cbor.bool()?.to_string()),
        Type::F32 | Type::F64 => return Ok(cbor.f64()?.to_string()),
        Type::String => return Ok(format!("{:?}", cbor.str()?)),
        Type::Bytes => return Ok(format!("{:?}", cbor.bytes()?)),
        _ => return Ok(cbor.int()?.to_string()),
    };

    let mut items = Vec::new();
    while len != Some(items.len() as u64) {
        if cbor.datatype()? == Type::Break {
            cbor.set_position(cbor.position() + 1);
            break;
        }

        let first = show_next(cbor)?;
        if is_map {
            items.push(format!("{first}: {}", show_next(cbor)?));
        } else {
            items.push(first);
        }
    }

    let (open, close) = if is_map { ('{', '}') } else { ('[', ']') };
    Ok(format!("{open}{}{close}", items.join(", ")))
}
