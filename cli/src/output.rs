//! [`Output`]: tables or JSON on stdout, and progress, warnings and errors on stderr.

use std::io::{self, ErrorKind, Write};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use comfy_table::{Table, presets};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;
use serde_json::json;

pub(crate) struct Output {
    is_json: bool,
}

impl Output {
    /// Prints JSON with or without `--json`.
    pub(crate) const JSON: Self = Self { is_json: true };

    pub(crate) const fn new(is_json: bool) -> Self {
        Self { is_json }
    }

    /// Prints `value` with `--json`, and otherwise the result of `text`.
    pub(crate) fn print(
        &self,
        value: &impl Serialize,
        text: impl FnOnce() -> String,
    ) -> Result<()> {
        let text = if self.is_json {
            printable_json(&serde_json::to_string_pretty(value)?)
        } else {
            text()
        };

        written(writeln!(io::stdout(), "{text}"))
    }

    pub(crate) fn warn(&self, message: &str) {
        self.report("warning", message);
    }

    pub(crate) fn warn_all(&self, messages: &[String]) {
        for message in messages {
            self.warn(message);
        }
    }

    pub(crate) fn error(&self, error: &anyhow::Error) {
        // Many errors repeat their source in their own message.
        let mut message = error.to_string();
        for cause in error.chain().skip(1).map(ToString::to_string) {
            if !message.contains(&cause) {
                message = format!("{message}: {cause}");
            }
        }

        self.report("error", &message);
    }

    fn report(&self, level: &str, message: &str) {
        let line = if self.is_json {
            printable_json(&json!({ level: message }).to_string())
        } else {
            format!("{level}: {}", printable(message))
        };

        // There is nowhere to report a failure to write to stderr.
        let _ = writeln!(io::stderr(), "{line}");
    }

    /// Returns a progress bar of `length` steps, or a spinner without a length. It is drawn only if
    /// stderr is a terminal, and is cleared when it is dropped.
    pub(crate) fn progress(&self, message: String, length: Option<u64>) -> ProgressBar {
        if self.is_json {
            return ProgressBar::hidden();
        }

        let (bar, template) = match length {
            Some(length) => (ProgressBar::new(length), "{bar:30} {pos}/{len} {wide_msg}"),
            None => (ProgressBar::new_spinner(), "{spinner} {elapsed} {wide_msg}"),
        };

        let style = ProgressStyle::with_template(template).expect("the templates are valid");
        let bar = bar.with_style(style).with_message(message);
        bar.enable_steady_tick(Duration::from_millis(100));

        bar.with_finish(ProgressFinish::AndClear)
    }

    /// Like [`progress`](Self::progress), but counts bytes.
    pub(crate) fn byte_progress(&self, message: &str, length: Option<u64>) -> ProgressBar {
        let template = match length {
            Some(_) => "{bar:30} {bytes}/{total_bytes} {bytes_per_sec} {wide_msg}",
            None => "{spinner} {bytes} {bytes_per_sec} {wide_msg}",
        };
        let style = ProgressStyle::with_template(template).expect("the templates are valid");
        self.progress(message.to_owned(), length).with_style(style)
    }
}

/// Checks the result of a write to stdout. A reader such as `head` may close the pipe early.
pub(crate) fn written(result: io::Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result.context("cannot write to stdout"),
    }
}

pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);

    for row in rows {
        table.add_row(row.map(|cell| printable(&cell)));
    }

    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }

    table.trim_fmt()
}

/// Formats milliseconds since the Unix epoch as in RFC 3339, which ends with the year 9999.
pub(crate) fn timestamp(ms: u64) -> String {
    const LATEST: u64 = 253_402_300_799_999;
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms.min(LATEST))).to_string()
}

/// Returns the text of `value`, or a hyphen if there is none.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Escapes control characters, because the users of a service choose entity keys and saga IDs and
/// must not control the operator's terminal.
pub(crate) fn printable(text: &str) -> String {
    let escape = |c: char| {
        if c.is_control() {
            c.escape_default().to_string()
        } else {
            c.to_string()
        }
    };
    text.chars().map(escape).collect()
}

/// Escapes the control characters that JSON allows in strings. Some terminals obey them too.
fn printable_json(json: &str) -> String {
    let escape = |c: char| match c {
        '\u{7f}'..='\u{9f}' => format!("\\u{:04x}", u32::from(c)),
        _ => c.to_string(),
    };
    json.chars().map(escape).collect()
}
