//! The libraries log only through `greenroom_resilience::logging`, which escapes a user's text.

use super::banned::is_published;
use super::source::Source;

/// The macros of `tracing` that take fields.
const MACROS: [&str; 12] = [
    "trace",
    "debug",
    "info",
    "warn",
    "error",
    "event",
    "trace_span",
    "debug_span",
    "info_span",
    "warn_span",
    "error_span",
    "span",
];

/// The other ways to give a subscriber text that it does not escape.
const UNESCAPED: [&str; 5] = [
    "field::display",
    "field::debug",
    "#[instrument",
    "tracing::instrument]",
    "tracing::instrument(",
];

pub(crate) fn check_escaping(source: &Source) -> Vec<String> {
    if !is_published(source) || source.path == "resilience/src/logging.rs" {
        return Vec::new();
    }

    let lines = source.non_test_code();
    let mut violations = Vec::new();
    for (index, (line, code)) in lines.iter().enumerate() {
        // rustfmt can put the name and the value of a span's field on the next two lines.
        let length = if code.ends_with(".record(") { 3 } else { 1 };
        let rest = lines[index..].iter().take(length);
        let call: String = rest.map(|(_, code)| code.trim()).collect();

        if calls_tracing(code) || formats_field(&call) {
            violations.push(format!(
                "{}:{line}: use the macros of `logging`, or its `escaped`",
                source.path
            ));
        }
    }

    violations
}

fn calls_tracing(code: &str) -> bool {
    let is_in_path = |character: char| character.is_alphanumeric() || "_:!".contains(character);
    let mut macros = code
        .split(|character| !is_in_path(character))
        .filter_map(|word| word.strip_suffix('!'));

    macros.any(|name| {
        let name = name
            .trim_start_matches("::")
            .trim_start_matches("tracing::");
        MACROS.contains(&name)
    })
}

fn formats_field(code: &str) -> bool {
    let imports_formatter =
        code.contains("field::{") && (code.contains("display") || code.contains("debug"));
    let records_arguments =
        code.contains(".record(\"") && code.contains("format_args!") && !code.contains("escaped(");

    imports_formatter || records_arguments || UNESCAPED.iter().any(|text| code.contains(text))
}

#[test]
fn unescaped_logging_is_reported() {
    for (text, count) in [
        (r#"tracing::warn!(%key, "failed");"#, 1),
        (r#"Err(error) => error!("{error}"),"#, 1),
        (r#"let span = info_span!("task", %actor);"#, 1),
        ("use tracing::field::{Empty, display};", 1),
        (r#"span.record("key", field::display(key));"#, 1),
        (r#"span.record("key", format_args!("{key}"));"#, 1),
        ("span.record(\n\"key\",\nformat_args!(\"{key}\"),\n);", 1),
        ("#[tracing::instrument(skip_all)]", 1),
        (r#"logging::warn!(%key, "failed");"#, 0),
        (r#"span.record("key", escaped(format_args!("{key}")));"#, 0),
        (r#"compile_error!("no"); // tracing::warn!()"#, 0),
    ] {
        let violations = check_escaping(&Source::new("durable/src/a.rs", text));
        assert_eq!(violations.len(), count, "{text}");
    }
}
