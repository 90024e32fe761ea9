//! Each protocol must have a fixture in `tests/golden`, and each fixture a test.

use std::collections::BTreeSet;
use std::fs;

use super::source::{Source, workspace_root};

const DIR: &str = "tests/golden";

/// Returns the names of the fixtures that are not empty.
pub(crate) fn names() -> BTreeSet<String> {
    let entries = fs::read_dir(workspace_root().join(DIR)).expect("the directory is checked in");
    entries
        .map(|entry| entry.expect("the directory can be read").path())
        .filter(|path| fs::read_to_string(path).is_ok_and(|text| !text.trim().is_empty()))
        .filter_map(|path| Some(path.file_name()?.to_str()?.strip_suffix(".txt")?.to_owned()))
        .collect()
}

/// Reports each `greenroom/NAME@N` that is not in `fixtures`, and each fixture that no test names.
pub(crate) fn check_protocols(sources: &[Source], fixtures: &BTreeSet<String>) -> Vec<String> {
    let mut violations = Vec::new();
    // The fuzzer's message type is never sent to another release.
    for source in sources
        .iter()
        .filter(|source| !source.path.ends_with("/fuzzing.rs"))
    {
        for (number, line) in source.non_test_code() {
            if let Some(name) = protocol(line).filter(|name| !fixtures.contains(*name)) {
                let path = &source.path;
                violations.push(format!(
                    "{path}:{number}: {DIR}/{name}.txt is missing or empty"
                ));
            }
        }
    }

    let tests = Vec::from_iter(
        sources
            .iter()
            .filter(|source| source.text.contains("::golden::")),
    );

    for name in fixtures {
        let literal = format!("\"{name}\"");
        if !tests.iter().any(|test| test.text.contains(&literal)) {
            violations.push(format!("{DIR}/{name}.txt: no test reads this fixture"));
        }
    }

    violations
}

fn protocol(line: &str) -> Option<&str> {
    let (name, _) = line.split_once("\"greenroom/")?.1.split_once('"')?;
    name.contains('@').then_some(name)
}

#[test]
fn missing_fixture_or_test_is_reported() {
    let sources = [
        Source::new("protocols/src/a.rs", "#[actor(remote = \"greenroom/a@2\")]"),
        Source::new("protocols/src/tests.rs", "a::golden::check(\"a@2\", &[]);"),
    ];
    let fixtures = BTreeSet::from(["a@2".to_owned()]);
    assert!(check_protocols(&sources, &fixtures).is_empty());
    assert_eq!(check_protocols(&sources, &BTreeSet::new()).len(), 1);
    assert_eq!(check_protocols(&sources[..1], &fixtures).len(), 1);
}
