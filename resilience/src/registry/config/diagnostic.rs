//! [`Diagnostic`]: an error in the contents of a configuration file.

use std::fmt;
use std::sync::Arc;

/// The number of characters kept at each end of a long key or message. Two such parts hold the
/// longest list of expected keys.
const KEPT_CHARS: usize = 200;

/// The first error found in the contents of a configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diagnostic {
    /// The name of the invalid configuration file, as passed by the caller.
    pub file: Arc<str>,
    /// The line and column, both starting at 1, of an error in the syntax, a key name or a type.
    /// `None` for errors that are found after parsing, such as a value that is out of range.
    pub location: Option<(usize, usize)>,
    /// The path of the invalid setting, such as `instances.inventory.retry.max_attempts`. Empty if
    /// the error concerns no single key.
    pub path: String,
    /// A description of the error or of the expected value.
    pub message: String,
}

impl Diagnostic {
    pub(super) fn new(file: &Arc<str>, path: &str, message: &str) -> Self {
        Self {
            file: Arc::clone(file),
            location: None,
            path: shorten(path),
            message: shorten(message),
        }
    }
}

/// Removes the middle of a long `text`, because a message ends with the remedy.
fn shorten(text: &str) -> String {
    let offsets = || text.char_indices().map(|(offset, _)| offset);
    match (offsets().nth(KEPT_CHARS), offsets().nth_back(KEPT_CHARS)) {
        (Some(head), Some(tail)) if head < tail => format!("{}..{}", &text[..head], &text[tail..]),
        _ => text.to_owned(),
    }
}

/// Formats as `file:line:column: path: message`, without the parts that are unknown.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)?;
        if let Some((line, column)) = self.location {
            write!(f, ":{line}:{column}")?;
        }

        if !self.path.is_empty() {
            write!(f, ": {}", self.path)?;
        }

        write!(f, ": {}", self.message)
    }
}

impl std::error::Error for Diagnostic {}
