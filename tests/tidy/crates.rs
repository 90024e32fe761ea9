//! Rules for dependencies between workspace crates and for where versions are declared.

use std::fs;

use super::source::workspace_root;

/// The `Cargo.toml` of a workspace member.
#[derive(Debug)]
pub(crate) struct Manifest {
    /// The package name, or an empty string if there is none.
    package: String,
    text: String,
}

/// The workspace crates that each member may depend on, also for its tests. The libraries are
/// listed lowest first, each with the package of its tests, and name nothing that comes later. So a
/// test builds only what it tests.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("greenroom-support", &[]),
    ("greenroom-resilience", &["greenroom-support"]),
    ("greenroom-machine", &[]),
    ("greenroom-sim", &["greenroom-machine"]),
    ("greenroom-macros", &[]),
    (
        "greenroom-actor",
        &[
            "greenroom-machine",
            "greenroom-macros",
            "greenroom-resilience",
            "greenroom-sim",
            "greenroom-support",
        ],
    ),
    (
        "greenroom-actor-tests",
        &[
            "greenroom-actor",
            "greenroom-resilience",
            "greenroom-sim",
            "greenroom-support",
        ],
    ),
    (
        "greenroom-protocols-core",
        &["greenroom-machine", "greenroom-sim", "greenroom-support"],
    ),
    (
        "greenroom-protocols",
        &[
            "greenroom-actor",
            "greenroom-machine",
            "greenroom-protocols-core",
            "greenroom-resilience",
            "greenroom-support",
        ],
    ),
    (
        "greenroom-protocols-tests",
        &[
            "greenroom-actor",
            "greenroom-machine",
            "greenroom-protocols",
            "greenroom-protocols-core",
            "greenroom-sim",
            "greenroom-support",
        ],
    ),
    (
        "greenroom-durable",
        &[
            "greenroom-actor",
            "greenroom-machine",
            "greenroom-macros",
            "greenroom-protocols",
            "greenroom-protocols-core",
            "greenroom-resilience",
            "greenroom-sim",
            "greenroom-support",
        ],
    ),
    (
        "greenroom-durable-tests",
        &[
            "greenroom-actor",
            "greenroom-durable",
            "greenroom-protocols",
            "greenroom-protocols-core",
            "greenroom-resilience",
            "greenroom-support",
        ],
    ),
    (
        "greenroom-cluster",
        &[
            "greenroom-actor",
            "greenroom-durable",
            "greenroom-machine",
            "greenroom-protocols",
            "greenroom-resilience",
            "greenroom-sim",
            "greenroom-support",
        ],
    ),
    (
        "greenroom",
        &[
            "greenroom-actor",
            "greenroom-cluster",
            "greenroom-durable",
            "greenroom-machine",
            "greenroom-protocols",
            "greenroom-protocols-core",
            "greenroom-resilience",
            "greenroom-sim",
        ],
    ),
    (
        "greenroom-cluster-tests",
        &[
            "greenroom",
            "greenroom-cluster",
            "greenroom-durable",
            "greenroom-protocols",
            "greenroom-resilience",
            "greenroom-support",
        ],
    ),
    ("greenroom-harness", FACADE),
    (
        "greenroom-cli",
        &["greenroom", "greenroom-harness", "greenroom-support"],
    ),
    ("greenroom-launcher", &["greenroom"]),
    ("greenroom-benches", FACADE_CORE_AND_HARNESS),
    ("greenroom-cluster-example", FACADE_AND_LAUNCHER),
    ("greenroom-compile-fail", &["greenroom", "greenroom-macros"]),
    ("greenroom-examples", FACADE_AND_LAUNCHER),
    ("greenroom-gateway", FACADE),
    (
        "greenroom-guides",
        &["greenroom", "greenroom-machine", "greenroom-protocols-core"],
    ),
    (
        "greenroom-integration-tests",
        &[
            "greenroom",
            "greenroom-harness",
            "greenroom-protocols",
            "greenroom-protocols-core",
            "greenroom-support",
        ],
    ),
    ("greenroom-service-example", &["greenroom"]),
    ("greenroom-tests", FACADE),
];

/// Programs and tests use the facade, as users do.
const FACADE: &[&str] = &["greenroom", "greenroom-support"];

/// For the packages whose examples start processes. Only their tests use `greenroom-support`.
const FACADE_AND_LAUNCHER: &[&str] = &["greenroom", "greenroom-launcher", "greenroom-support"];

/// For those of them that also run nodes as processes, or proxy connections.
const FACADE_CORE_AND_HARNESS: &[&str] = &[
    "greenroom",
    "greenroom-harness",
    "greenroom-protocols-core",
    "greenroom-support",
];

/// The sans-I/O crates, which must not wait, read a clock or generate randomness themselves.
const SANS_IO_CRATES: [&str; 2] = ["greenroom-machine", "greenroom-protocols-core"];

/// Crates that wait, read a clock or generate randomness.
const NONDETERMINISTIC_CRATES: [&str; 6] = [
    "async-std",
    "fastrand",
    "futures",
    "getrandom",
    "rand",
    "tokio",
];

/// Reads the manifests of all workspace members.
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

    /// Returns the key and value of each entry in all dependency tables.
    fn dependencies(&self) -> Vec<(&str, &str)> {
        let mut in_dependencies = false;
        let mut dependencies = Vec::new();
        for line in self.text.lines() {
            if let Some(table) = line.strip_prefix('[') {
                // The facade's manifest also declares the versions for the whole workspace.
                in_dependencies = table.trim_end_matches(']').ends_with("dependencies")
                    && !table.starts_with("workspace.");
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
        .expect("the root manifest has a `members` list");
    let (list, _) = rest.split_once(']').expect("the `members` list is closed");
    list.split(',')
        .map(|member| member.trim().trim_matches('"').to_owned())
        .filter(|member| !member.is_empty())
        .collect()
}

/// Reports workspace dependencies that `ALLOWED_DEPENDENCIES` does not list, and nondeterministic
/// dependencies of sans-I/O crates.
pub(crate) fn check_dependencies(manifests: &[Manifest]) -> Vec<String> {
    let mut violations = Vec::new();
    for manifest in manifests {
        let package = &manifest.package;
        let Some((_, allowed)) = ALLOWED_DEPENDENCIES
            .iter()
            .find(|(name, _)| name == package)
        else {
            violations.push(format!("add `{package}` to `ALLOWED_DEPENDENCIES`"));
            continue;
        };

        for (dependency, _) in manifest.dependencies() {
            let name = dependency.split('.').next().unwrap_or(dependency);
            if SANS_IO_CRATES.contains(&package.as_str()) && NONDETERMINISTIC_CRATES.contains(&name)
            {
                violations.push(format!("sans-I/O crate `{package}` may not use `{name}`"));
            }

            if name.starts_with("greenroom") && !allowed.contains(&name) {
                violations.push(format!("`{package}` may not depend on `{name}`"));
            }
        }
    }

    violations
}

/// Reports dependencies whose version is not inherited from `[workspace.dependencies]`.
pub(crate) fn check_versions(manifests: &[Manifest]) -> Vec<String> {
    let mut violations = Vec::new();
    for manifest in manifests {
        let package = &manifest.package;
        let mut tables = manifest.text.lines().filter(|line| line.starts_with('['));
        if tables.any(|table| table.contains("dependencies.")) {
            violations.push(format!(
                "`{package}`: write each dependency on one line, so that this check can parse it"
            ));
        }

        for (name, value) in manifest.dependencies() {
            let is_inherited = name.ends_with(".workspace") && value == "true"
                || value.contains("workspace = true");
            if !is_inherited {
                violations.push(format!(
                    "`{package}`: `{name}` must inherit its version from `[workspace.dependencies]`"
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
            ["`greenroom-resilience` may not depend on `greenroom`"]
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
            "tokio = \"=1.0.0\"",
            "tokio = { version = \"1\" }",
            "tokio.version = \"1\"",
        ] {
            let invalid = manifest("greenroom", &format!("[dependencies]\n{line}\n"));
            assert_eq!(check_versions(&invalid).len(), 1, "{line}");
        }

        let tables = "[dependencies.tokio]\nversion = \"1\"\n";
        assert_eq!(check_versions(&manifest("greenroom", tables)).len(), 1);
    }
}
