//! [`Part`]: an item within an encoded value, which can be changed without knowing its type.

use std::ops::Range;

use minicbor::Decoder;
use minicbor::data::Type;
use minicbor::decode::Error;

use super::cbor;

#[derive(Clone, Default)]
pub(super) struct Part<'a> {
    whole: &'a [u8],
    range: Range<usize>,
    /// Its position, such as `.items[0].price`. It is empty for the whole value.
    pub(super) path: String,
    /// The path without the indexes, which are arbitrary in a hash set.
    pub(super) pattern: String,
    /// Whether it is neither an array nor a map.
    pub(super) is_scalar: bool,
    entry: Option<Entry>,
}

/// The position of a part in its map.
#[derive(Clone)]
struct Entry {
    header: Range<usize>,
    /// The number of entries, if the header has it.
    len: Option<u64>,
    key: Range<usize>,
}

/// Returns `value` itself, and all elements and fields in it.
pub(super) fn of(value: &[u8]) -> Vec<Part<'_>> {
    let whole = Part {
        whole: value,
        ..Part::default()
    };

    // Only a sample in a damaged file is invalid, and its decoder reports that.
    collect(&mut Decoder::new(value), whole).unwrap_or_default()
}

fn collect<'a>(cbor: &mut Decoder<'a>, mut part: Part<'a>) -> Result<Vec<Part<'a>>, Error> {
    let start = cbor.position();
    while cbor.datatype()? == Type::Tag {
        cbor.tag()?;
    }

    let header_start = cbor.position();
    let kind = cbor.datatype()?;
    let is_map = matches!(kind, Type::Map | Type::MapIndef);
    let len = match kind {
        _ if is_map => cbor.map()?,
        Type::Array | Type::ArrayIndef => cbor.array()?,
        _ => {
            cbor.skip()?;
            part.range = start..cbor.position();
            part.is_scalar = true;
            return Ok(vec![part]);
        }
    };
    let header = header_start..cbor.position();

    let mut parts = Vec::new();
    for index in 0..len.unwrap_or(u64::MAX) {
        if cbor.datatype()? == Type::Break {
            cbor.set_position(cbor.position() + 1);
            break;
        }

        let child = if is_map {
            let key_start = cbor.position();
            cbor.skip()?;
            part.field(Entry {
                header: header.clone(),
                len,
                key: key_start..cbor.position(),
            })
        } else {
            part.element(index)
        };
        parts.extend(collect(cbor, child)?);
    }

    part.range = start..cbor.position();
    parts.insert(0, part);
    Ok(parts)
}

impl<'a> Part<'a> {
    fn element(&self, index: u64) -> Self {
        Self {
            whole: self.whole,
            path: format!("{}[{index}]", self.path),
            pattern: format!("{}[]", self.pattern),
            ..Self::default()
        }
    }

    fn field(&self, entry: Entry) -> Self {
        let key = cbor::show(&self.whole[entry.key.clone()]);
        let name = key.trim_matches('"');

        Self {
            whole: self.whole,
            path: format!("{}.{name}", self.path),
            pattern: format!("{}.{name}", self.pattern),
            entry: Some(entry),
            ..Self::default()
        }
    }

    pub(super) fn value(&self) -> &'a [u8] {
        &self.whole[self.range.clone()]
    }

    pub(super) fn key(&self) -> Option<&'a [u8]> {
        Some(&self.whole[self.entry.as_ref()?.key.clone()])
    }

    /// Returns the whole value, with `value` in place of this part.
    pub(super) fn replaced(&self, value: &[u8]) -> Vec<u8> {
        splice(self.whole, &self.range, value)
    }

    /// Returns the whole value, with this part under `key`, if it is in a map.
    pub(super) fn renamed(&self, key: &[u8]) -> Option<Vec<u8>> {
        Some(splice(self.whole, &self.entry.as_ref()?.key, key))
    }

    /// Returns the whole value without this part, if it is in a map.
    pub(super) fn removed(&self) -> Option<Vec<u8>> {
        let entry = self.entry.as_ref()?;
        let rest = splice(self.whole, &(entry.key.start..self.range.end), &[]);

        Some(match entry.len {
            Some(len) => splice(&rest, &entry.header, &cbor::map(len as usize - 1)),
            None => rest,
        })
    }
}

fn splice(whole: &[u8], range: &Range<usize>, bytes: &[u8]) -> Vec<u8> {
    [&whole[..range.start], bytes, &whole[range.end..]].concat()
}
