//! The code that the README and the tutorial quote from the template of `greenroom new`.

/// Reports each `rust,ignore` block of `page` that is not in `code`, apart from its indentation.
pub(crate) fn check(path: &str, page: &str, code: &str) -> Vec<String> {
    let unindent = |text: &str| {
        text.lines()
            .map(|line| format!("{}\n", line.trim()))
            .collect()
    };
    let code: String = unindent(code);
    let blocks = page.split("```rust,ignore\n").skip(1);
    blocks
        .filter_map(|rest| rest.split("```").next())
        .filter(|block| !code.contains(&unindent(block)))
        .map(|block| format!("{path}: the template no longer has this code:\n{block}"))
        .collect()
}

#[test]
fn changed_excerpt_is_reported() {
    let page = "```rust,ignore\nlet a = 1;\n```\n```rust,ignore\nlet b = 2;\n```\n";
    assert_eq!(
        check("a.md", page, "    let a = 1;\n    let b = 3;\n").len(),
        1
    );
}
