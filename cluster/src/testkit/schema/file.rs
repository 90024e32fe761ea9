//! The text of a [`Description`]: TOML with one sorted line for each record, field and variant.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_reflection::Format;

use super::cbor;
use super::description::{
    Component, Definition, Description, Field, NextVersion, Record, SCALARS, SEPARATOR, Samples,
    Usage, Variant, Variation, scalar, split_outside_brackets,
};

/// The version of the syntax of the file.
const FORMAT: u32 = 1;

const HEADER: &str = "\
# What this application stores and sends. `greenroom::testkit::Schema` compares the code with it.
# Do not edit it. To update it: GREENROOM_GOLDEN=write cargo test
";

/// The first words of the lines of a component that are not records.
const FACTS: [&str; 8] = [
    "accepts",
    "apply",
    "current",
    "history",
    "key",
    "reference",
    "sends",
    "step",
];

const NEXT_VERSIONS: [(&str, NextVersion); 3] = [
    ("migrates the next version", NextVersion::Migrated),
    ("reads any version", NextVersion::ReadAsIs),
    ("misreads the next version", NextVersion::Misread),
];

const USAGES: [(&str, Usage); 3] = [
    ("writes", Usage::Written),
    ("reads", Usage::ReadOnly),
    ("limit", Usage::Extreme),
];

type Lines = BTreeMap<String, String>;

#[derive(Deserialize)]
struct File {
    format: u32,
    #[serde(flatten)]
    tables: BTreeMap<String, Lines>,
}

pub(super) fn print(description: &Description) -> String {
    let components = description.components.iter().map(|(name, component)| {
        let lines = component
            .records
            .iter()
            .map(|(role, record)| (role.clone(), print_record(record)))
            .chain(component.facts.clone())
            .collect();
        (name.clone(), lines)
    });

    let types = description.types.0.iter().map(|(name, definition)| {
        let (kind, lines) = print_definition(definition);
        (format!("{kind} {name}"), lines)
    });

    let mut text = format!("{HEADER}format = {FORMAT}\n");
    for (title, lines) in components.chain(types) {
        text += &format!("\n[{}]\n", quote(&title));
        for (key, value) in lines {
            let is_bare = key
                .chars()
                .all(|character| character.is_ascii_alphanumeric() || character == '_');
            let key = if is_bare && !key.is_empty() {
                key
            } else {
                quote(&key)
            };
            text += &format!("{key} = {}\n", quote(&value));
        }
    }

    text
}

fn quote(text: &str) -> String {
    if !text.contains(|character: char| character == '\'' || character.is_control()) {
        return format!("'{text}'");
    }

    let escaped = text.chars().map(|character| match character {
        '"' | '\\' => format!("\\{character}"),
        _ if character.is_control() => format!("\\u{:04x}", u32::from(character)),
        _ => character.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

fn print_record(record: &Record) -> String {
    let mut parts = vec![
        print_format(&record.format),
        format!("version {}", record.version),
    ];
    if let Some((text, _)) = NEXT_VERSIONS
        .iter()
        .find(|(_, next)| *next == record.next_version)
    {
        parts.push((*text).to_owned());
    }
    if let Some(format) = &record.next_format {
        parts.push(format!("from {}", print_format(format)));
    }
    parts.extend(record.rejected.iter().map(|path| format!("rejects {path}")));

    parts.join(SEPARATOR)
}

fn print_definition(definition: &Definition) -> (&'static str, Lines) {
    match definition {
        Definition::Struct {
            fields,
            denies_unknown,
        } => {
            let lines = fields.iter().map(|(name, field)| {
                let mut parts = vec![print_format(&field.format)];
                if field.is_optional {
                    parts.push("optional".to_owned());
                }
                if field.is_omitted {
                    parts.push("omitted".to_owned());
                }
                parts.extend(field.aliases.iter().map(|alias| format!("alias {alias}")));

                (name.clone(), parts.join(SEPARATOR))
            });

            let kind = if *denies_unknown {
                "closed-struct"
            } else {
                "struct"
            };
            (kind, lines.collect())
        }
        Definition::Enum {
            variants,
            has_fallback,
        } => {
            let lines = variants.iter().map(|(name, variant)| {
                let content = variant.content.as_ref().map(print_format);
                let mut parts = vec![content.unwrap_or_default()];
                if variant.is_read_only {
                    parts.push("read only".to_owned());
                }

                (name.clone(), parts.join(SEPARATOR))
            });

            let kind = if *has_fallback { "open-enum" } else { "enum" };
            (kind, lines.collect())
        }
        Definition::Newtype(format) => {
            ("newtype", [("of".to_owned(), print_format(format))].into())
        }
        Definition::Sampled(samples) => print_samples(samples),
    }
}

fn print_samples(samples: &Samples) -> (&'static str, Lines) {
    let mut lines = Lines::new();
    for (number, sample) in (1..).zip(&samples.values) {
        let hex: Vec<_> = sample.iter().map(|byte| format!("{byte:02x}")).collect();
        let line = [cbor::show(sample), hex.concat()].join(SEPARATOR);
        lines.insert(format!("{number:02}"), line);
    }

    let Some(variations) = &samples.variations else {
        return ("samples", lines);
    };

    for (name, variations) in variations {
        let parts: Vec<_> = variations.iter().filter_map(print_variation).collect();
        lines.insert(name.clone(), parts.join(SEPARATOR));
    }

    ("varied-samples", lines)
}

fn print_variation(variation: &Variation) -> Option<String> {
    let (word, _) = USAGES.iter().find(|(_, usage)| *usage == variation.usage)?;
    Some(format!("{word} {}", variation.text))
}

pub(super) fn print_format(format: &Format) -> String {
    match format {
        Format::TypeName(name) => name.clone(),
        Format::Option(inner) => format!("option<{}>", print_format(inner)),
        Format::Seq(inner) => format!("seq<{}>", print_format(inner)),
        Format::Map { key, value } => {
            format!("map<{}, {}>", print_format(key), print_format(value))
        }
        Format::Tuple(elements) => {
            let elements: Vec<_> = elements.iter().map(print_format).collect();
            format!("tuple<{}>", elements.join(", "))
        }
        _ => SCALARS
            .iter()
            .filter(|(_, scalar)| scalar == format)
            .map(|(name, _)| *name)
            .collect(),
    }
}

pub(super) fn parse(text: &str) -> Result<Description, String> {
    let File { format, tables } = toml::from_str(text).map_err(|error| error.to_string())?;
    if format != FORMAT {
        return Err(format!(
            "it has format {format}, but this release of Greenroom reads format {FORMAT}"
        ));
    }

    let names = tables
        .keys()
        .filter_map(|title| title.split_once(' '))
        .map(|(_, name)| name);
    let mut parser = Parser {
        names: names.collect(),
        description: Description::default(),
    };

    for (title, lines) in &tables {
        parser
            .table(title, lines)
            .ok_or_else(|| format!("the table {title:?} is invalid"))?;
    }

    Ok(parser.description)
}

struct Parser<'a> {
    names: BTreeSet<&'a str>,
    description: Description,
}

impl Parser<'_> {
    fn table(&mut self, title: &str, lines: &Lines) -> Option<()> {
        let (kind, name) = title.split_once(' ')?;
        let definition = match kind {
            "struct" | "closed-struct" => Definition::Struct {
                fields: parse_lines(lines, |line| self.field(line))?,
                denies_unknown: kind != "struct",
            },
            "enum" | "open-enum" => Definition::Enum {
                variants: parse_lines(lines, |line| self.variant(line))?,
                has_fallback: kind != "enum",
            },
            "newtype" => Definition::Newtype(self.format(lines.get("of")?)?),
            "samples" => Definition::Sampled(parse_samples(lines)?.into()),
            "varied-samples" => {
                let lines = lines.clone().into_iter();
                let (variations, values) = lines.partition(|(key, _)| key.contains(' '));
                Definition::Sampled(Samples {
                    values: parse_samples(&values)?,
                    variations: Some(parse_lines(&variations, parse_variations)?),
                })
            }
            _ => {
                let lines = lines.clone().into_iter();
                let (facts, records) =
                    lines.partition(|(key, _)| FACTS.iter().any(|fact| key.starts_with(fact)));
                let records = parse_lines(&records, |line| self.record(line))?;
                self.description
                    .components
                    .insert(title.to_owned(), Component { records, facts });
                return Some(());
            }
        };

        self.description.types.0.insert(name.to_owned(), definition);
        Some(())
    }

    fn record(&self, line: &str) -> Option<Record> {
        let next = NEXT_VERSIONS
            .iter()
            .find(|(text, _)| !flags(line, text).is_empty());
        let next_format = match flags(line, "from ").first() {
            Some(format) => Some(self.format(format)?),
            None => None,
        };

        Some(Record {
            format: self.format(line)?,
            version: flags(line, "version ").first()?.parse().ok()?,
            next_version: next.map_or(NextVersion::Unsupported, |(_, next)| *next),
            next_format,
            rejected: flags(line, "rejects "),
        })
    }

    fn field(&self, line: &str) -> Option<Field> {
        Some(Field {
            format: self.format(line)?,
            is_optional: !flags(line, "optional").is_empty(),
            is_omitted: !flags(line, "omitted").is_empty(),
            aliases: flags(line, "alias "),
        })
    }

    fn variant(&self, line: &str) -> Option<Variant> {
        let content = match line.split(SEPARATOR).next()? {
            "" => None,
            format => Some(self.format(format)?),
        };
        Some(Variant {
            content,
            is_read_only: !flags(line, "read only").is_empty(),
        })
    }

    /// Parses the first part of `line`.
    fn format(&self, line: &str) -> Option<Format> {
        let text = line.split(SEPARATOR).next()?;
        if let Some(scalar) = scalar(text) {
            return Some(scalar);
        }

        if self.names.contains(text) {
            return Some(Format::TypeName(text.to_owned()));
        }

        let (kind, list) = text.strip_suffix('>')?.split_once('<')?;
        let mut arguments = split_outside_brackets(list, ',')
            .into_iter()
            .filter(|argument| !argument.is_empty())
            .map(|argument| self.format(argument));

        Some(match kind {
            "option" => Format::Option(arguments.next()??.into()),
            "seq" => Format::Seq(arguments.next()??.into()),
            "map" => Format::Map {
                key: arguments.next()??.into(),
                value: arguments.next()??.into(),
            },
            "tuple" => Format::Tuple(arguments.collect::<Option<_>>()?),
            _ => return None,
        })
    }
}

fn parse_lines<T>(lines: &Lines, parse: impl Fn(&str) -> Option<T>) -> Option<BTreeMap<String, T>> {
    lines
        .iter()
        .map(|(key, line)| Some((key.clone(), parse(line)?)))
        .collect()
}

fn parse_variations(line: &str) -> Option<BTreeSet<Variation>> {
    let parse = |part: &str| {
        let (word, text) = part.split_once(' ')?;
        let (_, usage) = USAGES.into_iter().find(|(known, _)| *known == word)?;
        let text = text.to_owned();
        Some(Variation { usage, text })
    };

    line.split(SEPARATOR).map(parse).collect()
}

fn parse_samples(lines: &Lines) -> Option<BTreeSet<Vec<u8>>> {
    lines.values().map(|line| parse_sample(line)).collect()
}

fn parse_sample(line: &str) -> Option<Vec<u8>> {
    let hex = line.rsplit(SEPARATOR).next()?;
    let byte = |start| u8::from_str_radix(hex.get(start..start + 2)?, 16).ok();
    (0..hex.len()).step_by(2).map(byte).collect()
}

/// Returns what follows `prefix` in each part of `line` but the first.
pub(super) fn flags(line: &str, prefix: &str) -> BTreeSet<String> {
    line.split(SEPARATOR)
        .skip(1)
        .filter_map(|part| Some(part.strip_prefix(prefix)?.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_format_is_read_and_a_newer_one_is_refused() {
        let text = include_str!("../../../tests/golden/schema-1.toml");
        assert_eq!(print(&parse(text).unwrap()), text);
        let newer = parse(&text.replace("format = 1", "format = 2"));
        assert!(newer.is_err_and(|error| error.contains("it has format 2")));
    }
}
