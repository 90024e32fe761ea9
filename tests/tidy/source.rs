//! Finds the workspace's Rust files and separates their production code from their test code.

use std::fs;
use std::path::{Path, PathBuf};

/// A Rust source file, or a Markdown page.
#[derive(Debug)]
pub(crate) struct Source {
    /// The path relative to the workspace root, with `/` as the separator.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Source {
    pub(crate) fn new(path: &str, text: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            text: text.into(),
        }
    }

    /// Returns whether this file is a snippet of valid or invalid user code in the compile-fail
    /// suite.
    pub(crate) fn is_snippet(&self) -> bool {
        self.path.starts_with("tests/compile_fail/")
            && !self.path.ends_with("/compile_fail/main.rs")
    }

    /// Returns whether this file contains only tests: it is in a `tests` directory, or is named
    /// `tests.rs` or `*_tests.rs`.
    pub(crate) fn is_test(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        self.path.starts_with("tests/")
            || self.path.contains("/tests/")
            || name == "tests.rs"
            || name.ends_with("_tests.rs")
    }

    /// Returns the number of lines before a trailing `mod tests { .. }`, or of all lines if there
    /// is none.
    ///
    /// The test module must be the last item and have its own `#[cfg(..test..)]` attribute.
    pub(crate) fn non_test_line_count(&self) -> usize {
        let lines: Vec<&str> = self.text.lines().collect();
        let last = lines.iter().rposition(|line| *line == "mod tests {");
        match last {
            Some(index) if index > 0 && is_test_cfg(lines[index - 1]) => index - 1,
            _ => lines.len(),
        }
    }

    /// Returns the non-test lines, numbered from 1 and without comments. Empty for a test file.
    ///
    /// A `//` inside a string also truncates its line. This is acceptable, because the text that
    /// follows it is not code.
    pub(crate) fn non_test_code(&self) -> Vec<(usize, &str)> {
        let line_count = if self.is_test() {
            0
        } else {
            self.non_test_line_count()
        };
        self.all_code().take(line_count).collect()
    }

    /// Returns all lines, including tests, numbered from 1 and without comments.
    pub(crate) fn all_code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text.lines().enumerate().map(|(index, line)| {
            let code = line.find("//").map_or(line, |offset| &line[..offset]);
            (index + 1, code)
        })
    }
}

fn is_test_cfg(line: &str) -> bool {
    line.starts_with("#[cfg(") && line.contains("test")
}

/// Returns the root directory of the workspace.
pub(crate) fn workspace_root() -> PathBuf {
    let member = Path::new(env!("CARGO_MANIFEST_DIR"));
    member
        .parent()
        .expect("this crate is in a subdirectory of the workspace")
        .to_owned()
}

/// Reads all Rust files in the workspace, skipping build output and hidden directories.
pub(crate) fn workspace_sources() -> Vec<Source> {
    workspace_files(".rs")
}

/// Reads all Markdown files in the workspace, skipping the same directories.
pub(crate) fn workspace_pages() -> Vec<Source> {
    workspace_files(".md")
}

fn workspace_files(extension: &str) -> Vec<Source> {
    let mut sources = Vec::new();
    walk(&workspace_root(), "", extension, &mut sources);
    sources.sort_by(|a, b| a.path.cmp(&b.path));
    sources
}

fn walk(dir: &Path, prefix: &str, extension: &str, sources: &mut Vec<Source>) {
    let entries = fs::read_dir(dir).expect("the workspace can be read");
    for entry in entries {
        let entry = entry.expect("the workspace can be read");
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || name == "target" || name == "node_modules" {
            continue;
        }

        let path = format!("{prefix}{name}");
        if entry.path().is_dir() {
            walk(&entry.path(), &format!("{path}/"), extension, sources);
        } else if name.ends_with(extension) {
            let text = fs::read_to_string(entry.path()).expect("source files are UTF-8");
            sources.push(Source { path, text });
        }
    }
}

#[test]
fn trailing_test_module_is_excluded_from_non_test_code() {
    let text = "//! A.\n\nfn a() {}\n\n#[cfg(test)]\nmod tests {\n    fn b() {}\n}\n";
    let source = Source::new("actor/src/a.rs", text);
    assert_eq!(source.non_test_line_count(), 4);
    assert_eq!(source.non_test_code().last(), Some(&(4, "")));

    let declared = Source::new("actor/src/a.rs", "#[cfg(test)]\nmod tests;\nfn a() {}\n");
    assert_eq!(declared.non_test_line_count(), 3);
}

#[test]
fn test_files_are_recognized_by_path() {
    for path in [
        "tests/tidy/main.rs",
        "actor/tests/macros/main.rs",
        "actor/src/mailbox/tests/fifo.rs",
        "actor/src/mailbox/loom_tests.rs",
        "resilience/src/backoff/tests.rs",
    ] {
        assert!(Source::new(path, "").is_test(), "{path}");
    }

    assert!(!Source::new("actor/src/testkit/probe.rs", "").is_test());
}

#[test]
fn comments_are_stripped_from_code() {
    let source = Source::new("actor/src/a.rs", "let a = 1; // todo!()\n/// dbg!\n");
    assert_eq!(source.non_test_code(), [(1, "let a = 1; "), (2, "")]);
}
