//! [`Tracer`]: describes a type by visiting each [`Place`] in it.
//!
//! # Design
//!
//! The formats are those of serde-reflection, but its `Tracer` cannot fill them in here. It takes
//! an alias for another field, confuses `Result<A, B>` with `Result<C, D>`, needs a separate call
//! for each nested enum, and has one string for both `Uuid` and `DateTime`. It would also compile
//! each type's decoder once more. So this asks the codec's own decoder, with truncated inputs.

use std::collections::{BTreeMap, BTreeSet};

use greenroom::codec::reflection::{Embedded, StoredType, Wanted};
use serde_reflection::Format;

use super::cbor::{self, NULL, item};
use super::description::{
    Definition, Field, NextVersion, Record, Types, Variant, short_name, without_case,
};
use super::place::{Leaf, Place, Prober, UNKNOWN, Undescribed, is_unsupported};
use super::samples::{self, Sample};
use super::{next_version, variations};

#[derive(Default)]
pub(super) struct Tracer {
    pub(super) types: Types,
    /// The name in `types` of each Rust type.
    names: BTreeMap<String, String>,
    /// The references and replies that were found, with their paths.
    pub(super) embedded: Vec<(String, Embedded)>,
    /// What the user's samples do not cover.
    pub(super) unchecked: BTreeSet<String>,
}

impl Tracer {
    /// Describes `root`. After an error, `types` can be incomplete.
    pub(super) fn trace(&mut self, prober: &Prober, root: &StoredType) -> Result<Record, String> {
        let root_place = Place::root(prober, root);
        let format = self
            .format(&root_place, "")
            .map_err(
                |Undescribed { type_name, path }| match path.trim_start_matches('.') {
                    "" => format!("`{type_name}`"),
                    path => format!("`{type_name}` at `{path:.200}`"),
                },
            )?;
        Ok(Record::new(format, root.version))
    }

    /// `label` names a struct that is not a type of its own, but the content of a variant.
    fn format(&mut self, place: &Place<'_>, label: &str) -> Result<Format, Undescribed> {
        match place.leaf()? {
            Some(Leaf::Scalar(format)) => return Ok(format),
            Some(Leaf::Sampled(values)) => return Ok(self.sampled(place, values)),
            None => {}
        }

        let wanted = place.expectation.wanted;
        let (identity, label) = match (place.expectation.container, wanted) {
            (Some(container), _) => (container, short_name(container)),
            (None, Some(Wanted::Struct(_))) => (label, label.to_owned()),
            _ => return self.collection(place),
        };

        // Types in different blocks of one function can have the same path.
        let identity = format!("{identity} {wanted:?}");
        if let Some(name) = self.names.get(&identity) {
            return Ok(Format::TypeName(name.clone()));
        }

        let label = if label.starts_with("__") {
            short_name(place.type_name)
        } else {
            label
        };

        // The name comes first, because the type may contain itself.
        let name = self.types.add(&label, Definition::Newtype(Format::Unit));
        self.names.insert(identity, name.clone());

        let definition = match wanted {
            Some(Wanted::Struct(fields)) => self.fields(place, fields)?,
            Some(Wanted::Enum(variants)) => self.variants(place, &name, variants)?,
            _ => Definition::Newtype(self.collection(place)?),
        };
        self.types.0.insert(name.clone(), definition);

        Ok(Format::TypeName(name))
    }

    fn sampled(&mut self, place: &Place<'_>, values: BTreeSet<Vec<u8>>) -> Format {
        let mut label = short_name(place.type_name);
        let mut samples = values.into();
        if let Some(embedded) = place.embedded {
            self.embedded.push((place.path.clone(), embedded));
        } else if let Some(given) = place.user_samples() {
            samples = variations::explore(place.prober, given, &mut self.unchecked);
        }

        if let Some(Embedded::Reply(_)) = place.embedded {
            label = "Reply".to_owned();
        }

        Format::TypeName(self.types.add(&label, Definition::Sampled(samples)))
    }

    fn collection(&mut self, place: &Place<'_>) -> Result<Format, Undescribed> {
        Ok(match place.expectation.wanted {
            Some(Wanted::Option(name)) => {
                Format::Option(self.format(&place.some(name), "")?.into())
            }
            Some(Wanted::Seq) => Format::Seq(self.format(&place.element(2, &[]), "")?.into()),
            Some(Wanted::Map) => {
                let key = place.entry(&[]);
                Format::Map {
                    key: self.format(&key, "")?.into(),
                    value: self.format(&place.entry(&key.value(&[])?), "")?.into(),
                }
            }
            Some(Wanted::Tuple(len)) => {
                let values = place.elements(len, &[])?;
                let formats =
                    (0..len).map(|index| self.format(&place.element(len, &values[..index]), ""));
                Format::Tuple(formats.collect::<Result<_, _>>()?)
            }
            _ => return Err(place.undescribed()),
        })
    }

    fn fields(
        &mut self,
        place: &Place<'_>,
        names: &[&'static str],
    ) -> Result<Definition, Undescribed> {
        let values = place.field_values(names, &[])?;
        let entries = values
            .iter()
            .filter(|value| value.alias_of.is_none())
            .map(|value| (value.name, &*value.value));
        if !place.accepts(&cbor::fields(entries.clone())) {
            return Err(place.undescribed());
        }

        let mut fields = BTreeMap::new();
        for (name, _) in entries.clone() {
            let aliases = values.iter().filter(|value| value.alias_of == Some(name));
            let others = entries.clone().filter(|(other, _)| *other != name);
            let field = Field {
                format: self.format(&place.field(name), "")?,
                is_optional: place.accepts(&cbor::fields(others)),
                is_omitted: false,
                aliases: aliases.map(|alias| alias.name.to_owned()).collect(),
            };
            fields.insert(name.to_owned(), field);
        }

        let denies_unknown = !place.accepts(&cbor::fields(entries.chain([(UNKNOWN, &[NULL][..])])));
        Ok(Definition::Struct {
            fields,
            denies_unknown,
        })
    }

    fn variants(
        &mut self,
        place: &Place<'_>,
        owner: &str,
        names: &[&str],
    ) -> Result<Definition, Undescribed> {
        let mut variants = BTreeMap::new();
        for &name in BTreeSet::from_iter(names) {
            let label = format!("{owner}::{name}");
            let content = place
                .variant(name)
                .map(|content| self.format(&content, &label))
                .transpose()?;

            variants.insert(
                name.to_owned(),
                Variant {
                    content,
                    is_read_only: false,
                },
            );
        }

        Ok(Definition::Enum {
            variants,
            has_fallback: place.accepts(&item(UNKNOWN)),
        })
    }
}

/// Lets `root` read the samples of its own `record`, and notes what that shows.
pub(super) fn verify(
    prober: &Prober,
    root: &StoredType,
    record: &mut Record,
    types: &mut Types,
) -> Result<(), String> {
    for sample in samples::of_record(types, record) {
        match prober.read(root, root.version, &sample.value) {
            // The other samples are derived from these, so nothing would be checked.
            Err(error) if sample.path.is_empty() || sample.variant.is_some() => {
                return Err(format!("the type that rejects a generated value ({error})"));
            }
            Err(_) => {
                record.rejected.insert(sample.path);
            }
            Ok(()) if sample.is_derived => {}
            Ok(()) if sample.path.is_empty() => {
                record.next_version = next_version(prober, root, &sample)
            }
            Ok(()) => {
                if let Some((owner, name)) = &sample.variant
                    && let Some(Definition::Enum { variants, .. }) = types.0.get_mut(owner)
                    && let Some(variant) = variants.get_mut(name)
                {
                    variant.is_read_only |= is_unwritten(prober, root, &sample.value, name);
                }

                if let Some((owner, name)) = &sample.field
                    && let Some(Definition::Struct { fields, .. }) = types.0.get_mut(owner)
                    && let Some(field) = fields.get_mut(name)
                {
                    field.is_omitted |= is_unwritten(prober, root, &sample.value, name);
                }
            }
        }
    }

    if record.next_version == NextVersion::Migrated {
        record.next_format = Some(next_version::describe(prober, root, types));
    }

    Ok(())
}

/// Returns whether `root` leaves out the field or the variant `name` when it writes `value`.
fn is_unwritten(prober: &Prober, root: &StoredType, value: &[u8], name: &str) -> bool {
    match prober.probe(root, value).output {
        Ok(output) => cbor::occurrences(&output, name) < cbor::occurrences(value, name),
        Err(error) => {
            without_case(&error).ends_with(&without_case(&format!("::{name} cannot be serialized")))
        }
    }
}

fn next_version(prober: &Prober, root: &StoredType, sample: &Sample) -> NextVersion {
    let read = |ahead| prober.read(root, root.version.wrapping_add(ahead), &sample.value);
    match (read(1), read(1_000)) {
        (Err(next), _) if is_unsupported(&next) => NextVersion::Unsupported,
        (Ok(()), Ok(())) => NextVersion::ReadAsIs,
        (_, Err(distant)) if !is_unsupported(&distant) => NextVersion::Misread,
        _ => NextVersion::Migrated,
    }
}
