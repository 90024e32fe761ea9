//! Derives further values from the user's samples, by changing one part at a time.
//!
//! Serde buffers a value with `tag`, `content`, `untagged` or `flatten`, so its decoder cannot be
//! questioned. It still shows which whole values it accepts, and its errors list the variants.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::Decoder;
use minicbor::data::Type;

use super::cbor::{self, NULL, item};
use super::description::{SCALARS, SEPARATOR, Samples, Usage, Variation, short_name};
use super::parts::{self, Part};
use super::place::{Prober, UNKNOWN, UserSamples, VariantList};
use super::samples::integer_range;

/// The text of the variation that removes a field.
const ABSENT: &str = "absent";

/// A value that a [`Variation`] stands for.
pub(super) struct Derived {
    pub(super) value: Vec<u8>,
    pub(super) usage: Usage,
    /// How it differs from its sample, such as `.note = null`.
    pub(super) change: String,
}

/// Returns the values that the variations of `samples` stand for.
pub(super) fn derive(samples: &Samples) -> Vec<Derived> {
    let Some(variations) = &samples.variations else {
        return Vec::new();
    };

    let mut derived = Vec::new();
    for (number, sample) in (1..).zip(&samples.values) {
        for part in parts::of(sample) {
            for variation in variations.get(&name(number, &part)).into_iter().flatten() {
                derived.extend(apply(&part, &variation.text).map(|value| Derived {
                    value,
                    usage: variation.usage,
                    change: format!("{} = {}", part.path, variation.text),
                }));
            }
        }
    }

    derived
}

/// Describes a type by the user's `samples`. Adds what they do not cover to `unchecked`.
pub(super) fn explore(
    prober: &Prober,
    samples: &UserSamples,
    unchecked: &mut BTreeSet<String>,
) -> Samples {
    let mut explorer = Explorer {
        prober,
        samples,
        label: short_name(samples.stored.name),
        listed: BTreeMap::new(),
        covered: BTreeSet::new(),
        unchecked,
    };

    let mut variations = BTreeMap::new();
    for (number, sample) in (1..).zip(&samples.values) {
        for part in parts::of(sample) {
            let accepted = explorer.vary(&part);
            if !accepted.is_empty() {
                variations.insert(name(number, &part), accepted);
            }
        }
    }

    for (variant, place) in explorer.listed {
        if !explorer.covered.contains(&variant) {
            let warning = format!("has no sample of the variant `{}` at {place}", variant.name);
            explorer.unchecked.insert(warning);
        }
    }

    Samples {
        values: samples.values.clone(),
        variations: Some(variations),
    }
}

/// Returns the name in the file of `part`, which is in the sample `number`.
fn name(number: usize, part: &Part<'_>) -> String {
    format!("{number:02} value{}", part.path)
}

/// Returns the whole value after the variation `text` of `part`.
fn apply(part: &Part<'_>, text: &str) -> Option<Vec<u8>> {
    if text == ABSENT {
        return part.removed();
    }

    Some(part.replaced(&encode(text)?))
}

fn encode(text: &str) -> Option<Vec<u8>> {
    Some(match text {
        "null" => vec![NULL],
        "[]" => cbor::array(0),
        "{}" => cbor::map(0),
        "true" | "false" => item(text == "true"),
        _ => match text.strip_prefix('"') {
            Some(quoted) => item(quoted.strip_suffix('"')?),
            None => item(text.parse::<i128>().ok()?),
        },
    })
}

/// A variant, in an enum that is known only by the names of its variants.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ListedVariant {
    siblings: Vec<String>,
    name: String,
}

impl ListedVariant {
    fn new(siblings: &[String], name: &str) -> Self {
        Self {
            siblings: siblings.to_vec(),
            name: name.to_owned(),
        }
    }
}

struct Explorer<'a> {
    prober: &'a Prober,
    samples: &'a UserSamples,
    label: String,
    /// The variants that errors have listed, each with the first place that can have it.
    listed: BTreeMap<ListedVariant, String>,
    /// The variants that a sample or a variation has, with all their fields.
    covered: BTreeSet<ListedVariant>,
    unchecked: &'a mut BTreeSet<String>,
}

impl Explorer<'_> {
    fn vary(&mut self, part: &Part<'_>) -> BTreeSet<Variation> {
        let mut texts = vec!["null", ABSENT];
        let mut variations = self.variants(part);

        match Decoder::new(part.value()).datatype() {
            Ok(Type::Bool) => texts.extend(["false", "true"]),
            Ok(Type::Array | Type::ArrayIndef) => texts.push("[]"),
            Ok(Type::Map | Type::MapIndef) => texts.push("{}"),
            Ok(Type::String) => variations.extend(self.extreme(part, "\"\"")),
            _ if Decoder::new(part.value()).int().is_ok() => variations.extend(self.limits(part)),
            _ => {}
        }

        for text in texts {
            variations.extend(self.variation(part, text));
        }

        // The keys of a map can be variants too. They are not varied, so each needs a sample.
        if let Some(key) = part.key()
            && let Some(renamed) = part.renamed(&item(UNKNOWN))
            && let Err(error) = self.rewrite(&renamed)
        {
            self.list(part, &error, key);
        }

        variations
    }

    /// Returns `value` as the type writes it after reading it.
    fn rewrite(&mut self, value: &[u8]) -> Result<Vec<u8>, String> {
        let output = self.prober.probe(&self.samples.stored, value).output;

        if let Err(error) = &output
            && let Some((_, name)) = error.split_once("any variant of untagged enum ")
        {
            self.unchecked.insert(format!(
                "cannot list the variants of the untagged `{name}` or of an enum in it, so it \
                 checks only those that have a sample"
            ));
        }

        output
    }

    /// Returns the variation `text` of `part`, if the type accepts it.
    fn variation(&mut self, part: &Part<'_>, text: &str) -> Option<Variation> {
        let input = apply(part, text)?;
        let output = self.rewrite(&input);

        // Unlike the probe, this fails if a field is lost.
        let stored = &self.samples.stored;
        self.prober.read(stored, stored.version, &input).ok()?;

        let replacement = encode(text);
        let count = |value: &[u8]| {
            let parts = parts::of(value);
            let same_place = parts.iter().filter(|other| other.pattern == part.pattern);
            match &replacement {
                Some(new) => same_place.filter(|other| other.value() == *new).count(),
                None => same_place.count(),
            }
        };

        let is_written = output.is_ok_and(|output| count(&output) == count(&input));
        let usage = if is_written {
            Usage::Written
        } else {
            Usage::ReadOnly
        };

        Some(Variation {
            usage,
            text: text.to_owned(),
        })
    }

    fn extreme(&mut self, part: &Part<'_>, text: &str) -> Option<Variation> {
        let variation = self.variation(part, text)?;
        (variation.usage == Usage::Written).then_some(Variation {
            usage: Usage::Extreme,
            ..variation
        })
    }

    /// Returns the least and the greatest limit of an integer type that `part` can have.
    fn limits(&mut self, part: &Part<'_>) -> Vec<Variation> {
        // Serde cannot buffer an integer of more than 64 bits.
        let limits: BTreeSet<i128> = SCALARS
            .iter()
            .filter_map(|(_, format)| integer_range(format))
            .filter(|(_, max)| *max <= u128::from(u64::MAX))
            .flat_map(|(min, max)| [min, max as i128])
            .collect();

        let mut accepted: Vec<_> = limits
            .iter()
            .filter_map(|limit| self.extreme(part, &limit.to_string()))
            .collect();
        if accepted.len() > 2 {
            accepted.drain(1..accepted.len() - 1);
        }

        accepted
    }

    /// Returns the variants that can replace `part`, if it is an enum or the tag of one.
    fn variants(&mut self, part: &Part<'_>) -> BTreeSet<Variation> {
        let names = match self.rewrite(&part.replaced(&item(UNKNOWN))) {
            Err(error) => self.list(part, &error, part.value()),
            Ok(output) => {
                // A string is written as it was read, but an enum writes its `other` variant.
                let is_text = cbor::occurrences(&output, UNKNOWN) > 0;
                if !is_text && cbor::variant_of(part.value()).is_some() {
                    self.warn_of_unlisted(part);
                }

                Vec::new()
            }
        };

        let mut variations = BTreeSet::new();
        for name in names.iter().filter(|name| !name.contains(SEPARATOR)) {
            let Some(variation) = self.variation(part, &format!("\"{name}\"")) else {
                continue;
            };
            variations.insert(variation);

            // Another tag can select a variant with further optional fields, which are then unset.
            let input = part.replaced(&item(name));
            let output = self.rewrite(&input).unwrap_or_default();
            if parts::of(&output).len() <= parts::of(&input).len() {
                self.covered.insert(ListedVariant::new(&names, name));
            }
        }

        variations
    }

    /// Returns the variants that `error` lists for `part`, where the sample has `sampled`.
    fn list(&mut self, part: &Part<'_>, error: &str, sampled: &[u8]) -> Vec<String> {
        let Some(VariantList { names, is_complete }) = VariantList::of(error) else {
            return Vec::new();
        };

        if !is_complete {
            self.warn_of_unlisted(part);
        }

        let place = format!("`{}{}`", self.label, part.pattern);
        for name in &names {
            let variant = ListedVariant::new(&names, name);
            self.listed.entry(variant).or_insert_with(|| place.clone());
        }

        if let Some(name) = cbor::variant_of(sampled) {
            self.covered.insert(ListedVariant::new(&names, name));
        }

        names
    }

    fn warn_of_unlisted(&mut self, part: &Part<'_>) {
        self.unchecked.insert(format!(
            "cannot list all variants at `{}{}`, so it can miss that one is renamed or removed",
            self.label, part.pattern
        ));
    }
}
