//! Rules for Markdown pages. lychee checks their links, in `.ci/run links`.

use super::source::Source;

const SUMMARY: &str = "docs/SUMMARY.md";

/// A fenced block of code.
struct Block<'a> {
    /// The number of the opening line.
    line: usize,
    /// The text after the opening fence, such as `rust,no_run`.
    info: &'a str,
    /// The lines, without their indentation.
    code: Vec<&'a str>,
}

impl Block<'_> {
    fn is_rust(&self) -> bool {
        self.info.starts_with("rust")
    }
}

/// Splits a page into its numbered lines of prose and its blocks of code.
fn parse(page: &Source) -> (Vec<(usize, &str)>, Vec<Block<'_>>) {
    let mut prose = Vec::new();
    let mut blocks = Vec::new();

    let mut lines = (1..).zip(page.text.lines().map(str::trim));
    while let Some((line, text)) = lines.next() {
        let Some(info) = text.strip_prefix("```") else {
            prose.push((line, text));
            continue;
        };

        let rest = lines.by_ref().map(|(_, text)| text);
        let code = rest.take_while(|text| *text != "```").collect();
        blocks.push(Block { line, info, code });
    }

    (prose, blocks)
}

/// Reports what only rustdoc renders correctly.
pub(crate) fn check_markdown(page: &Source) -> Vec<String> {
    let mut violations = Vec::new();
    let mut report = |line, problem| violations.push(format!("{}:{line}: {problem}", page.path));
    let (prose, blocks) = parse(page);

    if !page.text.starts_with("# ") {
        report(1, "start the page with a `# Title`");
    }

    for block in blocks {
        // rustdoc takes a block with only these attributes for Rust, but a Git host does not.
        if ["", "no_run", "ignore", "should_panic", "compile_fail"].contains(&block.info) {
            report(block.line, "name the language of this block");
        }

        let is_hidden = |text: &&str| *text == "#" || text.starts_with("# ");
        if block.is_rust() && block.code.iter().any(is_hidden) {
            report(block.line, "a Git host shows the `# ` lines of this block");
        }
    }

    for (line, text) in prose {
        let mut after_labels = text.split("`]").skip(1);
        if after_labels.any(|rest| !rest.starts_with('(')) {
            report(line, "give this link a target in parentheses");
        }
    }

    violations
}

/// Reports Rust code that is neither a doctest nor an excerpt of the template, which has tests.
pub(crate) fn check_code_is_tested(pages: &[Source], sources: &[Source]) -> Vec<String> {
    let doctested: Vec<String> = sources.iter().flat_map(included_pages).collect();
    let template: Vec<&str> = sources
        .iter()
        .filter(|source| source.path.starts_with("cli/template/"))
        .flat_map(|source| source.text.lines().map(str::trim))
        .collect();

    let mut violations = Vec::new();
    for page in pages {
        let (_, blocks) = parse(page);
        for block in blocks.iter().filter(|block| block.is_rust()) {
            let place = format!("{}:{}", page.path, block.line);
            if block.info.contains("ignore") {
                let mut excerpts = template.windows(block.code.len().max(1));
                if !excerpts.any(|excerpt| excerpt == block.code) {
                    violations.push(format!("{place}: cli/template lacks this ignored code"));
                }
            } else if !doctested.contains(&page.path) {
                violations.push(format!("{place}: add this page to tests/guides"));
            }
        }
    }

    violations
}

/// Returns the paths of the files that `source` includes as documentation.
fn included_pages(source: &Source) -> Vec<String> {
    let includes = source.text.split("doc = include_str!(\"").skip(1);
    let relative_paths = includes.filter_map(|rest| rest.split('"').next());

    let resolve = |relative: &str| {
        let mut path: Vec<&str> = source.path.split('/').collect();
        path.pop();
        for part in relative.split('/') {
            if part == ".." {
                path.pop();
            } else {
                path.push(part);
            }
        }
        path.join("/")
    };
    relative_paths.map(resolve).collect()
}

/// Reports the pages of `docs/` that the book's table of contents omits.
pub(crate) fn check_summary(pages: &[Source]) -> Vec<String> {
    let summary = pages.iter().find(|page| page.path == SUMMARY);
    let summary = &summary.expect("the book has a table of contents").text;

    pages
        .iter()
        .filter(|page| page.path != SUMMARY)
        .filter_map(|page| page.path.strip_prefix("docs/"))
        .filter(|path| !summary.contains(&format!("({path})")))
        .map(|path| format!("docs/{path}: add this page to {SUMMARY}"))
        .collect()
}

/// Reports comments that name a missing guide. The API reference cannot link to the repository.
pub(crate) fn check_mentions(pages: &[Source], sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        let guides = source
            .text
            .split(['`', '#'])
            .filter(|span| span.starts_with("docs/") && span.ends_with(".md"));

        for guide in guides {
            if !pages.iter().any(|page| page.path == guide) {
                violations.push(format!("{}: {guide} does not exist", source.path));
            }
        }
    }

    violations
}

#[test]
fn rustdoc_syntax_is_reported() {
    let cases = [
        (
            "# A\n\n[`B`](b.md)\n```rust\n#[actor]\n```\n```sh\n# [`C`]\n```\n",
            0,
        ),
        ("## A\n", 1),
        ("# A\n```\nlet a = 1;\n```\n", 1),
        ("# A\n```no_run\nlet a = 1;\n```\n", 1),
        ("# A\n  ```rust,no_run\n  # let a = 1;\n  ```\n", 1),
        ("# A\nSee [`B`].\n", 1),
    ];

    for (text, expected) in cases {
        let violations = check_markdown(&Source::new("a.md", text));
        assert_eq!(violations.len(), expected, "{text}");
    }
}

#[test]
fn untested_code_is_reported() {
    let sources = [
        Source::new("tests/a.rs", "#[doc = include_str!(\"../docs/a.md\")]"),
        Source::new("cli/template/src/main.rs", "fn main() {\n    run();\n}\n"),
    ];
    let cases = [
        ("docs/a.md", "```rust\nstop();\n```\n", 0),
        ("docs/b.md", "```rust\nstop();\n```\n", 1),
        ("docs/b.md", "```rust,ignore\nrun();\n```\n", 0),
        ("docs/a.md", "```rust,ignore\nstop();\n```\n", 1),
    ];

    for (path, text, expected) in cases {
        let violations = check_code_is_tested(&[Source::new(path, text)], &sources);
        assert_eq!(violations.len(), expected, "{path}: {text}");
    }
}

#[test]
fn unlisted_and_missing_pages_are_reported() {
    let pages = [
        Source::new(SUMMARY, "- [A](a.md)\n"),
        Source::new("docs/a.md", ""),
        Source::new("docs/b.md", ""),
    ];
    assert_eq!(check_summary(&pages).len(), 1);

    let source = Source::new("src/a.rs", "//! See `docs/a.md` and `docs/c.md#limits`.\n");
    assert_eq!(
        check_mentions(&pages, &[source]),
        ["src/a.rs: docs/c.md does not exist"]
    );
}
