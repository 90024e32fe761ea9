//! What files are called, and what stands at their head.

use super::source::Source;

/// The first line says what the file is for. Snippets of the compile-fail suite need not: what they
/// show is in the compiler's answer.
pub(crate) fn check_module_doc(source: &Source) -> Vec<String> {
    let first = source.text.lines().next().unwrap_or_default();
    let has_doc = first
        .strip_prefix("//!")
        .is_some_and(|text| !text.trim().is_empty());
    if has_doc || source.is_snippet() {
        return Vec::new();
    }
    vec![format!(
        "{}:1: begin the file with `//! What it is for`",
        source.path
    )]
}

/// Names under which anything could be put, so that everything ends up there.
const VAGUE_NAMES: [&str; 6] = ["utils", "util", "common", "helpers", "helper", "misc"];

pub(crate) fn check_file_name(source: &Source) -> Vec<String> {
    source
        .path
        .split('/')
        .map(|part| part.trim_end_matches(".rs"))
        .filter(|part| VAGUE_NAMES.contains(part))
        .map(|part| {
            format!(
                "{}: `{part}` says nothing; name it after what it holds",
                source.path
            )
        })
        .collect()
}

#[test]
fn missing_module_doc_is_reported() {
    for text in ["", "use a::b;\n", "\n//! Late.\n", "//!\n//! Empty.\n"] {
        assert_eq!(
            check_module_doc(&Source::new("actor/src/a.rs", text)).len(),
            1,
            "{text:?}"
        );
    }
    assert!(check_module_doc(&Source::new("actor/src/a.rs", "//! A.\n")).is_empty());
    assert!(check_module_doc(&Source::new("tests/compile_fail/fail/a.rs", "")).is_empty());
}

#[test]
fn vague_file_name_is_reported() {
    assert_eq!(
        check_file_name(&Source::new("actor/src/refs/utils.rs", "")).len(),
        1
    );
    assert_eq!(
        check_file_name(&Source::new("actor/src/common/mod.rs", "")).len(),
        1
    );
    assert!(check_file_name(&Source::new("actor/src/refs/commonly.rs", "")).is_empty());
}
