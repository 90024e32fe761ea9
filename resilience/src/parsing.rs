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

/// Parses a duration with units, such as `1h 30m`. Returns `None` if it is malformed or too long.
#[must_use]
pub fn duration(text: &str) -> Option<Duration> {
    let digits = |number: &str| number.bytes().filter(u8::is_ascii_digit).count();
    let most_digits = text.split(char::is_alphabetic).map(digits).max()?;
    if text.len() > MAX_DURATION_LENGTH || most_digits > MAX_DURATION_DIGITS {
        return None;
    }

    humantime::parse_duration(text).ok()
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
