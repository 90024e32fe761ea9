//! The macros of `tracing`, for text that cannot forge a log line. Not a public API.
//!
//! The default format of `tracing-subscriber` escapes a field that is a string. It writes the
//! message and all other fields as they are, so a key or an error with a line break would start a
//! line of its own. These macros have the syntax of those in `tracing`, and escape the control
//! characters in the message and in `%`, `?` and `format_args!` fields. Any other field must be
//! [`Plain`]. A tidy test makes all Greenroom crates log through them.
//!
//! # Design
//!
//! Strings pass unchanged, and quotes and backslashes are never escaped. So an ordinary line looks
//! as it does with `tracing`, and a JSON format escapes nothing twice but a control character in a
//! formatted value. Escaping happens while a subscriber writes the value: it allocates nothing, and
//! a disabled event evaluates nothing.

use std::fmt::{self, Write as _};

use tracing::field::{self, DisplayValue, Empty};

pub use crate::{
    __debug as debug, __error as error, __info as info, __info_span as info_span, __trace as trace,
    __warn as warn,
};

/// Formatted text, which is displayed with its control characters escaped as in Rust.
#[derive(Debug)]
pub struct Escaped<'a>(pub fmt::Arguments<'a>);

/// Returns `text` as the value of a field, for example for [`Span::record`](tracing::Span::record).
#[must_use]
pub fn escaped(text: fmt::Arguments<'_>) -> DisplayValue<Escaped<'_>> {
    field::display(Escaped(text))
}

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        EscapingWriter(f).write_fmt(self.0)
    }
}

struct EscapingWriter<'a, 'b>(&'a mut fmt::Formatter<'b>);

impl fmt::Write for EscapingWriter<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut written = 0;
        for (offset, control) in text.match_indices(is_control) {
            write!(
                self.0,
                "{}{}",
                &text[written..offset],
                control.escape_default()
            )?;
            written = offset + control.len();
        }

        self.0.write_str(&text[written..])
    }
}

/// Returns whether `character` can end a line, control a terminal, or reorder the text after it.
fn is_control(character: char) -> bool {
    let is_separator = matches!(character, '\u{2028}' | '\u{2029}');
    let sets_direction = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    character.is_control() || is_separator || sets_direction
}

/// A value that needs no escaping, or that a subscriber escapes because it receives it as a string.
///
/// A `dyn Error` is not one, because a subscriber writes it with `Display`.
#[diagnostic::on_unimplemented(note = "log the value with `%` or `?`, which escapes it")]
pub trait Plain {}

macro_rules! impl_plain {
    ($($type:ty),*) => { $(impl Plain for $type {})* };
}

impl_plain!(
    bool, u8, u16, u32, u64, u128, usize, i32, i64, f64, str, String, Empty
);
impl<T: Plain + ?Sized> Plain for &T {}
impl<T: Plain> Plain for Option<T> {}

/// Returns `value`, and fails to compile unless it is [`Plain`].
#[inline]
pub fn plain<T: Plain>(value: &T) -> &T {
    value
}

/// Calls the macro `$name` of `tracing`. Each rule moves one argument, escaped, into the brackets.
#[doc(hidden)]
#[macro_export]
macro_rules! __log {
    // The end of an event is its message, and a span has none.
    ($name:ident [$($done:tt)*] $text:literal $($arguments:tt)*) => {
        ::tracing::$name!(
            $($done)* "{}", $crate::logging::Escaped(format_args!($text $($arguments)*))
        )
    };
    ($name:ident [$($done:tt)*]) => {
        ::tracing::$name!($($done)*)
    };

    ($name:ident [] target: $target:expr, $($rest:tt)*) => {
        $crate::__log!($name [target: $target,] $($rest)*)
    };

    // A subscriber writes this field without escaping it, even if it is a string.
    ($name:ident $done:tt message $($rest:tt)*) => {
        compile_error!("give the message as a format string")
    };

    // Fields with a name and a value.
    ($name:ident [$($done:tt)*] $($key:ident).+ = format_args!$text:tt $(, $($rest:tt)*)?) => {
        $crate::__log!(
            $name
            [$($done)* $($key).+ = $crate::logging::escaped(format_args!$text),]
            $($($rest)*)?
        )
    };
    ($name:ident $done:tt $($key:ident).+ = %$value:expr $(, $($rest:tt)*)?) => {
        $crate::__log!($name $done $($key).+ = format_args!("{}", &$value) $(, $($rest)*)?)
    };
    ($name:ident $done:tt $($key:ident).+ = ?$value:expr $(, $($rest:tt)*)?) => {
        $crate::__log!($name $done $($key).+ = format_args!("{:?}", &$value) $(, $($rest)*)?)
    };
    ($name:ident [$($done:tt)*] $($key:ident).+ = $value:expr $(, $($rest:tt)*)?) => {
        $crate::__log!(
            $name [$($done)* $($key).+ = $crate::logging::plain(&$value),] $($($rest)*)?
        )
    };

    // Fields that are named after their value.
    ($name:ident $done:tt %$($key:ident).+ $(, $($rest:tt)*)?) => {
        $crate::__log!($name $done $($key).+ = %$($key).+ $(, $($rest)*)?)
    };
    ($name:ident $done:tt ?$($key:ident).+ $(, $($rest:tt)*)?) => {
        $crate::__log!($name $done $($key).+ = ?$($key).+ $(, $($rest)*)?)
    };
    ($name:ident $done:tt $($key:ident).+ $(, $($rest:tt)*)?) => {
        $crate::__log!($name $done $($key).+ = $($key).+ $(, $($rest)*)?)
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __trace {
    ($($arguments:tt)*) => { $crate::__log!(trace [] $($arguments)*) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __debug {
    ($($arguments:tt)*) => { $crate::__log!(debug [] $($arguments)*) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __info {
    ($($arguments:tt)*) => { $crate::__log!(info [] $($arguments)*) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __warn {
    ($($arguments:tt)*) => { $crate::__log!(warn [] $($arguments)*) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __error {
    ($($arguments:tt)*) => { $crate::__log!(error [] $($arguments)*) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __info_span {
    (parent: $parent:expr, $span:literal, $($fields:tt)*) => {
        $crate::__log!(info_span [parent: $parent, $span,] $($fields)*)
    };
    ($span:literal, $($fields:tt)*) => {
        $crate::__log!(info_span [$span,] $($fields)*)
    };
}
