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

pub(crate) fn calls(source: &Source) -> Vec<String> {
    // The rules and their tests contain the banned text.
    if source.is_snippet() || source.path.starts_with("tests/tidy/") {
        return Vec::new();
    }
    let mut found = unbiased(source);
    if is_published(source) {
        for (line, code) in source.all_code() {
            for (call, remedy) in BANS.iter().filter(|(call, _)| code.contains(call)) {
                found.push(format!(
                    "{}:{line}: `{call}` is banned: {remedy}",
                    source.path
                ));
            }
        }
    }
    found
}

fn is_published(source: &Source) -> bool {
    ["actor/", "protocols/", "resilience/"]
        .iter()
        .any(|folder| source.path.starts_with(folder))
}

/// Without `biased`, `select!` takes its turns from tokio's own random numbers, which no seed gives
/// again.
fn unbiased(source: &Source) -> Vec<String> {
    let lines: Vec<_> = source.all_code().collect();
    let mut found = Vec::new();
    for (at, (line, code)) in lines.iter().enumerate() {
        let Some(begin) = code.find("select! {") else {
            continue;
        };
        let rest = &code[begin + "select! {".len()..];
        let next = lines.get(at + 1).map_or("", |(_, code)| code.trim());
        if !rest.trim().starts_with("biased;") && !next.starts_with("biased;") {
            found.push(format!("{}:{line}: begin it with `biased;`", source.path));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str, text: &str) -> usize {
        calls(&Source::new(path, text)).len()
    }

    #[test]
    fn each_banned_call_is_found() {
        for (call, _) in BANS {
            assert_eq!(found("actor/src/a.rs", call), 1, "{call}");
            assert_eq!(found("actor/src/a.rs", &format!("// {call}")), 0, "{call}");
            assert_eq!(found("examples/a.rs", call), 0, "{call}");
        }
    }

    #[test]
    fn a_select_that_tosses_a_coin_is_found() {
        let text = "    tokio::select! {\n        a = b => {}\n    }\n";
        assert_eq!(found("actor/src/a.rs", text), 1);
        let text = "    tokio::select! {\n        biased;\n        a = b => {}\n    }\n";
        assert_eq!(found("actor/src/a.rs", text), 0);
    }
}
