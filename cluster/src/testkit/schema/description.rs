//! [`Description`]: what one release stores and sends.

use std::collections::{BTreeMap, BTreeSet};

use serde_reflection::Format;

/// The primitives, by their names in the file and in the methods of `Deserializer`.
pub(super) const SCALARS: [(&str, Format); 17] = [
    ("unit", Format::Unit),
    ("bool", Format::Bool),
    ("i8", Format::I8),
    ("i16", Format::I16),
    ("i32", Format::I32),
    ("i64", Format::I64),
    ("i128", Format::I128),
    ("u8", Format::U8),
    ("u16", Format::U16),
    ("u32", Format::U32),
    ("u64", Format::U64),
    ("u128", Format::U128),
    ("f32", Format::F32),
    ("f64", Format::F64),
    ("char", Format::Char),
    ("string", Format::Str),
    ("bytes", Format::Bytes),
];

/// Separates the parts of a line in the file. No name of a type contains it.
pub(super) const SEPARATOR: &str = " | ";

#[derive(Default, PartialEq)]
pub(super) struct Description {
    /// By their kind and stored name, such as `entity carts`.
    pub(super) components: BTreeMap<String, Component>,
    pub(super) types: Types,
}

#[derive(Default, PartialEq)]
pub(super) struct Component {
    /// By their role, such as `state` or `reply Add`. Those of an earlier version that still has a
    /// migration are named like `v1 state`.
    pub(super) records: BTreeMap<String, Record>,
    /// The rest, such as the steps of a saga.
    pub(super) facts: BTreeMap<String, String>,
}

/// What a record is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The state of an entity or of a log.
    State,
    Events,
    Commands,
    /// The reply of a message handler, or the result of a task.
    Reply,
    SagaInput,
    SagaSignal,
    SagaResult,
    /// The entries or the responses of a log.
    Log,
    /// A message to a remote actor.
    Message,
    /// Any other record, such as that of a `Reply` within a message.
    Other,
}

impl Role {
    /// Returns the role of the record `name`, such as `state` or `reply Add`.
    pub(super) fn of(name: &str) -> Self {
        match name.split(' ').next().unwrap_or_default() {
            "state" => Self::State,
            "events" => Self::Events,
            "commands" => Self::Commands,
            "reply" | "task" => Self::Reply,
            "input" => Self::SagaInput,
            "signal" => Self::SagaSignal,
            "result" => Self::SagaResult,
            "entries" | "responses" => Self::Log,
            "message" => Self::Message,
            _ => Self::Other,
        }
    }
}

/// A kind of value that is stored or sent as a whole.
#[derive(PartialEq)]
pub(super) struct Record {
    pub(super) format: Format,
    pub(super) version: u32,
    pub(super) next_version: NextVersion,
    /// The type as which the migration reads the next version, without its optional fields.
    pub(super) next_format: Option<Format>,
    /// The paths of the samples that the type itself rejects, such as 0 for a `NonZero`.
    pub(super) rejected: BTreeSet<String>,
}

impl Record {
    pub(super) const fn new(format: Format, version: u32) -> Self {
        Self {
            format,
            version,
            next_version: NextVersion::Unsupported,
            next_format: None,
            rejected: BTreeSet::new(),
        }
    }
}

/// What a release does with a record of the next schema version, which it meets after a rollback.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum NextVersion {
    Unsupported,
    Migrated,
    ReadAsIs,
    /// Its migration takes the record for an older one.
    Misread,
}

/// The types that a [`Format::TypeName`] can refer to. Their names are only labels.
#[derive(Default, PartialEq)]
pub(super) struct Types(pub(super) BTreeMap<String, Definition>);

#[derive(PartialEq)]
pub(super) enum Definition {
    Struct {
        fields: BTreeMap<String, Field>,
        denies_unknown: bool,
    },
    Enum {
        variants: BTreeMap<String, Variant>,
        has_fallback: bool,
    },
    Newtype(Format),
    Sampled(Samples),
}

/// The encoded values by which alone a type is known.
#[derive(PartialEq)]
pub(super) struct Samples {
    pub(super) values: BTreeSet<Vec<u8>>,
    /// What else the type accepts in a part of a value, by a name such as `01 value.note`. It is
    /// `None` if the values have not been varied.
    pub(super) variations: Option<BTreeMap<String, BTreeSet<Variation>>>,
}

impl From<BTreeSet<Vec<u8>>> for Samples {
    fn from(values: BTreeSet<Vec<u8>>) -> Self {
        Self {
            values,
            variations: None,
        }
    }
}

/// A change to one part of a sample.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Variation {
    pub(super) usage: Usage,
    /// The new content, such as `null`, `"Usd"` or `absent`.
    pub(super) text: String,
}

/// What a type does with a value that it accepts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    Written,
    /// It writes the value in another form, as with an alias or a default.
    ReadOnly,
    /// It writes the value, which is a limit of a primitive.
    Extreme,
}

#[derive(PartialEq)]
pub(super) struct Field {
    pub(super) format: Format,
    pub(super) is_optional: bool,
    /// Whether some values are written without it, as with `skip_serializing_if`.
    pub(super) is_omitted: bool,
    pub(super) aliases: BTreeSet<String>,
}

#[derive(PartialEq)]
pub(super) struct Variant {
    pub(super) content: Option<Format>,
    /// Whether it is an alias, or has `skip_serializing`.
    pub(super) is_read_only: bool,
}

impl Types {
    pub(super) fn definition(&self, format: &Format) -> Option<&Definition> {
        match format {
            Format::TypeName(name) => self.0.get(name),
            _ => None,
        }
    }

    /// Adds `definition`, unless an equal one with samples exists. Returns its name, which has a
    /// number if `label` is taken.
    pub(super) fn add(&mut self, label: &str, definition: Definition) -> String {
        let is_shared = matches!(definition, Definition::Sampled(_));
        let is_taken = |name: &str| match self.0.get(name) {
            Some(other) => !is_shared || *other != definition,
            None => scalar(name).is_some(),
        };

        let mut name = label.to_owned();
        let mut number = 1;
        while is_taken(&name) {
            number += 1;
            name = format!("{label}#{number}");
        }

        self.0.insert(name.clone(), definition);
        name
    }
}

pub(super) fn scalar(name: &str) -> Option<Format> {
    let (_, format) = SCALARS.into_iter().find(|(known, _)| *known == name)?;
    Some(format)
}

/// Returns the name of a Rust type without its paths, so that it can move to another module.
pub(super) fn short_name(type_name: &str) -> String {
    let type_name = type_name.replace(" -> ", " ");
    let last = split_outside_brackets(&type_name, ':')
        .pop()
        .unwrap_or_default();
    let words = last.split_inclusive(['<', '(', '[', ' ']);
    words.filter_map(|word| word.rsplit("::").next()).collect()
}

pub(super) fn split_outside_brackets(text: &str, separator: char) -> Vec<&str> {
    let mut depth = 0;
    let parts = text.split(|character| {
        match character {
            '<' | '(' | '[' => depth += 1,
            '>' | ')' | ']' => depth -= 1,
            _ => {}
        }
        depth == 0 && character == separator
    });
    parts.map(str::trim).collect()
}

/// Returns a form of `name` that is the same for a method and its variant.
pub(super) fn without_case(name: &str) -> String {
    name.replace(['_', '-'], "").to_lowercase()
}
