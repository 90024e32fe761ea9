//! What crates may import of the workspace, and where versions stand.

use std::fs;

use super::source::workspace_root;

/// A manifest of the workspace.
#[derive(Debug)]
pub(crate) struct Manifest {
    /// The package, or its folder where it has no name.
    package: String,
    text: String,
}

/// What each member may import of the workspace. Nobody imports the last ones.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    // The second for its tests.
    (
        "greenroom-protocols-core",
        &["greenroom-machine", "greenroom-sim"],
    ),
    (
        "greenroom-protocols",
        // The last two for its tests.
        &[
            "greenroom",
            "greenroom-machine",
            "greenroom-protocols-core",
            "greenroom-resilience",
            "greenroom-sim",
            "greenroom-support",
        ],
    ),
    ("greenroom-machine", &[]),
    ("greenroom-sim", &["greenroom-machine"]),
    ("greenroom-resilience", &[]),
    ("greenroom-macros", &[]),
    (
        "greenroom",
        &[
            "greenroom-machine",
            "greenroom-resilience",
            "greenroom-macros",
            // For its tests, and for those that its test kit runs.
            "greenroom-sim",
        ],
    ),
    ("greenroom-support", &["greenroom", "greenroom-protocols"]),
    ("greenroom-benches", LIBRARIES),
    ("greenroom-cluster", LIBRARIES),
    ("greenroom-compile-fail", &["greenroom"]),
    ("greenroom-examples", LIBRARIES),
    ("greenroom-tests", LIBRARIES),
];

const LIBRARIES: &[&str] = &[
    "greenroom",
    "greenroom-machine",
    "greenroom-protocols",
    "greenroom-protocols-core",
    "greenroom-resilience",
    "greenroom-sim",
    "greenroom-support",
];

/// Protocols as values: nothing in them waits, reads a clock or draws a number by itself.
const SANS_IO_CRATES: [&str; 2] = ["greenroom-machine", "greenroom-protocols-core"];

/// What waits, reads a clock or draws a number.
const NONDETERMINISTIC_CRATES: [&str; 6] = [
    "async-std",
    "fastrand",
    "futures",
    "getrandom",
    "rand",
    "tokio",
];

/// May pin exact versions of its own: what it compares with, which nothing else uses.
const BENCH_CRATE: &str = "greenroom-benches";

/// The manifests of all members.
pub(crate) fn manifests() -> Vec<Manifest> {
    let read = |dir: &str| {
        let path = workspace_root().join(dir).join("Cargo.toml");
        fs::read_to_string(&path).expect("a member has a manifest")
    };
    members(&read(""))
        .iter()
        .map(|dir| Manifest::new(read(dir)))
        .collect()
}

impl Manifest {
    fn new(text: String) -> Self {
        let name = text
            .lines()
            .find_map(|line| line.strip_prefix("name = "))
            .unwrap_or_default();
        Self {
            package: name.trim_matches('"').to_owned(),
            text,
        }
    }

    /// The lines of all tables of dependencies: name, and what it is set to.
    fn dependencies(&self) -> Vec<(&str, &str)> {
        let mut in_dependencies = false;
        let mut dependencies = Vec::new();
        for line in self.text.lines() {
            if let Some(table) = line.strip_prefix('[') {
                in_dependencies = table.trim_end_matches(']').ends_with("dependencies");
            } else if in_dependencies
                && !line.starts_with(['#', ' '])
                && let Some((name, value)) = line.split_once('=')
            {
                dependencies.push((name.trim(), value.trim()));
            }
        }
        dependencies
    }
}

fn members(root: &str) -> Vec<String> {
    let (_, rest) = root
        .split_once("\nmembers = [")
        .expect("the root has members");
    let (list, _) = rest.split_once(']').expect("the list of members ends");
    list.split(',')
        .map(|member| member.trim().trim_matches('"').to_owned())
        .filter(|member| !member.is_empty())
        .collect()
}

/// Imports within the workspace that are not in the table.
pub(crate) fn check_dependencies(manifests: &[Manifest]) -> Vec<String> {
    let mut violations = Vec::new();
    for manifest in manifests {
        let package = &manifest.package;
        let Some((_, allowed)) = ALLOWED_DEPENDENCIES
            .iter()
            .find(|(name, _)| name == package)
        else {
            violations.push(format!("`{package}`: say in IMPORTS what it may import"));
            continue;
        };
        for (dependency, _) in manifest.dependencies() {
            let name = dependency.split('.').next().unwrap_or(dependency);
            if SANS_IO_CRATES.contains(&package.as_str()) && NONDETERMINISTIC_CRATES.contains(&name)
            {
                violations.push(format!("`{package}` is pure, and can't use `{name}`"));
            }
            // Its own name gives its tests more features.
            let is_allowed = allowed.contains(&name) || name == package;
            if name.starts_with("greenroom") && !is_allowed {
                violations.push(format!("`{package}` may not import `{name}`"));
            }
        }
    }
    violations
}

/// Dependencies with a version outside the root's table.
pub(crate) fn check_versions(manifests: &[Manifest]) -> Vec<String> {
    let mut violations = Vec::new();
    for manifest in manifests {
        let package = &manifest.package;
        if manifest.text.contains("dependencies.") {
            violations.push(format!(
                "`{package}`: write dependencies on one line each, so that this test sees them"
            ));
        }
        for (name, value) in manifest.dependencies() {
            let is_inherited = name.ends_with(".workspace") && value == "true"
                || value.contains("workspace = true");
            let pinned = package == BENCH_CRATE && value.contains("\"=");
            if !is_inherited && !pinned && name != package {
                violations.push(format!(
                    "`{package}`: `{name}` has a version of its own; the root's table has them all"
                ));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(package: &str, tables: &str) -> [Manifest; 1] {
        let text = format!("[package]\nname = \"{package}\"\n\n{tables}");
        [Manifest::new(text)]
    }

    #[test]
    fn members_are_read_from_the_root() {
        let root = "[workspace]\nmembers = [\"actor\", \"actor/macros\"]\n";
        assert_eq!(members(root), ["actor", "actor/macros"]);
        let root = "[workspace]\nmembers = [\n    \"actor\",\n    \"tests\",\n]\n";
        assert_eq!(members(root), ["actor", "tests"]);
    }

    #[test]
    fn disallowed_workspace_dependency_is_reported() {
        let tables = "[dependencies]\ntokio.workspace = true\ngreenroom.workspace = true\n";
        let invalid = manifest("greenroom-resilience", tables);
        assert_eq!(
            check_dependencies(&invalid),
            ["`greenroom-resilience` may not import `greenroom`"]
        );
        assert!(check_dependencies(&manifest("greenroom-examples", tables)).is_empty());
        let tables = "[target.'cfg(unix)'.dev-dependencies]\n\
                      greenroom-benches = { workspace = true }\n";
        assert_eq!(
            check_dependencies(&manifest("greenroom-tests", tables)).len(),
            1
        );
    }

    #[test]
    fn member_missing_from_the_allowlist_is_reported() {
        assert_eq!(check_dependencies(&manifest("greenroom-new", "")).len(), 1);
    }

    #[test]
    fn version_not_inherited_from_the_workspace_is_reported() {
        for line in [
            "tokio = \"1\"",
            "tokio = { version = \"1\" }",
            "tokio.version = \"1\"",
        ] {
            let invalid = manifest("greenroom", &format!("[dependencies]\n{line}\n"));
            assert_eq!(check_versions(&invalid).len(), 1, "{line}");
        }
        let tables = "[dependencies.tokio]\nversion = \"1\"\n";
        assert_eq!(check_versions(&manifest("greenroom", tables)).len(), 1);
    }

    #[test]
    fn only_the_bench_crate_may_pin_versions() {
        let tables = "[dependencies]\nactix = \"=0.13.5\"\ntokio = { workspace = true }\n";
        assert!(check_versions(&manifest(BENCH_CRATE, tables)).is_empty());
        assert_eq!(check_versions(&manifest("greenroom", tables)).len(), 1);
        let tables = "[dependencies]\nactix = \"0.13.5\"\n";
        assert_eq!(check_versions(&manifest(BENCH_CRATE, tables)).len(), 1);
    }
}
