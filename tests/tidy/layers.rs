//! The layers of the runtime: what stands in `actor/src`, lowest first, and who may know whom.

use std::collections::BTreeSet;

use super::source::Source;

/// A module may know those that come before it, and none that come after. The root (`lib.rs`) is
/// above all.
pub(crate) const LAYERS: &[&str] = &[
    "sync",
    "watch",
    "process",
    "id",
    "key",
    "failure",
    "signal",
    "time",
    "dead_letters",
    "registry",
    "shutdown",
    "environment",
    "mailbox",
    "refs",
    "supervision",
    "tree",
    "behavior",
    "runtime",
    "pool",
    "system",
    "entities",
    "discovery",
    "inspect",
    "codec",
    "remote",
    "testkit",
    "guide",
];

const SRC_DIR: &str = "actor/src/";

/// Paths of a file that lead to a module above its own.
pub(crate) fn check_imports(source: &Source) -> Vec<String> {
    let Some(file) = checked_path(source) else {
        return Vec::new();
    };
    let from = top_level_module(file);
    let mut violations = check_super_paths(source, file);
    for (line, to) in imports(source) {
        let location = format!("{}:{line}", source.path);
        match (rank(from), rank(&to)) {
            _ if from == to => {}
            (Some(from_rank), Some(to_rank)) if to_rank < from_rank => {}
            (Some(_), Some(_)) => {
                violations.push(format!(
                    "{location}: `{from}` is below `{to}` and may not know it"
                ));
            }
            (_, None) => violations.push(format!(
                "{location}: name the module of `{to}`, not the root's"
            )),
            (None, _) => violations.push(format!(
                "{location}: `{from}` has no layer; give it one here"
            )),
        }
    }
    violations
}

/// Paths out of the module by `super`, which the rule would not see.
fn check_super_paths(source: &Source, file: &str) -> Vec<String> {
    let is_mod_rs = file.ends_with("/mod.rs");
    let supers = file.matches('/').count() + usize::from(!is_mod_rs);
    let escaping_prefix = format!("use {}", "super::".repeat(supers));
    source
        .non_test_code()
        .iter()
        .filter(|(_, code)| code.starts_with(&escaping_prefix))
        .map(|(line, _)| {
            format!(
                "{}:{line}: write `crate::` for what is not of this module",
                source.path
            )
        })
        .collect()
}

/// Modules that have no layer, and layers that have no module.
pub(crate) fn check_layer_list(sources: &[Source]) -> Vec<String> {
    let modules: BTreeSet<&str> = sources
        .iter()
        .filter_map(|source| source.path.strip_prefix(SRC_DIR))
        .map(top_level_module)
        .filter(|module| *module != "lib")
        .collect();
    let unlisted = modules.iter().filter(|module| rank(module).is_none());
    let stale = LAYERS.iter().filter(|layer| !modules.contains(*layer));
    unlisted
        .map(|module| format!("{SRC_DIR}{module} has no layer; give it one"))
        .chain(stale.map(|layer| format!("the layer `{layer}` has no module; remove it")))
        .collect()
}

/// The path below `actor/src`; tests may know all, and the root exports all.
fn checked_path(source: &Source) -> Option<&str> {
    let file = source.path.strip_prefix(SRC_DIR)?;
    (file != "lib.rs" && !source.is_test()).then_some(file)
}

fn top_level_module(file: &str) -> &str {
    let first = file.split('/').next().unwrap_or(file);
    first.strip_suffix(".rs").unwrap_or(first)
}

fn rank(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| *layer == module)
}

/// What a file takes from `crate::`, by the first name after it, with its line.
fn imports(source: &Source) -> Vec<(usize, String)> {
    let mut text = String::new();
    let mut starts = Vec::new();
    for (line, code) in source.non_test_code() {
        starts.push((text.len(), line));
        text.push_str(code);
        text.push('\n');
    }
    let line_of = |offset: usize| {
        let index = starts.partition_point(|(start, _)| *start <= offset);
        starts[index - 1].1
    };
    let mut paths = Vec::new();
    for (offset, path) in text.match_indices("crate::") {
        // `$crate::` in a macro is the root as users see it.
        if text[..offset].ends_with(['$', '_']) || text[..offset].ends_with(char::is_alphanumeric) {
            continue;
        }
        let rest = &text[offset + path.len()..];
        for name in first_segments(rest) {
            paths.push((line_of(offset), name));
        }
    }
    paths
}

/// The first names of a path, or of each path in a list.
fn first_segments(rest: &str) -> Vec<String> {
    let name = |text: &str| -> String {
        let text = text.trim_start();
        let end = text.find(|c: char| c != '_' && !c.is_alphanumeric());
        text[..end.unwrap_or(text.len())].to_owned()
    };
    let Some(list) = rest.strip_prefix('{') else {
        return vec![name(rest)];
    };
    let (mut depth, mut start, mut names) = (0, 0, Vec::new());
    for (offset, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            ',' | '}' if depth == 0 => {
                names.push(name(&list[start..offset]));
                start = offset + 1;
                if c == '}' {
                    break;
                }
            }
            '}' => depth -= 1,
            _ => {}
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(file: &str, text: &str) -> Vec<String> {
        check_imports(&Source::new(&format!("{SRC_DIR}{file}"), text))
    }

    #[test]
    fn upward_import_is_reported_with_both_layers() {
        let expected =
            ["actor/src/mailbox/post.rs:2: `mailbox` is below `runtime` and may not know it"];
        let text = "//! A.\nuse crate::runtime::Cell;\n";
        assert_eq!(violations("mailbox/post.rs", text), expected);
        let text = "//! A.\nfn a() { crate::runtime::b(); }\n";
        assert_eq!(violations("mailbox/post.rs", text), expected);
        let text = "//! A.\nuse crate::{\n    id::{ActorId, ActorPath},\n    runtime::Cell,\n};\n";
        assert_eq!(violations("mailbox/post.rs", text), expected);
    }

    #[test]
    fn super_path_leaving_the_module_is_reported() {
        for file in ["id.rs", "mailbox/mod.rs"] {
            assert_eq!(
                violations(file, "use super::runtime::Cell;\n").len(),
                1,
                "{file}"
            );
        }
        let text = "use super::super::runtime::Cell;\n";
        assert_eq!(violations("mailbox/post.rs", text).len(), 1);
        assert!(violations("mailbox/a/b.rs", text).is_empty());
        let text = "use super::super::super::runtime::Cell;\n";
        assert_eq!(violations("mailbox/a/b.rs", text).len(), 1);
    }

    #[test]
    fn downward_imports_docs_and_tests_are_allowed() {
        let text = "//! [`System`](crate::System).\nuse crate::id::ActorId;\nuse super::b;\n";
        assert!(violations("mailbox/post.rs", text).is_empty());
        let text = "//! A.\nuse crate::system::System;\n";
        assert!(violations("mailbox/tests/fifo.rs", text).is_empty());
        assert!(violations("lib.rs", text).is_empty());
    }

    #[test]
    fn import_through_the_crate_root_is_reported() {
        let text = "//! A.\nuse crate::ActorRef;\n";
        let expected =
            ["actor/src/pool/handle.rs:2: name the module of `ActorRef`, not the root's"];
        assert_eq!(violations("pool/handle.rs", text), expected);
    }

    #[test]
    fn module_without_a_layer_is_reported() {
        let mut sources: Vec<_> = LAYERS
            .iter()
            .map(|layer| Source::new(&format!("{SRC_DIR}{layer}/mod.rs"), ""))
            .collect();
        assert!(check_layer_list(&sources).is_empty());
        sources.push(Source::new("actor/src/new.rs", ""));
        sources.remove(0);
        assert_eq!(check_layer_list(&sources).len(), 2);
    }
}
