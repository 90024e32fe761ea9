//! [`SettingsMap`]: the type-checked settings of one pipeline, with their source locations.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::diagnostic::DiagnosticCollector;
use super::field_spec::{FieldSpec, ValueType};
use super::syntax_tree::{Entry, Node, NodeKind};

/// The value of a setting after type checking.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    Off,
    Bool(bool),
    Count(u32),
    Number(f64),
    Duration(Duration),
    Enum(&'static str),
    Table,
    /// A value of the wrong type, for which an error has already been reported.
    Invalid,
}

#[derive(Debug, Clone)]
pub(super) struct Setting {
    pub(super) value: Value,
    /// The setting's value as written in the file, truncated if it is long or has several lines.
    pub(super) source_text: String,
    pub(super) span: Range<usize>,
    /// The setting's full path in the file, such as `defaults.default.retry.max_attempts`.
    pub(super) full_path: String,
}

/// The settings of one pipeline or `defaults.<name>` table in a configuration file, keyed by
/// relative path, such as `retry.max_attempts`.
#[derive(Debug, Clone, Default)]
pub(super) struct SettingsMap {
    pub(super) by_path: BTreeMap<&'static str, Setting>,
}

impl SettingsMap {
    /// Reads a section such as `instances.inventory`, and reports unknown keys, duplicates and type
    /// errors.
    pub(super) fn read(
        section: &str,
        entries: &[Entry],
        diagnostics: &mut DiagnosticCollector<'_>,
    ) -> Self {
        let mut settings = Self::default();
        settings.read_table(section, "", entries, diagnostics);
        settings
    }

    fn read_table(
        &mut self,
        section: &str,
        parent: &str,
        entries: &[Entry],
        diagnostics: &mut DiagnosticCollector<'_>,
    ) {
        for entry in entries {
            let path = join_path(parent, &entry.key);
            let full_path = join_path(section, &path);
            // A quoted key with a dot would match a nested field without enabling its table.
            let Some(field) = FieldSpec::lookup(&path).filter(|_| !entry.key.contains('.')) else {
                let known: Vec<_> = FieldSpec::children(parent).map(|(key, _)| key).collect();
                let message = format!("unknown key; expected one of: {}", known.join(", "));
                diagnostics.report_at(entry.key_span.start, &full_path, message);
                continue;
            };
            let value = read_value(field, &entry.node, &full_path, diagnostics);
            let span = match value {
                Value::Table => entry.key_span.clone(),
                _ => entry.node.span.clone(),
            };
            let setting = Setting {
                source_text: diagnostics.snippet(&entry.node.span),
                value,
                span,
                full_path: full_path.clone(),
            };
            if self.by_path.insert(field.path, setting).is_some() {
                diagnostics.report_at(entry.key_span.start, &full_path, "duplicate key");
            }
            if let (NodeKind::Table(entries), true) = (&entry.node.kind, field.allows_table()) {
                self.read_table(section, field.path, entries, diagnostics);
            }
        }
    }

    /// Returns these settings with `overrides` applied key by key. A scalar or `false` that
    /// overrides a table removes all keys of that table.
    pub(super) fn merged_with(&self, overrides: &Self) -> Self {
        let mut by_path = self.by_path.clone();
        for (path, setting) in &overrides.by_path {
            if setting.value != Value::Table {
                by_path.retain(|other, _| !is_descendant(path, other));
            }
            by_path.insert(path, setting.clone());
        }
        Self { by_path }
    }

    /// Returns the value at `path`, if it is set.
    pub(super) fn value(&self, path: &str) -> Option<&Value> {
        self.by_path.get(path).map(|setting| &setting.value)
    }

    /// Returns whether `path` is set, is not `false`, and has no invalid value at or below it.
    pub(super) fn is_enabled(&self, path: &str) -> bool {
        let is_set = self.value(path).is_some_and(|value| *value != Value::Off);
        let is_in_subtree = |other: &str| other == path || is_descendant(path, other);
        let mut entries = self.by_path.iter();
        is_set
            && !entries
                .any(|(other, setting)| is_in_subtree(other) && setting.value == Value::Invalid)
    }

    pub(super) fn count(&self, path: &str) -> Option<u32> {
        match self.value(path)? {
            Value::Count(count) => Some(*count),
            _ => None,
        }
    }

    pub(super) fn number(&self, path: &str) -> Option<f64> {
        match self.value(path)? {
            Value::Number(number) => Some(*number),
            _ => None,
        }
    }

    pub(super) fn duration(&self, path: &str) -> Option<Duration> {
        match self.value(path)? {
            Value::Duration(duration) => Some(*duration),
            _ => None,
        }
    }

    pub(super) fn enum_value(&self, path: &str) -> Option<&'static str> {
        match self.value(path)? {
            Value::Enum(variant) => Some(variant),
            _ => None,
        }
    }

    /// Returns the setting at `path`, or its nearest ancestor that is set.
    pub(super) fn get_or_ancestor(&self, path: &str) -> Option<&Setting> {
        let setting = self.by_path.get(path);
        setting.or_else(|| self.get_or_ancestor(path.rsplit_once('.')?.0))
    }
}

impl FieldSpec {
    fn allows_table(&self) -> bool {
        self.types.contains(&ValueType::Table)
    }
}

pub(super) fn join_path(parent: &str, key: &str) -> String {
    match parent {
        "" => key.to_owned(),
        parent => format!("{parent}.{key}"),
    }
}

fn is_descendant(parent: &str, path: &str) -> bool {
    let rest = path.strip_prefix(parent);
    rest.is_some_and(|rest| rest.starts_with('.'))
}

fn read_value(
    field: &FieldSpec,
    node: &Node,
    full_path: &str,
    diagnostics: &mut DiagnosticCollector<'_>,
) -> Value {
    let mut types = field.types.iter();
    if let Some(value) = types.find_map(|value_type| value_type.read(&node.kind)) {
        return value;
    }
    let message = format!("expected {}", field.expected());
    match node.kind {
        NodeKind::Table(_) => diagnostics.report_at(
            node.span.start,
            full_path,
            format!("{message}, found a table"),
        ),
        _ => diagnostics.report_value(node.span.clone(), full_path, message),
    }
    Value::Invalid
}

impl ValueType {
    fn read(self, node_kind: &NodeKind) -> Option<Value> {
        match (self, node_kind) {
            (Self::Off, NodeKind::Bool(false)) => Some(Value::Off),
            (Self::Bool, NodeKind::Bool(flag)) => Some(Value::Bool(*flag)),
            (Self::Count, NodeKind::Integer(count)) => u32::try_from(*count).ok().map(Value::Count),
            (Self::Number, NodeKind::Number(number)) => Some(Value::Number(*number)),
            (Self::Number, NodeKind::Integer(number)) => Some(Value::Number(*number as f64)),
            (Self::Duration, NodeKind::String(text)) => {
                humantime::parse_duration(text).ok().map(Value::Duration)
            }
            (Self::Enum(variants), NodeKind::String(text)) => {
                let variant = variants.iter().find(|variant| *variant == text);
                variant.map(|variant| Value::Enum(variant))
            }
            (Self::Table, NodeKind::Table(_)) => Some(Value::Table),
            _ => None,
        }
    }
}
