//! The line width limit, which rustfmt does not enforce for comments and strings.

use super::source::Source;

const MAX_COLUMNS: usize = 100;

/// Reports lines over the limit. Table rows in doc comments are exempt: they cannot be wrapped.
pub(crate) fn check_line_width(source: &Source) -> Vec<String> {
    source
        .text
        .lines()
        .enumerate()
        .filter(|(_, line)| !is_doc_table_row(line))
        .map(|(index, line)| (index + 1, line.chars().count()))
        .filter(|(_, columns)| *columns > MAX_COLUMNS)
        .map(|(line, columns)| {
            let path = &source.path;
            format!("{path}:{line}: line has {columns} columns, but the limit is {MAX_COLUMNS}")
        })
        .collect()
}

fn is_doc_table_row(line: &str) -> bool {
    let line = line.trim_start();
    line.starts_with("/// |") || line.starts_with("//! |")
}

#[test]
fn wide_line_is_reported() {
    let violations = |text: String| check_line_width(&Source::new("a.rs", text));
    assert!(violations("é".repeat(100)).is_empty());
    assert_eq!(
        violations("é".repeat(101)),
        ["a.rs:1: line has 101 columns, but the limit is 100"]
    );

    let cell = "a".repeat(100);
    assert_eq!(violations(format!("/// {cell}\n")).len(), 1);
    assert!(violations(format!("    /// | {cell} |\n")).is_empty());
    assert_eq!(violations(format!("    | {cell} |\n")).len(), 1);
}
