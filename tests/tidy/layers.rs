//! Layering rules: a module of the large crates may import only from lower layers.

use std::collections::BTreeSet;

use super::source::Source;

/// The top-level modules of `actor/src`, lowest first. A module may import only from those listed
/// before it. The crate root (`lib.rs`) is above all of them.
pub(crate) const LAYERS: &[&str] = &[
    "reexports",
    "sync",
    "watch_channel",
    "process",
    "id",
    "config_error",
    "erased_key",
    "fibonacci_hash",
    "failure",
    "trace",
    "signal",
    "time",
    "watchdog",
    "dead_letters",
    "service_registry",
    "lost_work",
    "poll_gate",
    "shutdown_hooks",
    "environment",
    "mailbox",
    "refs",
    "supervision",
    "tree",
    "behavior",
    "runtime",
    "pool",
    "system",
    "keyed",
    "discovery",
    "inspect",
    "codec",
    "remote",
    "testkit",
];

/// The layers of `actor/src/remote`, lowest first. `remote/mod.rs` is above all of them.
const REMOTE_LAYERS: &[&str] = &[
    "flow_control",
    "session",
    "wire",
    "transport",
    "connection",
    "association",
    "inbound_queue",
    "remote_ref",
    "messages",
    "stream",
    "link",
    "node",
    "routing",
    "fuzzing",
];

/// The layers of `protocols/src`, lowest first.
const PROTOCOLS_LAYERS: &[&str] = &[
    "actor_factory",
    "compact_encoding",
    "descriptors",
    "error_chain",
    "event_publisher",
    "statistics",
    "host",
    "membership",
    "postgres_client",
    "journal",
    "replicated_log",
    "lock",
    "sharding",
    "two_phase",
    "cache",
    "consistency",
    "crdt",
    "paxos",
    "pbft",
    "rate_limit",
    "postgres",
    "internal",
];

/// The layers of `durable/src`, lowest first.
const DURABLE_LAYERS: &[&str] = &[
    "invariant",
    "wall_time",
    "losses",
    "config",
    "schedule",
    "attempt",
    "migration",
    "store",
    "wire",
    "error",
    "sagas",
    "partitions",
    "capability",
    "memory",
    "admission",
    "shard",
    "reshard",
    "effects",
    "delivery",
    "task",
    "cursor",
    "engine",
    "handle",
    "router",
    "workers",
    "runtime",
    "entity",
    "client",
    "projection",
    "relay",
    "saga",
    "waits",
    "release",
    "http_status",
    "postgres",
    "inspect",
    "backup",
];

/// The layers of `cluster/src`, lowest first.
const CLUSTER_LAYERS: &[&str] = &[
    "error",
    "stored_types",
    "monitor",
    "config",
    "node",
    "kubernetes",
    "discovery",
    "bootstrap",
    "backend",
    "cluster",
    "election",
    "lock",
    "first_shard",
    "components",
    "durable",
    "release",
    "backup",
    "observe",
    "admin",
    "builder",
    "transfer",
    "testkit",
];

/// The source directory and the layers of each crate that is checked.
const CRATES: [(&str, &[&str]); 4] = [
    (SRC_DIR, LAYERS),
    (PROTOCOLS_DIR, PROTOCOLS_LAYERS),
    (DURABLE_DIR, DURABLE_LAYERS),
    (CLUSTER_DIR, CLUSTER_LAYERS),
];

const SRC_DIR: &str = "actor/src/";
const PROTOCOLS_DIR: &str = "protocols/src/";
const CLUSTER_DIR: &str = "cluster/src/";
const REMOTE_DIR: &str = "actor/src/remote/";
const DURABLE_DIR: &str = "durable/src/";

/// Reports the paths in a file that lead to a higher layer.
pub(crate) fn check_imports(source: &Source) -> Vec<String> {
    let Some((file, layers)) = checked_path(source) else {
        return Vec::new();
    };

    let mut violations = check_super_paths(source, file);
    let targets = imports(source, file, &["crate::"])
        .into_iter()
        .filter_map(|(line, path)| Some((line, path.into_iter().next()?)));
    violations.extend(check_order(source, layers, top_level_module(file), targets));

    violations
}

/// Reports the paths in a module of `remote` that lead to a higher module of `remote`.
pub(crate) fn check_remote_imports(source: &Source) -> Vec<String> {
    let (Some((file, _)), Some(from)) = (checked_path(source), inner_module(source, REMOTE_DIR))
    else {
        return Vec::new();
    };

    check_order(
        source,
        REMOTE_LAYERS,
        from,
        inner_imports(source, file, "remote"),
    )
}

/// Returns the modules of the top-level module `parent` that a file imports, with their lines.
fn inner_imports(
    source: &Source,
    file: &str,
    parent: &str,
) -> impl Iterator<Item = (usize, String)> {
    imports(source, file, &["crate::", "super::"])
        .into_iter()
        .filter_map(move |(line, path)| match path.as_slice() {
            [root, to, ..] if root == parent => Some((line, to.clone())),
            [root] if root == parent => Some((line, root.clone())),
            _ => None,
        })
}

/// Reports the `targets` of the module `from` that are not below it in `layers`.
fn check_order(
    source: &Source,
    layers: &[&str],
    from: &str,
    targets: impl Iterator<Item = (usize, String)>,
) -> Vec<String> {
    let rank = |module: &str| layers.iter().position(|layer| *layer == module);
    let mut violations = Vec::new();
    for (line, to) in targets {
        let location = format!("{}:{line}", source.path);
        match (rank(from), rank(&to)) {
            _ if from == to => {}
            (Some(from_rank), Some(to_rank)) if to_rank < from_rank => {}
            (Some(_), Some(_)) => {
                violations.push(format!(
                    "{location}: `{from}` is below `{to}` and may not import it"
                ));
            }
            (_, None) => violations.push(format!(
                "{location}: import `{to}` from its module, not from the root"
            )),
            (None, _) => violations.push(format!(
                "{location}: `{from}` has no layer; add it to the layer list"
            )),
        }
    }

    violations.dedup();
    violations
}

/// Reports `super` paths that leave the top-level module, which would bypass the layer check.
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
                "{}:{line}: use a `crate::` path for items outside this top-level module",
                source.path
            )
        })
        .collect()
}

/// Reports the modules that have no layer, and the layers that have no module.
pub(crate) fn check_layer_list(sources: &[Source]) -> Vec<String> {
    let check = |(dir, layers): (&str, &[&str])| {
        let modules = sources
            .iter()
            .filter(|source| !source.is_test())
            .filter_map(|source| source.path.strip_prefix(dir))
            .map(top_level_module)
            .filter(|module| *module != "lib");
        compare_with_layers(dir, &modules.collect(), layers)
    };
    CRATES.into_iter().flat_map(check).collect()
}

/// Reports the modules of `remote` that have no layer, and the layers that have no module.
pub(crate) fn check_remote_layer_list(sources: &[Source]) -> Vec<String> {
    let modules = sources
        .iter()
        .filter_map(|source| inner_module(source, REMOTE_DIR));
    compare_with_layers(REMOTE_DIR, &modules.collect(), REMOTE_LAYERS)
}

fn compare_with_layers(dir: &str, modules: &BTreeSet<&str>, layers: &[&str]) -> Vec<String> {
    let unlisted = modules.iter().filter(|module| !layers.contains(module));
    let stale = layers.iter().filter(|layer| !modules.contains(*layer));
    unlisted
        .map(|module| format!("{dir}{module} has no layer; add it to the layer list"))
        .chain(stale.map(|layer| format!("the layer `{layer}` has no module; remove it")))
        .collect()
}

/// Returns the module in `dir` that a file belongs to, except for tests and the `mod.rs` of `dir`.
fn inner_module<'a>(source: &'a Source, dir: &str) -> Option<&'a str> {
    let file = source.path.strip_prefix(dir)?;
    (file != "mod.rs" && !source.is_test()).then(|| top_level_module(file))
}

/// Returns the path relative to the source directory and the layers of the crate, or `None` for
/// exempt files: tests may import anything, and the crate root exports everything.
fn checked_path(source: &Source) -> Option<(&str, &'static [&'static str])> {
    let (file, layers) = CRATES
        .into_iter()
        .find_map(|(dir, layers)| Some((source.path.strip_prefix(dir)?, layers)))?;
    (file != "lib.rs" && !source.is_test()).then_some((file, layers))
}

fn top_level_module(file: &str) -> &str {
    let first = file.split('/').next().unwrap_or(file);
    first.strip_suffix(".rs").unwrap_or(first)
}

/// Returns the paths of a file that start with one of `prefixes`, with their lines. Each path is
/// resolved from the crate root.
fn imports(source: &Source, file: &str, prefixes: &[&str]) -> Vec<(usize, Vec<String>)> {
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
    for (offset, _) in prefixes
        .iter()
        .flat_map(|prefix| text.match_indices(prefix))
    {
        let before = &text[..offset];
        // Skips `$crate::` in macros, which refers to the public crate root.
        let is_path_start =
            !before.ends_with(['$', '_', ':']) && !before.ends_with(char::is_alphanumeric);
        if is_path_start && !before.ends_with("pub(in ") {
            let resolved = expand(&text[offset..])
                .into_iter()
                .map(|path| resolve(file, &path));
            paths.extend(resolved.map(|path| (line_of(offset), path)));
        }
    }

    paths.sort();
    paths
}

/// Resolves the `crate`, `super` and `self` segments of a path in `file`.
fn resolve(file: &str, path: &[&str]) -> Vec<String> {
    let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
    let mut resolved: Vec<String> = module.split('/').map(str::to_owned).collect();
    for segment in path {
        match *segment {
            "crate" => resolved.clear(),
            "super" => drop(resolved.pop()),
            "self" => {}
            name => resolved.push(name.to_owned()),
        }
    }

    resolved
}

/// Expands the path or use tree at the start of `text` into the segments of each of its paths.
fn expand(text: &str) -> Vec<Vec<&str>> {
    let text = text.trim_start();
    if let Some(list) = text.strip_prefix('{') {
        return list_items(list).into_iter().flat_map(expand).collect();
    }

    let end = text.find(|c: char| c != '_' && c != '*' && !c.is_alphanumeric());
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    if name.is_empty() {
        return Vec::new();
    }

    let mut paths = rest.strip_prefix("::").map(expand).unwrap_or_default();
    if paths.is_empty() {
        paths.push(Vec::new());
    }

    for path in &mut paths {
        path.insert(0, name);
    }

    paths
}

/// Splits a list at its top-level commas, up to its closing brace.
fn list_items(list: &str) -> Vec<&str> {
    let mut depth = 0;
    let mut start = 0;
    let mut items = Vec::new();
    for (offset, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            ',' | '}' if depth == 0 => {
                items.push(&list[start..offset]);
                start = offset + 1;
                if c == '}' {
                    break;
                }
            }
            '}' => depth -= 1,
            _ => {}
        }
    }

    items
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
            ["actor/src/mailbox/post.rs:2: `mailbox` is below `runtime` and may not import it"];
        let text = "//! A.\nuse crate::runtime::Cell;\n";
        assert_eq!(violations("mailbox/post.rs", text), expected);

        let text = "//! A.\nfn a() { crate::runtime::b(); }\n";
        assert_eq!(violations("mailbox/post.rs", text), expected);

        let text = "//! A.\nuse crate::{\n    id::{ActorId, ActorPath},\n    runtime::Cell,\n};\n";
        assert_eq!(violations("mailbox/post.rs", text), expected);
    }

    #[test]
    fn upward_import_in_the_cluster_crate_is_reported() {
        let source = Source::new("cluster/src/node/a.rs", "use crate::backend::Backend;\n");
        let expected = ["cluster/src/node/a.rs:1: `node` is below `backend` and may not import it"];
        assert_eq!(check_imports(&source), expected);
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
            ["actor/src/pool/handle.rs:2: import `ActorRef` from its module, not from the root"];
        assert_eq!(violations("pool/handle.rs", text), expected);
    }

    #[test]
    fn module_without_a_layer_is_reported() {
        let mut sources = Vec::new();
        for (dir, layers) in CRATES {
            let module = |layer| Source::new(&format!("{dir}{layer}/mod.rs"), "");
            sources.extend(layers.iter().map(module));
        }

        assert!(check_layer_list(&sources).is_empty());
        sources.push(Source::new("actor/src/new.rs", ""));
        sources.remove(0);
        assert_eq!(check_layer_list(&sources).len(), 2);
    }

    fn remote_violations(file: &str, text: &str) -> Vec<String> {
        check_remote_imports(&Source::new(&format!("{REMOTE_DIR}{file}"), text))
    }

    #[test]
    fn upward_import_in_remote_is_reported() {
        for (file, text) in [
            ("link/driver.rs", "use crate::remote::node::Peer;"),
            (
                "link/driver.rs",
                "use crate::{id::A, remote::{wire::B, node::{C, D}}};",
            ),
            ("link/driver.rs", "use super::super::node::Peer;"),
            (
                "link/driver.rs",
                "use super::{state::A, super::node::Peer};",
            ),
            (
                "link/driver.rs",
                "fn a() { super::super::node::b::<u8>(); }",
            ),
            ("link/mod.rs", "pub(super) use super::node::Peer;"),
            (
                "link.rs",
                "use super::{\n    node::Peer,\n    wire::Packet,\n};",
            ),
        ] {
            let expected =
                format!("{REMOTE_DIR}{file}:1: `link` is below `node` and may not import it");
            assert_eq!(remote_violations(file, text), [expected], "{text}");
        }
    }

    #[test]
    fn import_through_the_remote_root_is_reported() {
        for text in [
            "use crate::remote::Peer;",
            "use crate::remote;",
            "use super::Peer;",
            "use super::*;",
        ] {
            assert_eq!(remote_violations("link/mod.rs", text).len(), 1, "{text}");
        }
    }

    #[test]
    fn downward_imports_in_remote_are_allowed() {
        for (file, text) in [
            ("link/mod.rs", "use super::wire::Packet;"),
            ("link/driver.rs", "use super::node::Sibling;"),
            ("link/driver.rs", "use crate::remote::wire::{self, Packet};"),
            ("link/driver.rs", "pub(in crate::remote) struct Link;"),
            ("link/driver.rs", "/// [`Peer`](crate::remote::Peer)"),
            ("link/tests.rs", "use crate::remote::node::Peer;"),
            ("mod.rs", "pub use crate::remote::node::Peer;"),
        ] {
            assert!(remote_violations(file, text).is_empty(), "{text}");
        }
    }

    #[test]
    fn upward_import_in_durable_is_reported() {
        for (file, folder, count) in [
            ("shard/table.rs", "runtime", 1),
            ("shard/table.rs", "delivery", 1),
            ("engine/writes.rs", "handle", 1),
            ("workers/sender.rs", "runtime", 1),
            ("workers/sender.rs", "engine", 0),
            ("entity/actor.rs", "runtime", 0),
        ] {
            let import = format!("use crate::{folder}::Item;");
            let source = Source::new(&format!("{DURABLE_DIR}{file}"), &import);
            let violations = check_imports(&source);
            assert_eq!(violations.len(), count, "{file}: {import}");
        }
    }

    #[test]
    fn remote_module_without_a_layer_is_reported() {
        let mut sources: Vec<_> = REMOTE_LAYERS
            .iter()
            .map(|layer| Source::new(&format!("{REMOTE_DIR}{layer}/mod.rs"), ""))
            .collect();
        assert!(check_remote_layer_list(&sources).is_empty());

        sources[0] = Source::new("actor/src/remote/new.rs", "");
        assert_eq!(check_remote_layer_list(&sources).len(), 2);
    }
}
