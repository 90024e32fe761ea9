//! Bans that clippy cannot express, because they apply only to some crates or to macro input.

use super::source::Source;

/// Paths that published crates must not use, each with its replacement.
const BANS: &[(&str, &str)] = &[
    ("rand::rng()", "take a seeded generator as an argument"),
    (
        "sync::watch",
        "use `crate::watch`, which has a deterministic wake order",
    ),
    ("mpsc::unbounded_channel(", "use a bounded channel"),
];

pub(crate) fn check_calls(source: &Source) -> Vec<String> {
    // The rules and their tests contain the banned text.
    if source.is_snippet() || source.path.starts_with("tests/tidy/") {
        return Vec::new();
    }

    // It tests the build in which the seed controls tokio's RNG.
    if source.path == "tests/cluster/application/seeded_tokio.rs" {
        return Vec::new();
    }

    let mut violations = check_biased_select(source);
    if is_published(source) {
        for (line, code) in source.all_code() {
            for (call, remedy) in BANS.iter().filter(|(call, _)| code.contains(call)) {
                violations.push(format!(
                    "{}:{line}: `{call}` is banned: {remedy}",
                    source.path
                ));
            }
        }
    }

    violations
}

/// Reports the word `unstable` in the examples, the template and the code that they share. The
/// compiler would accept it, because Cargo unifies the features of the workspace.
pub(crate) fn check_unstable(source: &Source) -> Vec<String> {
    let path = &source.path;
    let is_example = (path.starts_with("examples/") && !source.is_test())
        || path.starts_with("cli/template/")
        || path.starts_with("tests/support/");

    // That one writes its own protocol.
    if !is_example || path == "examples/distributed/simulate_machine.rs" {
        return Vec::new();
    }

    let is_separator = |character: char| !character.is_alphanumeric() && character != '_';
    (source.text.lines().zip(1..))
        .filter(|(text, _)| text.split(is_separator).any(|word| word == "unstable"))
        .map(|(_, line)| format!("{path}:{line}: examples must not use `unstable`"))
        .collect()
}

/// The directories of the examples that must build when they are copied into a new project.
const COPYABLE_EXAMPLES: [&str; 3] = [
    "examples/actors/",
    "examples/recipes/",
    "examples/resilience/",
];

/// Reports a crate of this workspace other than `greenroom` in the examples that can be copied. The
/// compiler would accept it, because they share a package with those that use the launcher.
pub(crate) fn check_copyable(source: &Source) -> Vec<String> {
    let path = &source.path;
    if !COPYABLE_EXAMPLES.iter().any(|dir| path.starts_with(dir)) {
        return Vec::new();
    }

    source
        .all_code()
        .filter(|(_, code)| code.contains("greenroom_"))
        .map(|(line, _)| format!("{path}:{line}: a copy of this example has only `greenroom`"))
        .collect()
}

pub(crate) fn is_published(source: &Source) -> bool {
    [
        "actor/",
        "cluster/",
        "durable/",
        "machine/",
        "protocols/",
        "resilience/",
    ]
    .iter()
    .any(|dir| source.path.starts_with(dir))
}

/// Reports `select!` without `biased`, which polls its branches in an order drawn from tokio's
/// internal RNG. No test seed can reproduce that order.
fn check_biased_select(source: &Source) -> Vec<String> {
    let lines: Vec<_> = source.all_code().collect();
    let mut violations = Vec::new();
    for (index, (line, code)) in lines.iter().enumerate() {
        let Some(start) = code.find("select! {") else {
            continue;
        };

        // The standard library's `cfg_select!` chooses at compile time.
        if code[..start].ends_with("cfg_") {
            continue;
        }

        let rest = &code[start + "select! {".len()..];
        let next = lines.get(index + 1).map_or("", |(_, code)| code.trim());
        if !rest.trim().starts_with("biased;") && !next.starts_with("biased;") {
            violations.push(format!("{}:{line}: `select!` lacks `biased;`", source.path));
        }
    }

    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation_count(path: &str, text: &str) -> usize {
        check_calls(&Source::new(path, text)).len()
    }

    #[test]
    fn each_banned_call_is_reported() {
        for (call, _) in BANS {
            assert_eq!(violation_count("actor/src/a.rs", call), 1, "{call}");
            assert_eq!(
                violation_count("actor/src/a.rs", &format!("// {call}")),
                0,
                "{call}"
            );
            assert_eq!(violation_count("examples/a.rs", call), 0, "{call}");
        }
    }

    #[test]
    fn unstable_is_reported_in_examples() {
        let import = "use greenroom::{System, unstable::sim};";
        for (path, text, count) in [
            ("examples/a.rs", import, 1),
            ("cli/template/src/tests.rs", import, 1),
            ("tests/support/src/a.rs", import, 1),
            ("examples/a.rs", "a.sort_unstable();", 0),
            ("examples/cluster/tests/a.rs", import, 0),
            ("examples/distributed/simulate_machine.rs", import, 0),
        ] {
            let violations = check_unstable(&Source::new(path, text));
            assert_eq!(violations.len(), count, "{path}: {text}");
        }
    }

    #[test]
    fn unpublished_crate_is_reported_in_copyable_examples() {
        let launcher = "use greenroom_launcher::NodeSpec;";
        for (path, text, count) in [
            ("examples/actors/a.rs", launcher, 1),
            ("examples/recipes/a/main.rs", launcher, 1),
            ("examples/resilience/a.rs", "greenroom_support::a();", 1),
            ("examples/actors/a.rs", "use greenroom::prelude::*;", 0),
            ("examples/distributed/a.rs", launcher, 0),
        ] {
            let violations = check_copyable(&Source::new(path, text));
            assert_eq!(violations.len(), count, "{path}: {text}");
        }
    }

    #[test]
    fn select_without_biased_is_reported() {
        let text = "    tokio::select! {\n        a = b => {}\n    }\n";
        assert_eq!(violation_count("actor/src/a.rs", text), 1);
        let text = "    tokio::select! {\n        biased;\n        a = b => {}\n    }\n";
        assert_eq!(violation_count("actor/src/a.rs", text), 0);
        let text = "    cfg_select! {\n        unix => a,\n    }\n";
        assert_eq!(violation_count("actor/src/a.rs", text), 0);
    }
}
