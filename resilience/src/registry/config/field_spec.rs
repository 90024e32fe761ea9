//! [`FieldSpec`]: the definition of one configuration key.

use super::key_specs;

/// The definition of one configuration key of a pipeline.
#[derive(Debug)]
pub(super) struct FieldSpec {
    /// The path relative to the pipeline, such as `retry.max_attempts`.
    pub(super) path: &'static str,
    /// The types of value that this configuration key accepts.
    pub(super) types: &'static [ValueType],
    /// The default value in TOML syntax. `None` if the key is required, is off by default, or has
    /// its default in `description`.
    pub(super) default: Option<&'static str>,
    /// The purpose of the key and the reason for its default, without a final period.
    pub(super) description: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum ValueType {
    /// `false`, which disables the setting even if it is inherited.
    Off,
    Bool,
    /// An integer from 0 to `u32::MAX`.
    Count,
    Number,
    /// A string such as `"250ms"`.
    Duration,
    Enum(&'static [&'static str]),
    Table,
}

impl ValueType {
    pub(super) fn expected(self) -> String {
        match self {
            Self::Off => "false".to_owned(),
            Self::Bool => "true or false".to_owned(),
            Self::Count => "a non-negative integer".to_owned(),
            Self::Number => "a number".to_owned(),
            Self::Duration => "a duration such as \"250ms\"".to_owned(),
            Self::Enum(variants) => variants
                .iter()
                .map(|variant| format!("{variant:?}"))
                .collect::<Vec<_>>()
                .join(" or "),
            Self::Table => "a table".to_owned(),
        }
    }
}

impl FieldSpec {
    pub(super) fn lookup(path: &str) -> Option<&'static Self> {
        key_specs::all().find(|field| field.path == path)
    }

    /// Returns the direct children of `path` with their keys. An empty path gives the top-level
    /// keys of a pipeline.
    pub(super) fn children(path: &str) -> impl Iterator<Item = (&'static str, &'static Self)> {
        key_specs::all().filter_map(move |field| {
            let (parent, key) = field.path.rsplit_once('.').unwrap_or(("", field.path));
            (parent == path).then_some((key, field))
        })
    }

    pub(super) fn expected(&self) -> String {
        let types: Vec<_> = self
            .types
            .iter()
            .map(|value_type| value_type.expected())
            .collect();
        types.join(" or ")
    }
}
