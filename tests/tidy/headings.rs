//! What files are called, and what stands at their head.

use super::source::Source;

/// The first line says what the file is for. Snippets of the compile-fail suite need not: what they
/// show is in the compiler's answer.
pub(crate) fn first_line(source: &Source) -> Vec<String> {
    let first = source.text.lines().next().unwrap_or_default();
    let said = first
        .strip_prefix("//!")
        .is_some_and(|text| !text.trim().is_empty());
    if said || source.is_snippet() {
        return Vec::new();
    }
    vec![format!(
        "{}:1: begin the file with `//! What it is for`",
        source.path
    )]
}

/// Names under which anything could be put, so that everything ends up there.
const SUBJECTLESS: [&str; 6] = ["utils", "util", "common", "helpers", "helper", "misc"];

pub(crate) fn name(source: &Source) -> Vec<String> {
    source
        .path
        .split('/')
        .map(|part| part.trim_end_matches(".rs"))
        .filter(|part| SUBJECTLESS.contains(part))
        .map(|part| {
            format!(
                "{}: `{part}` says nothing; name it after what it holds",
                source.path
            )
        })
        .collect()
}

#[test]
fn a_file_without_a_first_line_is_found() {
    for text in ["", "use a::b;\n", "\n//! Late.\n", "//!\n//! Empty.\n"] {
        assert_eq!(
            first_line(&Source::new("actor/src/a.rs", text)).len(),
            1,
            "{text:?}"
        );
    }
    assert!(first_line(&Source::new("actor/src/a.rs", "//! A.\n")).is_empty());
    assert!(first_line(&Source::new("tests/compile_fail/fail/a.rs", "")).is_empty());
}

#[test]
fn a_file_without_a_subject_is_found() {
    assert_eq!(name(&Source::new("actor/src/refs/utils.rs", "")).len(), 1);
    assert_eq!(name(&Source::new("actor/src/common/mod.rs", "")).len(), 1);
    assert!(name(&Source::new("actor/src/refs/commonly.rs", "")).is_empty());
}
