//! Encoded values of a described type, which stand for the data that its release has written.
//!
//! The checksums of `apply` in users' files depend on these values, so they must not change.

use std::collections::BTreeMap;

use serde_reflection::Format;

use super::cbor::{self, NULL, item};
use super::description::{Definition, Field, Record, Samples, Types, Usage, Variant};
use super::{parts, variations};

/// In how many places of one record a type is varied. This bounds the samples of recursive types.
const MAX_EXPANSIONS: usize = 8;

/// The number of typical values of an integer. Fields get different ones, which shows a mix-up.
pub(super) const SALTS: u32 = 8;

/// A value that differs from the typical one of its type in at most one place.
#[derive(Default)]
pub(super) struct Sample {
    pub(super) value: Vec<u8>,
    /// That place, and what it has. It is empty for the typical value.
    pub(super) path: String,
    /// Whether that is a limit of a primitive, with which user code need not be able to compute.
    pub(super) is_extreme: bool,
    /// Whether it is a variation of one of the user's samples.
    pub(super) is_derived: bool,
    /// Whether that place has fields or elements, which the typical value may lack.
    pub(super) has_content: bool,
    /// The names of the enum and its variant, if that is the typical value of a variant.
    pub(super) variant: Option<(String, String)>,
    /// The names of the innermost struct around that place, and of its field.
    pub(super) field: Option<(String, String)>,
}

impl Sample {
    fn new(path: &str, value: Vec<u8>) -> Self {
        Self {
            has_content: parts::of(&value).len() > 1,
            value,
            path: path.to_owned(),
            ..Self::default()
        }
    }
}

pub(super) fn of_record(types: &Types, record: &Record) -> Vec<Sample> {
    let mut sampler = Sampler {
        types,
        enclosing: Vec::new(),
        expansions: BTreeMap::new(),
    };

    let mut samples = Vec::new();
    if let Some(typical) = sampler.typical(&record.format, 0) {
        samples.push(Sample::new("", typical));
    }
    samples.extend(sampler.variations(&record.format, 0));
    samples.retain(|sample| !record.rejected.contains(&sample.path));

    samples
}

/// Returns a value that is not zero or empty, because the codec lets a type drop those.
pub(super) fn typical_scalar(format: &Format, salt: u32) -> Vec<u8> {
    match format {
        Format::Unit => vec![NULL],
        Format::Bool => item(true),
        Format::F32 => item(0.5_f32),
        Format::F64 => item(0.1 * f64::from(1 + salt % SALTS)),
        Format::Char => item('a'),
        Format::Str => item("abc"),
        Format::Bytes => item(serde_bytes::Bytes::new(b"abc")),
        _ => item(2 + salt % SALTS),
    }
}

/// Returns the least and the greatest value, if `format` is an integer.
pub(super) fn integer_range(format: &Format) -> Option<(i128, u128)> {
    let signed = [
        Format::I8,
        Format::I16,
        Format::I32,
        Format::I64,
        Format::I128,
    ];

    let unsigned = [
        Format::U8,
        Format::U16,
        Format::U32,
        Format::U64,
        Format::U128,
    ];

    // Each format in these lists has twice as many bits as the one before it.
    let unused_bits = |all: &[Format]| {
        let position = all.iter().position(|integer| integer == format)?;
        Some(128 - (8 << position))
    };
    match unused_bits(&signed) {
        Some(bits) => Some((i128::MIN >> bits, u128::MAX >> (bits + 1))),
        None => unused_bits(&unsigned).map(|bits| (0, u128::MAX >> bits)),
    }
}

fn extremes(format: &Format) -> Vec<Sample> {
    let values = match integer_range(format) {
        Some((min, max)) => vec![("=min", item(min)), ("=max", item(max))],
        None if *format == Format::Str => vec![("=empty", item(""))],
        None => Vec::new(),
    };
    let extreme = |(path, value)| Sample {
        is_extreme: true,
        ..Sample::new(path, value)
    };

    values.into_iter().map(extreme).collect()
}

fn vary_samples(samples: &Samples) -> Vec<Sample> {
    // The last one is left out, because it is the typical value.
    let given = (1..samples.values.len())
        .zip(&samples.values)
        .map(|(number, value)| Sample::new(&format!("=sample {number}"), value.clone()));

    let derived = (1..)
        .zip(variations::derive(samples))
        .map(|(number, derived)| Sample {
            is_extreme: derived.usage == Usage::Extreme,
            is_derived: true,
            ..Sample::new(&format!("=variation {number}"), derived.value)
        });

    given.chain(derived).collect()
}

/// Fields of the same name get the same number, so that an event can refer to an earlier one.
fn salt_of(field: &str) -> u32 {
    crc32c::crc32c(field.as_bytes()) % SALTS
}

/// Makes each of `samples` the part `step` of the value that `enclose` returns.
fn within(step: &str, mut samples: Vec<Sample>, enclose: &dyn Fn(&[u8]) -> Vec<u8>) -> Vec<Sample> {
    for sample in &mut samples {
        sample.path.insert_str(0, step);
        sample.value = enclose(&sample.value);
    }
    samples
}

struct Sampler<'a> {
    types: &'a Types,
    enclosing: Vec<&'a str>,
    expansions: BTreeMap<&'a str, usize>,
}

impl<'a> Sampler<'a> {
    /// Returns a value with one element in each collection, or `None` if that would be infinite.
    fn typical(&mut self, format: &'a Format, salt: u32) -> Option<Vec<u8>> {
        Some(match format {
            Format::TypeName(name) if self.enclosing.contains(&&**name) => return None,
            Format::TypeName(name) => {
                let definition = self.types.0.get(name)?;
                self.enclosing.push(name);
                let value = self.typical_named(definition, salt);
                self.enclosing.pop();
                value?
            }
            Format::Option(inner) => self
                .typical(inner, salt)
                .map_or_else(|| vec![NULL], |value| cbor::some(&value)),
            Format::Seq(inner) => match self.typical(inner, salt) {
                Some(element) => [cbor::array(1), element].concat(),
                None => cbor::array(0),
            },
            Format::Map { key, value } => match self.typical_items(&[key, value], salt) {
                Some(entry) => [cbor::map(1), entry.concat()].concat(),
                None => cbor::map(0),
            },
            Format::Tuple(formats) => {
                let items = self.typical_items(&Vec::from_iter(formats), salt)?;
                [cbor::array(items.len()), items.concat()].concat()
            }
            _ => typical_scalar(format, salt),
        })
    }

    fn typical_items(&mut self, formats: &[&'a Format], salt: u32) -> Option<Vec<Vec<u8>>> {
        (salt..)
            .zip(formats)
            .map(|(salt, format)| self.typical(format, salt))
            .collect()
    }

    fn typical_named(&mut self, definition: &'a Definition, salt: u32) -> Option<Vec<u8>> {
        match definition {
            Definition::Struct { fields, .. } => {
                let values = self.typical_fields(fields)?;
                Some(cbor::fields(
                    values.iter().map(|(name, value)| (*name, &**value)),
                ))
            }
            Definition::Enum { variants, .. } => variants
                .iter()
                .find_map(|(name, variant)| self.typical_variant(name, variant)),
            Definition::Newtype(inner) => self.typical(inner, salt),
            Definition::Sampled(samples) => samples.values.last().cloned(),
        }
    }

    fn typical_fields(
        &mut self,
        fields: &'a BTreeMap<String, Field>,
    ) -> Option<BTreeMap<&'a str, Vec<u8>>> {
        fields
            .iter()
            .map(|(name, field)| Some((&**name, self.typical(&field.format, salt_of(name))?)))
            .collect()
    }

    fn typical_variant(&mut self, name: &str, variant: &'a Variant) -> Option<Vec<u8>> {
        match &variant.content {
            Some(content) => Some(cbor::fields([(name, &*self.typical(content, 0)?)])),
            None => Some(item(name)),
        }
    }

    fn variations(&mut self, format: &'a Format, salt: u32) -> Vec<Sample> {
        let (mut samples, empty) = match format {
            Format::TypeName(name) => return self.vary_named(name, salt),
            Format::Tuple(formats) => {
                return self.vary_items(
                    &cbor::array(formats.len()),
                    &Vec::from_iter(formats),
                    salt,
                );
            }
            Format::Option(inner) => (
                within("?", self.variations(inner, salt), &cbor::some),
                vec![NULL],
            ),
            Format::Seq(inner) => (
                self.vary_items(&cbor::array(1), &[inner], salt),
                cbor::array(0),
            ),
            Format::Map { key, value } => (
                self.vary_items(&cbor::map(1), &[key, value], salt),
                cbor::map(0),
            ),
            Format::Bool => (Vec::new(), item(false)),
            _ => return extremes(format),
        };

        samples.push(Sample::new("=unset", empty));
        samples
    }

    fn vary_items(&mut self, header: &[u8], formats: &[&'a Format], salt: u32) -> Vec<Sample> {
        let items = self.typical_items(formats, salt).unwrap_or_default();
        let mut samples = Vec::new();
        for (salt, index) in (salt..).zip(0..items.len()) {
            let before = items[..index].concat();
            let after = items[index + 1..].concat();
            let enclose = |item: &[u8]| [header, &before, item, &after].concat();
            let variations = self.variations(formats[index], salt);
            samples.extend(within(&format!("[{index}]"), variations, &enclose));
        }

        samples
    }

    fn vary_named(&mut self, name: &'a str, salt: u32) -> Vec<Sample> {
        let expansions = self.expansions.entry(name).or_default();
        *expansions += 1;
        if *expansions > MAX_EXPANSIONS {
            return Vec::new();
        }

        match self.types.0.get(name) {
            None => Vec::new(),
            Some(Definition::Struct { fields, .. }) => self.vary_fields(name, fields),
            Some(Definition::Enum { variants, .. }) => self.vary_variants(name, variants),
            Some(Definition::Newtype(inner)) => self.variations(inner, salt),
            Some(Definition::Sampled(samples)) => vary_samples(samples),
        }
    }

    fn vary_fields(&mut self, owner: &str, fields: &'a BTreeMap<String, Field>) -> Vec<Sample> {
        let values = self.typical_fields(fields).unwrap_or_default();
        let mut samples = Vec::new();
        for ((name, field), typical) in fields.iter().zip(values.values()) {
            let others: Vec<_> = values
                .iter()
                .map(|(other, value)| (*other, &**value))
                .filter(|(other, _)| other != name)
                .collect();
            let with =
                |name: &str, value: &[u8]| cbor::fields([&others[..], &[(name, value)]].concat());

            let mut variations = self.variations(&field.format, salt_of(name));
            for sample in &mut variations {
                sample
                    .field
                    .get_or_insert_with(|| (owner.to_owned(), name.clone()));
            }

            let enclose = |value: &[u8]| with(name, value);
            samples.extend(within(&format!(".{name}"), variations, &enclose));

            // A still earlier release may have written these.
            for alias in &field.aliases {
                samples.push(Sample::new(&format!(".{alias}"), with(alias, typical)));
            }

            if field.is_optional {
                samples.push(Sample::new(
                    &format!(".{name}=absent"),
                    cbor::fields(others),
                ));
            }
        }

        samples
    }

    fn vary_variants(
        &mut self,
        owner: &str,
        variants: &'a BTreeMap<String, Variant>,
    ) -> Vec<Sample> {
        let mut samples = Vec::new();
        for (name, variant) in variants {
            let step = format!(".{name}");
            if let Some(value) = self.typical_variant(name, variant) {
                samples.push(Sample {
                    variant: Some((owner.to_owned(), name.clone())),
                    ..Sample::new(&step, value)
                });
            }

            if let Some(content) = &variant.content {
                let enclose = |content: &[u8]| cbor::fields([(&**name, content)]);
                samples.extend(within(&step, self.variations(content, 0), &enclose));
            }
        }

        samples
    }
}
