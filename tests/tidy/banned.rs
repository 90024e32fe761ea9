//! Bans that clippy cannot express, because they apply only to published crates or to macro input.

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
    if source.path == "cluster/tests/application/seeded_tokio.rs" {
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

fn is_published(source: &Source) -> bool {
    ["actor/", "cluster/", "protocols/", "resilience/"]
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
    fn select_without_biased_is_reported() {
        let text = "    tokio::select! {\n        a = b => {}\n    }\n";
        assert_eq!(violation_count("actor/src/a.rs", text), 1);
        let text = "    tokio::select! {\n        biased;\n        a = b => {}\n    }\n";
        assert_eq!(violation_count("actor/src/a.rs", text), 0);
    }
}
