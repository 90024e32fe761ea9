//! [`Field`]: a setting that a file can have.

use super::fields;

/// A setting of a pipeline.
#[derive(Debug)]
pub(super) struct FieldSpec {
    /// From the pipeline down: `retry.max_attempts`.
    pub(super) path: &'static str,
    /// What can stand there.
    pub(super) types: &'static [ValueType],
    /// What holds where nothing stands there, as it would be written; none where it is then off, or
    /// has to be said.
    pub(super) default: Option<&'static str>,
    /// What it is for, and the reason of the default.
    pub(super) description: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum ValueType {
    /// `false`: off, whatever is inherited.
    Off,
    Bool,
    /// Whole, from 0 to `u32::MAX`.
    Count,
    Number,
    /// As "250ms".
    Duration,
    Enum(&'static [&'static str]),
    Table,
}

impl ValueType {
    pub(super) fn expected(self) -> String {
        match self {
            Self::Off => "false".to_owned(),
            Self::Bool => "true or false".to_owned(),
            Self::Count => "a whole number".to_owned(),
            Self::Number => "a number".to_owned(),
            Self::Duration => "a time such as \"250ms\"".to_owned(),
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
        fields::all().find(|field| field.path == path)
    }

    /// Those right below a path; of the empty one, those of a pipeline.
    pub(super) fn children(path: &str) -> impl Iterator<Item = (&'static str, &'static Self)> {
        fields::all().filter_map(move |field| {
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
