//! Tests that values and files, as people and editors write them, are never misread.

use std::fs;

use super::*;
use crate::parsing::duration;

const TOML: &str = "[instances.shop]\ntimeout = \"2s\"\n";
const JSON: &str = "{ \"instances\": {\n\"shop\": { \"timeout\": \"2s\" } } }\n";

#[test]
fn clear_durations_have_their_usual_meaning() {
    for (text, expected) in [
        ("250ms", ms(250)),
        ("1.5s", ms(1_500)),
        ("1m", secs(60)),
        ("1h 30m", secs(5_400)),
        ("1h30min", secs(5_400)),
        ("1 hour 30 minutes", secs(5_400)),
        ("2\u{a0}s", secs(2)),
        (" 2s\r\n", secs(2)),
        ("1month", secs(2_630_016)),
    ] {
        assert_eq!(duration(text), Some(expected), "{text:?}");
    }
}

#[test]
fn ambiguous_durations_are_refused_with_the_right_spelling() {
    // A duration alone, and as the first and the second of two forms.
    for key in ["throttle.window", "timeout", "retry.backoff"] {
        for (text, remedy) in [
            ("1M", r#"write "m" for minutes"#),
            ("1h 30 M", r#"write "m" for minutes"#),
            ("1M30s", r#"write "m" for minutes"#),
            ("1 30m", "a number has no unit"),
            ("1\u{202f}500ms", "a number has no unit"),
            ("1. 5s", "a number has no unit"),
        ] {
            assert_eq!(duration(text), None, "{text:?}");

            let error = error_for(&format!("[instances.a]\n{key} = \"{text}\""));
            assert!(error.contains(key) && error.contains(remedy), "{error}");
        }
    }
}

#[test]
fn other_notations_are_refused() {
    for (setting, expected) in [
        ("timeout = '1,5s'", "a duration such as"),
        ("timeout = '1:30'", "a duration such as"),
        ("timeout = '1m30'", "a duration such as"),
        ("timeout = '500MS'", "a duration such as"),
        ("timeout = 'PT5S'", "a duration such as"),
        ("timeout = 500", "a duration such as"),
        ("rate_limit.permits = '100/s'", "an integer"),
        ("rate_limit = { permits = 1, burst = '1M' }", "integer"),
        ("circuit_breaker.failure_rate = '50%'", "a number"),
        ("circuit_breaker.failure_rate = 50", "at most 1"),
        ("retry.budget.ratio = 20", "between 0 and 1"),
        ("hedge.quantile = 95", "at most 0.9"),
    ] {
        let error = error_for(&format!("[instances.a]\nidempotent = true\n{setting}"));
        assert!(error.contains(expected), "{setting}: {error}");
    }
}

#[test]
fn files_from_windows_are_read_like_clean_ones() {
    for (file, text) in [("a.toml", TOML), ("a.json", JSON), ("A.TOML", TOML)] {
        let registry = Registry::new();
        registry.load_str(file, text).unwrap();

        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        assert!(registry.load_str(file, &text).unwrap().is_empty(), "{file}");
    }
}

#[test]
fn characters_that_an_editor_has_inserted_are_named() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let directory = tempfile::tempdir().unwrap();

    for (file, text) in [("a.toml", TOML), ("a.json", JSON)] {
        let with_value = |value| text.replace(" \"2s\"", value).into_bytes();
        for (bytes, cause) in [
            (with_value(" “2s”"), "typographic quotes"),
            (with_value("\u{a0}\"2s\""), "non-breaking"),
            (with_value(" \"2s\u{200b}\""), "invisible character"),
            (utf16(text), "UTF-16"),
            (utf16(&format!("\u{feff}{text}")), "UTF-16"),
            ("\u{feff}".into(), "is empty"),
        ] {
            let path = directory.path().join(file);
            fs::write(&path, bytes).unwrap();

            let error = Registry::new().load(path).unwrap_err().to_string();
            assert!(error.contains(cause), "expected {cause}: {error}");
        }
    }

    let error = error_for("[instances.a]\ntimeout = 2 # Ann’s choice");
    assert!(!error.contains("typographic"), "{error}");
}
