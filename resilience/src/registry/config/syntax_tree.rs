//! [`Node`]: a syntax tree with source spans, common to TOML and JSON.

use std::ops::Range;

/// A value and its byte range in the file.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Node {
    pub(super) kind: NodeKind,
    pub(super) span: Range<usize>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum NodeKind {
    Bool(bool),
    Integer(i128),
    Number(f64),
    String(String),
    /// A table with its entries as written, which may include duplicate keys.
    Table(Vec<Entry>),
    /// A value of a type that no setting accepts, such as an array.
    Unsupported,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) key_span: Range<usize>,
    pub(super) node: Node,
}

/// A syntax error and its byte offset in the file.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct SyntaxError {
    pub(super) offset: usize,
    pub(super) message: String,
}
