//! Rules for file names and module docs.

use super::source::Source;

/// Reports a file whose first line is not a module doc. Compile-fail snippets are exempt, because
/// the expected compiler output documents them.
pub(crate) fn check_module_doc(source: &Source) -> Vec<String> {
    let first = source.text.lines().next().unwrap_or_default();
    let has_doc = first
        .strip_prefix("//!")
        .is_some_and(|text| !text.trim().is_empty());
    if has_doc || source.is_snippet() {
        return Vec::new();
    }

    vec![format!(
        "{}:1: missing module doc; start the file with a `//!` line",
        source.path
    )]
}

/// Names so generic that the module would attract unrelated code.
const VAGUE_NAMES: [&str; 6] = ["utils", "util", "common", "helpers", "helper", "misc"];

pub(crate) fn check_file_name(source: &Source) -> Vec<String> {
    source
        .path
        .split('/')
        .map(|part| part.trim_end_matches(".rs"))
        .filter(|part| VAGUE_NAMES.contains(part))
        .map(|part| {
            format!(
                "{}: the name `{part}` is too vague; name the module after its contents",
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
