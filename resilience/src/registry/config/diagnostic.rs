//! [`Diagnostic`]: what is wrong in a file, and where; [`Mistakes`], all of them.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// The most mistakes that are kept of one file; the others are counted. Whoever has mended a
/// hundred loads the file again.
pub const MAX_DIAGNOSTICS: usize = 100;

/// How much of a value is shown.
const MAX_SNIPPET_CHARS: usize = 60;

/// Something in a configuration file that is not as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
    /// The path of the setting, such as `instances.inventory.retry.attempts`; empty where the file
    /// can't be parsed.
    pub path: String,
    /// What is wrong, or what was expected.
    pub message: String,
    /// What is written there, where that is a single value.
    pub found: Option<String>,
}

/// `12:9: instances.inventory.retry.attempts: expected a whole number, found "three"`.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: ", self.line, self.column)?;
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.message)?;
        match &self.found {
            Some(found) => write!(f, ", found {found}"),
            None => Ok(()),
        }
    }
}

/// All that is wrong in one file, in its order: at most [`MAX_DIAGNOSTICS`], and how many more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostics {
    /// The file, as it was named.
    pub file: Arc<str>,
    /// What is wrong in it.
    pub list: Vec<Diagnostic>,
    /// How many more there are.
    pub omitted: usize,
}

/// A line for each, beginning with the name of the file as compilers have it.
impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, diagnostic) in self.list.iter().enumerate() {
            let separator = if index == 0 { "" } else { "\n" };
            write!(f, "{separator}{}:{diagnostic}", self.file)?;
        }
        match self.omitted {
            0 => Ok(()),
            omitted => write!(f, "\n{}: and {omitted} more", self.file),
        }
    }
}

impl std::error::Error for Diagnostics {}

/// Collects mistakes by their place in a text.
#[derive(Debug)]
pub(super) struct DiagnosticCollector<'t> {
    text: &'t str,
    diagnostics: Vec<(usize, Diagnostic)>,
}

impl<'t> DiagnosticCollector<'t> {
    pub(super) const fn new(text: &'t str) -> Self {
        let diagnostics = Vec::new();
        Self { text, diagnostics }
    }

    /// Notes what is wrong with the value there.
    pub(super) fn report_value(
        &mut self,
        span: Range<usize>,
        path: &str,
        message: impl Into<String>,
    ) {
        let found = Some(self.snippet(&span));
        self.push(span.start, path, message.into(), found);
    }

    /// Notes what is wrong there, where the value alone says nothing.
    pub(super) fn report_at(&mut self, offset: usize, path: &str, message: impl Into<String>) {
        self.push(offset, path, message.into(), None);
    }

    /// What is written there, on one line and not too much of it.
    pub(super) fn snippet(&self, span: &Range<usize>) -> String {
        let source = self.text.get(span.clone()).unwrap_or_default();
        let line = source.lines().next().unwrap_or_default();
        let snippet: String = line.chars().take(MAX_SNIPPET_CHARS).collect();
        let ellipsis = if snippet.len() < source.len() {
            ".."
        } else {
            ""
        };
        format!("{snippet}{ellipsis}")
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.diagnostics.is_empty()
    }

    /// In the order of the file, and each once: what a set says is found again in every instance
    /// that extends it.
    pub(super) fn finish(self, file: Arc<str>) -> Diagnostics {
        let Self {
            text,
            mut diagnostics,
        } = self;
        diagnostics.sort_by(|(offset, first), (other_offset, second)| {
            (offset, &first.path, &first.message).cmp(&(
                other_offset,
                &second.path,
                &second.message,
            ))
        });
        diagnostics.dedup();
        let omitted = diagnostics.len().saturating_sub(MAX_DIAGNOSTICS);
        diagnostics.truncate(MAX_DIAGNOSTICS);
        let located = diagnostics.into_iter().map(|(offset, diagnostic)| {
            let before = text.get(..offset).unwrap_or(text);
            let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
            Diagnostic {
                line: before.matches('\n').count() + 1,
                column: before[line_start..].chars().count() + 1,
                ..diagnostic
            }
        });
        let list = located.collect();
        Diagnostics {
            file,
            list,
            omitted,
        }
    }

    fn push(&mut self, offset: usize, path: &str, message: String, found: Option<String>) {
        let diagnostic = Diagnostic {
            line: 0,
            column: 0,
            path: path.to_owned(),
            message,
            found,
        };
        self.diagnostics.push((offset, diagnostic));
    }
}
