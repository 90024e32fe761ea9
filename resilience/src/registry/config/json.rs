//! Parsing of strict JSON, without comments or other extensions, into a tree with source spans.

use jsonc_parser::ast::{Object, Value};
use jsonc_parser::common::Ranged;
use jsonc_parser::{CollectOptions, ParseOptions, parse_to_ast};

use super::syntax_tree::{Entry, Node, NodeKind, SyntaxError};

const STRICT: ParseOptions = ParseOptions {
    allow_comments: false,
    allow_loose_object_property_names: false,
    allow_trailing_commas: false,
    allow_missing_commas: false,
    allow_single_quoted_strings: false,
    allow_hexadecimal_numbers: false,
    allow_unary_plus_numbers: false,
    allow_bare_decimal_point_numbers: false,
    allow_non_finite_numbers: false,
    allow_extended_string_escapes: false,
};

/// Parses `text`, stopping at the first syntax error.
pub(super) fn parse(text: &str) -> Result<Node, Vec<SyntaxError>> {
    let parsed = parse_to_ast(text, &CollectOptions::default(), &STRICT);
    let parsed = parsed.map_err(|error| {
        let message = error.kind().to_string().to_lowercase();
        let offset = error.range().start;
        vec![SyntaxError { offset, message }]
    })?;
    parsed.value.as_ref().map(to_node).ok_or_else(|| {
        let message = "expected a JSON value".to_owned();
        vec![SyntaxError { offset: 0, message }]
    })
}

fn to_node(value: &Value<'_>) -> Node {
    let range = value.range();
    let kind = match value {
        Value::StringLit(text) => NodeKind::String(text.value.to_string()),
        Value::BooleanLit(flag) => NodeKind::Bool(flag.value),
        Value::NumberLit(number) => match number.value.parse() {
            Ok(integer) => NodeKind::Integer(integer),
            Err(_) => number
                .value
                .parse()
                .map_or(NodeKind::Unsupported, NodeKind::Number),
        },
        Value::Object(object) => NodeKind::Table(to_entries(object)),
        Value::Array(_) | Value::NullKeyword(_) => NodeKind::Unsupported,
    };
    let span = range.start..range.end;
    Node { kind, span }
}

fn to_entries(object: &Object<'_>) -> Vec<Entry> {
    let properties = object.properties.iter();
    let entry = |property: &jsonc_parser::ast::ObjectProp<'_>| {
        let range = property.name.range();
        Entry {
            key: property.name.as_str().to_owned(),
            key_span: range.start..range.end,
            node: to_node(&property.value),
        }
    };
    properties.map(entry).collect()
}
