//! Events in which one value differs from all others of its type, to show which one `apply` uses.
//!
//! The checksums of `apply` in users' files depend on these values, so they must not change.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::Decoder;
use minicbor::data::Type;

use super::cbor::{NULL, item};
use super::description::{Definition, Types};
use super::parts;

/// Returns `event` with another value for each of its primitives in turn. The decoder rejects some.
pub(super) fn of(types: &Types, event: &[u8]) -> Vec<Vec<u8>> {
    let mut events = Vec::new();
    for part in parts::of(event) {
        let others = alternatives(types, part.value()).unwrap_or_default();
        events.extend(others.iter().map(|other| part.replaced(other)));
    }

    events
}

fn alternatives(types: &Types, value: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut cbor = Decoder::new(value);
    let other = match cbor.datatype().ok()? {
        Type::String => {
            let text = cbor.str().ok()?;
            return Some([other_texts(text), other_variants(types, text)].concat());
        }
        Type::Bool => item(!cbor.bool().ok()?),
        Type::F32 => item(cbor.f32().ok()? + 0.25),
        Type::F64 => item(cbor.f64().ok()? + 0.25),
        // With a tag, they are a packed sequence or a large integer.
        Type::Bytes | Type::Tag => {
            let (last, start) = value.split_last()?;
            [start, &[last ^ 1]].concat()
        }
        _ => item(i128::from(cbor.int().ok()?) + 1),
    };

    Some(vec![other])
}

/// Changes the first or the last letter or digit, so that a UUID or a date mostly remains one.
fn other_texts(text: &str) -> Vec<Vec<u8>> {
    let is_changeable = |character: char| character.is_ascii_alphanumeric();
    let positions = [text.find(is_changeable), text.rfind(is_changeable)];

    let change = |position: usize| {
        let other = match text.as_bytes()[position] {
            lowest @ (b'0' | b'a' | b'A') => lowest + 1,
            byte => byte - 1,
        };

        let mut changed = text.to_owned();
        changed.replace_range(position..=position, &char::from(other).to_string());
        item(changed)
    };

    positions.into_iter().flatten().map(change).collect()
}

/// Returns another variant without content of each enum that has the variant `name`.
fn other_variants(types: &Types, name: &str) -> Vec<Vec<u8>> {
    let mut others = Vec::new();
    for definition in types.0.values() {
        if let Definition::Enum { variants, .. } = definition
            && variants.contains_key(name)
        {
            let other = variants.iter().find(|(other, variant)| {
                *other != name && variant.content.is_none() && !variant.is_read_only
            });
            others.extend(other.map(|(other, _)| item(other)));
        }
    }

    others
}

/// Returns the paths that do not have the same value in all `events`.
pub(super) fn varied_paths<'a>(events: impl Iterator<Item = &'a Vec<u8>>) -> BTreeSet<String> {
    let mut first_values = BTreeMap::new();
    let mut varied = BTreeSet::new();
    for part in events.flat_map(|event| parts::of(event)) {
        let first = first_values
            .entry(part.path.clone())
            .or_insert_with(|| part.value());
        if *first != part.value() {
            varied.insert(part.path);
        }
    }

    varied
}

/// Returns the sets of paths that have equal primitives in `event`, and are not `varied`.
pub(super) fn indistinct(event: &[u8], varied: &BTreeSet<String>) -> Vec<Vec<String>> {
    let mut paths = BTreeMap::<_, Vec<_>>::new();
    for part in parts::of(event) {
        let has_value = part.is_scalar && part.value() != [NULL];
        if has_value && !varied.contains(&part.path) {
            paths.entry(part.value()).or_default().push(part.path);
        }
    }

    paths
        .into_values()
        .filter(|equal| equal.len() > 1)
        .collect()
}
