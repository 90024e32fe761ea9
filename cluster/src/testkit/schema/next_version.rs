//! Describes the type as which a migration reads the next version, for the check of a rollback.
//!
//! That type is private to the migration, so only its errors show it. They name the variants and
//! the required fields, but no optional field. What they do not show is an opaque type.

use std::collections::{BTreeMap, BTreeSet};

use greenroom::codec::reflection::StoredType;
use serde_reflection::Format;

use super::cbor::{self, NULL, SOME, item};
use super::description::{Definition, Field, SCALARS, Types, Variant};
use super::place::{Prober, TEXTS, UNKNOWN, VariantList};
use super::samples::{integer_range, typical_scalar};

/// How deep the description goes. Errors do not name a struct, so this ends a recursive one.
const MAX_DEPTH: usize = 10;

/// The length of the longest tuple or array for which serde has a decoder.
const MAX_TUPLE: usize = 32;

/// The CBOR item that no type reads, and that a struct skips in an unknown field.
const UNDEFINED: u8 = 0xf7;

pub(super) fn describe(prober: &Prober, root: &StoredType, types: &mut Types) -> Format {
    let mut inference = Inference {
        prober,
        root,
        types,
        prefixes: Vec::new(),
        enclosing: Vec::new(),
    };

    inference.within(Vec::new()).format
}

struct Inferred {
    format: Format,
    /// A value that is accepted there, if one was found.
    value: Option<Vec<u8>>,
}

impl Inferred {
    fn new(format: Format, value: Vec<u8>) -> Self {
        Self {
            format,
            value: Some(value),
        }
    }
}

struct Inference<'a> {
    prober: &'a Prober,
    root: &'a StoredType,
    types: &'a mut Types,
    /// The input up to the current place, by level. Its collections announce further items.
    prefixes: Vec<Vec<u8>>,
    /// The variants of each enum around the current place.
    enclosing: Vec<Vec<String>>,
}

impl Inference<'_> {
    /// Returns the error with which the decoder rejects `input`, which can be incomplete.
    fn rejection(&self, input: &[u8]) -> Option<String> {
        let input = [&self.prefixes.concat(), input].concat();
        let version = self.root.version.wrapping_add(1);
        let error = self.prober.read(self.root, version, &input).err()?;

        // The decoder has got past `input`, or the rest of the migration has failed.
        let is_accepted = error.contains("end of input")
            || error.contains("has no such element")
            || !error.contains("cannot decode");
        if is_accepted { None } else { Some(error) }
    }

    fn accepts(&self, input: &[u8]) -> bool {
        self.rejection(input).is_none()
    }

    /// Describes the place that follows `prefix`.
    fn within(&mut self, prefix: Vec<u8>) -> Inferred {
        self.prefixes.push(prefix);
        let inferred = self.infer();
        self.prefixes.pop();

        inferred.unwrap_or_else(|| Inferred {
            format: self.sampled(BTreeSet::new()),
            value: None,
        })
    }

    fn sampled(&mut self, values: BTreeSet<Vec<u8>>) -> Format {
        Format::TypeName(self.types.add("Opaque", Definition::Sampled(values.into())))
    }

    fn named(&mut self, definition: Definition) -> Format {
        Format::TypeName(self.types.add("Next", definition))
    }

    fn infer(&mut self) -> Option<Inferred> {
        let takes_array = self.accepts(&cbor::array(1));
        let takes_map = self.accepts(&cbor::map(1));
        if self.prefixes.len() > MAX_DEPTH || (takes_array && takes_map) {
            return None;
        }

        if self.accepts(SOME) && self.accepts(&[NULL]) {
            let inner = self.within(SOME.to_vec());
            return Some(Inferred::new(
                Format::Option(inner.format.into()),
                vec![NULL],
            ));
        }

        if takes_array {
            return self.array();
        }

        if !takes_map {
            return self.scalar();
        }

        // Only an enum with an `other` variant accepts both a map and an unknown name.
        match VariantList::of(&self.rejection(&item(UNKNOWN))?) {
            Some(list) => self.variants(list),
            None => self.map_or_struct(),
        }
    }

    fn scalar(&mut self) -> Option<Inferred> {
        if let Some(number) = (0..=u8::MAX).map(item).find(|number| self.accepts(number)) {
            let widest = SCALARS
                .into_iter()
                .filter_map(|(_, format)| Some((integer_range(&format)?.1, format)))
                .filter(|(max, _)| self.accepts(&item(max)))
                .max_by_key(|(max, _)| *max);
            let format = widest.map_or(Format::U8, |(_, format)| format);
            return Some(Inferred::new(format, number));
        }

        // An `f64` also reads an `f32`, and a string a `char`.
        let formats = [
            Format::Unit,
            Format::Bool,
            Format::F64,
            Format::F32,
            Format::Str,
            Format::Char,
        ];
        for format in formats {
            let value = typical_scalar(&format, 0);
            if self.accepts(&value) {
                return Some(Inferred::new(format, value));
            }
        }

        let text = TEXTS.iter().map(item).find(|text| self.accepts(text))?;
        Some(Inferred::new(self.sampled([text.clone()].into()), text))
    }

    fn array(&mut self) -> Option<Inferred> {
        if self.accepts(&cbor::array(0)) {
            let element = self.within(cbor::array(2));
            let format = Format::Seq(element.format.into());
            return Some(Inferred::new(format, cbor::array(0)));
        }

        let mut formats = Vec::new();
        let mut elements = Vec::new();
        while formats.len() <= MAX_TUPLE {
            let value = [&cbor::array(formats.len())[..], &elements].concat();
            match self.rejection(&value) {
                None => return Some(Inferred::new(Format::Tuple(formats), value)),
                Some(error) if error.contains("invalid length") => {}
                Some(_) => break,
            }

            let element = self.within([&cbor::array(MAX_TUPLE + 1)[..], &elements].concat());
            formats.push(element.format);
            elements.extend(element.value?);
        }

        None
    }

    fn map_or_struct(&mut self) -> Option<Inferred> {
        let unknown_field = [cbor::map(2), item(UNKNOWN), vec![UNDEFINED]].concat();
        let is_struct = self
            .rejection(&unknown_field)
            .is_none_or(|error| error.contains("unknown field"));
        if is_struct {
            return self.required_fields();
        }

        // A struct with `flatten` is read like a map, but can require fields.
        if !self.accepts(&cbor::map(0)) {
            return None;
        }

        let key = self.within(cbor::map(2));
        let value = self.within([cbor::map(2), key.value?].concat());
        let format = Format::Map {
            key: key.format.into(),
            value: value.format.into(),
        };
        Some(Inferred::new(format, cbor::map(0)))
    }

    fn required_fields(&mut self) -> Option<Inferred> {
        let mut fields = BTreeMap::new();
        let mut entries = Vec::new();

        loop {
            let value = [&cbor::map(fields.len())[..], &entries].concat();
            let Some(error) = self.rejection(&value) else {
                let definition = Definition::Struct {
                    fields,
                    denies_unknown: false,
                };
                return Some(Inferred::new(self.named(definition), value));
            };

            let (_, name) = error.strip_suffix('`')?.split_once("missing field `")?;
            if fields.contains_key(name) {
                return None;
            }

            let content = self.within([cbor::map(2), item(name)].concat());
            entries.extend(item(name));
            entries.extend(content.value?);

            let field = Field {
                format: content.format,
                is_optional: false,
                is_omitted: false,
                aliases: BTreeSet::new(),
            };
            fields.insert(name.to_owned(), field);
        }
    }

    fn variants(&mut self, list: VariantList) -> Option<Inferred> {
        if !list.is_complete || self.enclosing.contains(&list.names) {
            return None;
        }

        let mut variants = BTreeMap::new();
        let mut values = Vec::new();
        self.enclosing.push(list.names.clone());
        for name in list.names {
            let mut variant = Variant {
                content: None,
                is_read_only: false,
            };

            if self.accepts(&item(&name)) {
                values.push(item(&name));
            } else {
                let prefix = [cbor::map(1), item(&name)].concat();
                let content = self.within(prefix.clone());
                variant.content = Some(content.format);
                values.extend(content.value.map(|value| [prefix, value].concat()));
            }

            variants.insert(name, variant);
        }
        self.enclosing.pop();

        let definition = Definition::Enum {
            variants,
            has_fallback: false,
        };
        Some(Inferred {
            format: self.named(definition),
            value: values.pop(),
        })
    }
}
