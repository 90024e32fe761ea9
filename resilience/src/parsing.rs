//! Helpers for configuration text, shared with the other Greenroom crates. Not a public API.
//!
//! Without its limits, a malformed file can make humantime 2.4 panic, or toml 1.2 overflow the
//! stack.

use std::time::Duration;

use toml_parser::parser::{RecursionGuard, parse_document};

/// The maximum length of a duration in bytes.
const MAX_DURATION_LENGTH: usize = 64;

/// The maximum number of digits before each unit of a duration.
const MAX_DURATION_DIGITS: usize = 10;

/// The maximum nesting of inline tables and arrays in TOML. A valid file needs at most 4 levels.
pub const MAX_NESTING: u32 = 8;

/// The remedy for a file that is not valid UTF-8.
pub const SAVE_AS_UTF8: &str = "save the file as UTF-8, not as UTF-16 or in a Windows code page";

/// The names that serde and toml give to expected types, and their names in the documentation.
const TYPE_NAMES: [(&str, &str); 6] = [
    ("expected u32", "expected an integer from 0 to 4294967295"),
    ("expected f64", "expected a number"),
    ("expected a sequence", "expected an array"),
    ("field `$__toml_private_datetime`", "value (a date)"),
    ("expected a map", "expected a table"),
    (
        "expected any valid TOML value",
        "expected a value or no key",
    ),
];

/// Returns the error `message` of a deserializer, with the documentation's names for types.
#[must_use]
pub fn rename_types(message: &str) -> String {
    let mut message = message.to_owned();
    for (name, plain_name) in TYPE_NAMES {
        message = message.replace(name, plain_name);
    }
    message
}

/// Parses a duration with units, such as `1h 30m`. Returns `None` if it is malformed, too long or
/// [ambiguous](duration_ambiguity).
#[must_use]
pub fn duration(text: &str) -> Option<Duration> {
    let digits = |number: &str| number.bytes().filter(u8::is_ascii_digit).count();
    let most_digits = text.split(char::is_alphabetic).map(digits).max()?;
    if text.len() > MAX_DURATION_LENGTH || most_digits > MAX_DURATION_DIGITS {
        return None;
    }

    if duration_ambiguity(text).is_some() {
        return None;
    }

    humantime::parse_duration(text).ok()
}

/// Returns the reason and the remedy if humantime may read `text` as another duration than its
/// author means.
#[must_use]
pub fn duration_ambiguity(text: &str) -> Option<&'static str> {
    let is_numeric = |character: char| character.is_ascii_digit() || character == '.';
    let mut units = text.split(|character: char| !character.is_alphabetic());

    // humantime ignores the spaces in a number, so `1 30m` would be 130 minutes.
    let mut adjacent_words = text.split_whitespace().zip(text.split_whitespace().skip(1));
    let has_split_number = adjacent_words
        .any(|(first, second)| first.ends_with(is_numeric) && second.starts_with(is_numeric));

    if units.any(|unit| unit == "M") {
        Some(r#"the unit "M" is ambiguous; write "m" for minutes, or "months""#)
    } else if has_split_number {
        Some(r#"a number has no unit; write "1h 30m" or "1500ms", not "1 30m" or "1 500ms""#)
    } else {
        None
    }
}

/// Removes the byte order mark with which editors on Windows start a UTF-8 file.
#[must_use]
pub fn without_bom(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// Returns the `message` of a syntax error in `line` of `text`, counted from 1. Adds the likely
/// cause if that is a character that an editor has inserted, and does not show as such.
#[must_use]
pub fn explain_syntax_error(message: &str, text: &str, line: usize) -> String {
    let line = without_bom(text)
        .lines()
        .nth(line.saturating_sub(1))
        .unwrap_or_default();
    let code = line.split('#').next().unwrap_or_default();

    let cause = code.chars().find_map(|character| match character {
        '\0' => Some("the file seems to be UTF-16; save it as UTF-8"),
        '‘'..='‟' | '«' | '»' => Some("the line has typographic quotes; use straight ones"),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            Some("the line has an invisible character; type it again")
        }
        _ if character.is_whitespace() && !character.is_ascii() => {
            Some("the line has a non-breaking or other special space; use an ordinary one")
        }
        _ => None,
    });

    match cause {
        Some(cause) => format!("{message} ({cause})"),
        None => message.to_owned(),
    }
}

/// Returns the byte offset at which TOML `text` exceeds [`MAX_NESTING`], if it does. Other syntax
/// errors are left to toml.
#[must_use]
pub fn excessive_nesting(text: &str) -> Option<usize> {
    let tokens = toml_parser::Source::new(text).lex().into_vec();
    let mut offset = None;
    let mut on_error = |error: toml_parser::ParseError| {
        if error.description().contains("recursion") {
            offset.get_or_insert_with(|| error.unexpected().map_or(0, |span| span.start()));
        }
    };

    parse_document(
        &tokens,
        &mut RecursionGuard::new(&mut (), MAX_NESTING),
        &mut on_error,
    );

    offset
}
