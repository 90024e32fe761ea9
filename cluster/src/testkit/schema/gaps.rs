//! [`Gap`]: something that one release can write and another does not know.
//!
//! The decoder of the recorded release is gone, so this applies the rules of the codec to its
//! description.

use std::collections::{BTreeMap, BTreeSet};

use serde_reflection::Format;

use super::description::{Definition, Field, Samples, Types, Usage, Variant};
use super::file::print_format;
use super::samples::integer_range;
use super::{cbor, variations};

pub(super) struct Gap {
    pub(super) kind: GapKind,
    /// The field or the variant, with its type, such as `Event::Added.item`.
    pub(super) member: String,
    /// Whether the reader gets no error from it, at least while an `Option` is `None`.
    pub(super) is_tolerated: bool,
}

pub(super) enum GapKind {
    UnknownVariant {
        owner: String,
    },
    UnknownField,
    MissingField,
    OtherType {
        written: String,
        read: String,
    },
    UnknownSample(String),
    /// A variation of a sample, such as `.note = null`.
    UnknownVariation(String),
    /// Something that the reader may know, although its partial description lacks it.
    Unchecked,
}

/// A format, with the types of its release.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub(super) types: &'a Types,
    pub(super) format: &'a Format,
    /// Whether its structs lack their optional fields, and its sampled types can be any type.
    pub(super) is_partial: bool,
}

pub(super) fn find(writer: Side<'_>, reader: Side<'_>) -> Vec<Gap> {
    let mut search = Search {
        writer: writer.types,
        reader: reader.types,
        is_reader_partial: reader.is_partial,
        visited: BTreeSet::new(),
        gaps: Vec::new(),
    };
    search.compare("the value", writer.format, reader.format);

    search.gaps
}

struct Search<'a> {
    writer: &'a Types,
    reader: &'a Types,
    is_reader_partial: bool,
    visited: BTreeSet<(String, String)>,
    gaps: Vec<Gap>,
}

impl Search<'_> {
    fn add(&mut self, member: &str, kind: GapKind, is_tolerated: bool) {
        self.gaps.push(Gap {
            kind,
            member: member.to_owned(),
            is_tolerated,
        });
    }

    /// Adds a gap from which the reader always gets an error.
    fn add_breaking(&mut self, member: &str, kind: GapKind) {
        let is_tolerated = false;
        self.add(member, kind, is_tolerated);
    }

    fn add_unchecked(&mut self, member: &str) {
        let is_tolerated = true;
        self.add(member, GapKind::Unchecked, is_tolerated);
    }

    fn compare(&mut self, member: &str, written: &Format, read: &Format) {
        use Definition::{Enum, Newtype, Sampled, Struct};

        let owner = print_format(written);
        let definitions = (
            self.writer.definition(written),
            self.reader.definition(read),
        );

        let is_opaque = match definitions {
            (Some(Newtype(_)), _) => false,
            (Some(Sampled(written)), Some(Sampled(read))) => written.values != read.values,
            (Some(Sampled(_)), _) | (_, Some(Sampled(_))) => true,
            _ => false,
        };
        if is_opaque && self.is_reader_partial {
            return self.add_unchecked(member);
        }

        // Each pair of named types is compared only once, because a type can contain itself.
        if definitions != (None, None) {
            let is_first_visit = self.visited.insert((owner.clone(), print_format(read)));
            if !is_first_visit {
                return;
            }
        }

        match definitions {
            (Some(Newtype(written)), _) => self.compare(member, written, read),
            (_, Some(Newtype(read))) => self.compare(member, written, read),
            (
                Some(Struct {
                    fields: written, ..
                }),
                Some(Struct {
                    fields,
                    denies_unknown,
                }),
            ) => {
                self.fields(&owner, written, fields, *denies_unknown);
            }
            (
                Some(Enum {
                    variants: written, ..
                }),
                Some(Enum {
                    variants,
                    has_fallback,
                }),
            ) => {
                self.variants(&owner, written, variants, *has_fallback);
            }
            (Some(Sampled(written)), Some(Sampled(read))) => self.samples(&owner, written, read),
            _ => self.unnamed(member, written, read),
        }
    }

    fn samples(&mut self, owner: &str, written: &Samples, read: &Samples) {
        let member = format!("`{owner}`");
        for sample in written.values.difference(&read.values) {
            self.add_breaking(&member, GapKind::UnknownSample(cbor::show(sample)));
        }

        // All variations of a new sample are new, and a file without any says nothing about them.
        if !written.values.is_subset(&read.values) || read.variations.is_none() {
            return;
        }

        let mut known = read.values.clone();
        known.extend(
            variations::derive(read)
                .into_iter()
                .map(|derived| derived.value),
        );

        let changes: BTreeSet<_> = variations::derive(written)
            .into_iter()
            .filter(|derived| derived.usage == Usage::Written && !known.contains(&derived.value))
            .map(|derived| derived.change)
            .collect();
        for change in changes {
            self.add_breaking(&member, GapKind::UnknownVariation(change));
        }
    }

    fn unnamed(&mut self, member: &str, written: &Format, read: &Format) {
        match (written, read) {
            (Format::Option(written), Format::Option(read))
            | (Format::Seq(written), Format::Seq(read)) => self.compare(member, written, read),
            (_, Format::Option(read)) => self.compare(member, written, read),
            (
                Format::Map { key, value },
                Format::Map {
                    key: read_key,
                    value: read_value,
                },
            ) => {
                self.compare(member, key, read_key);
                self.compare(member, value, read_value);
            }
            (Format::Tuple(written), Format::Tuple(read)) if written.len() == read.len() => {
                for (written, read) in written.iter().zip(read) {
                    self.compare(member, written, read);
                }
            }
            (Format::Bytes, Format::Seq(element)) | (Format::Seq(element), Format::Bytes)
                if **element == Format::U8 => {}
            // A wider integer matters only once a value needs it.
            _ if integer_range(written).is_some() && integer_range(read).is_some() => {}
            _ if written == read && !matches!(written, Format::TypeName(_)) => {}
            _ => self.other_type(member, Some(written), Some(read)),
        }
    }

    fn other_type(&mut self, member: &str, written: Option<&Format>, read: Option<&Format>) {
        let describe =
            |format: Option<&Format>| format.map_or_else(|| "empty".to_owned(), print_format);
        let kind = GapKind::OtherType {
            written: describe(written),
            read: describe(read),
        };
        self.add_breaking(member, kind);
    }

    fn fields(
        &mut self,
        owner: &str,
        written: &BTreeMap<String, Field>,
        read: &BTreeMap<String, Field>,
        denies_unknown: bool,
    ) {
        let mut unread: BTreeMap<_, _> = read.iter().collect();
        for (name, field) in written {
            let member = format!("`{owner}.{name}`");
            let target = read
                .iter()
                .find(|(known, target)| *known == name || target.aliases.contains(name));
            if let Some((name, target)) = target {
                if !field.is_omitted || target.is_optional {
                    unread.remove(name);
                }
                self.compare(&member, &field.format, &target.format);
            } else if field.is_optional && self.is_reader_partial {
                self.add_unchecked(&member);
            } else {
                let is_renamed = field.aliases.iter().any(|alias| read.contains_key(alias));
                let is_option = matches!(field.format, Format::Option(_));
                let is_tolerated = is_option && !is_renamed && !denies_unknown;
                self.add(&member, GapKind::UnknownField, is_tolerated);
            }
        }

        for (name, field) in unread {
            let member = format!("`{owner}.{name}`");
            self.add(&member, GapKind::MissingField, field.is_optional);
        }
    }

    fn variants(
        &mut self,
        owner: &str,
        written: &BTreeMap<String, Variant>,
        read: &BTreeMap<String, Variant>,
        has_fallback: bool,
    ) {
        for (name, variant) in written {
            let member = format!("`{owner}::{name}`");
            let content = variant.content.as_ref();
            let Some(target) = read.get(name) else {
                let kind = GapKind::UnknownVariant {
                    owner: owner.to_owned(),
                };
                let is_tolerated = variant.is_read_only || (has_fallback && content.is_none());
                self.add(&member, kind, is_tolerated);
                continue;
            };

            let target = target.content.as_ref();
            if let Some(written) = content
                && let Some(read) = target
            {
                self.compare(&member, written, read);
            } else if let Some(written) = fields_of(self.writer, content)
                && let Some(read) = fields_of(self.reader, target)
            {
                let denies_unknown = false;
                self.fields(&format!("{owner}::{name}"), written, read, denies_unknown);
            } else {
                self.other_type(&member, content, target);
            }
        }
    }
}

/// Returns the fields of a variant with `content`. A unit variant is like one without fields.
fn fields_of<'a>(
    types: &'a Types,
    content: Option<&Format>,
) -> Option<&'a BTreeMap<String, Field>> {
    let Some(content) = content else {
        return Some(const { &BTreeMap::new() });
    };

    match types.definition(content)? {
        Definition::Struct { fields, .. } => Some(fields),
        _ => None,
    }
}
