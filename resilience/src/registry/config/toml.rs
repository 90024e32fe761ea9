//! Parsing of TOML into a tree with source spans.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::syntax_tree::{Entry, Node, NodeKind, SyntaxError};

/// Parses `text`, reporting all syntax errors at once.
pub(super) fn parse(text: &str) -> Result<Node, Vec<SyntaxError>> {
    let (table, errors) = DeTable::parse_recoverable(text);
    if errors.is_empty() {
        let span = table.span();
        let kind = NodeKind::Table(to_entries(table.get_ref()));
        return Ok(Node { kind, span });
    }
    let errors = errors.iter().map(|error| SyntaxError {
        offset: error.span().map_or(text.len(), |span| span.start),
        message: error.message().to_owned(),
    });
    Err(errors.collect())
}

fn to_entries(table: &DeTable<'_>) -> Vec<Entry> {
    let entry = |(key, value): (&Spanned<_>, &Spanned<DeValue<'_>>)| {
        let name: &std::borrow::Cow<'_, str> = key.get_ref();
        Entry {
            key: name.to_string(),
            key_span: key.span(),
            node: to_node(value),
        }
    };
    table.iter().map(entry).collect()
}

fn to_node(value: &Spanned<DeValue<'_>>) -> Node {
    let kind = match value.get_ref() {
        DeValue::String(text) => NodeKind::String(text.to_string()),
        DeValue::Boolean(flag) => NodeKind::Bool(*flag),
        DeValue::Integer(integer) => i128::from_str_radix(integer.as_str(), integer.radix())
            .map_or(NodeKind::Unsupported, NodeKind::Integer),
        DeValue::Float(float) => float
            .as_str()
            .parse()
            .map_or(NodeKind::Unsupported, NodeKind::Number),
        DeValue::Table(table) => NodeKind::Table(to_entries(table)),
        DeValue::Datetime(_) | DeValue::Array(_) => NodeKind::Unsupported,
    };
    let span = value.span();
    Node { kind, span }
}
