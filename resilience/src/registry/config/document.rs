//! Parsing of a whole configuration file: the sets of defaults and the instances that extend them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::diagnostic::DiagnosticCollector;
use super::error::ConfigError;
use super::settings::{SettingsMap, join_path};
use super::syntax_tree::{Entry, Node, NodeKind};
use super::{json, settings_to_builder, toml};
use crate::pipeline::PipelineBuilder;

/// The name of the `defaults.<name>` table whose settings every pipeline in the file inherits, even
/// one that `extends` another table.
const DEFAULT_SET: &str = "default";

/// A pipeline defined in a configuration file.
#[derive(Debug)]
pub(super) struct Instance {
    /// The pipeline's effective settings, including those inherited from `defaults.<name>` tables.
    pub(super) settings: SettingsMap,
    pub(super) builder: PipelineBuilder,
    /// The byte offset of the pipeline's name in the configuration file.
    pub(super) offset: usize,
}

/// The pipelines defined in a configuration file, by name.
pub(super) type Instances = BTreeMap<String, Instance>;

/// Parses `text` in the format given by the extension of `file`, and reports errors in the text to
/// `diagnostics`. Returns `Err` only if the extension is unknown.
pub(super) fn parse(
    file: &Arc<str>,
    text: &str,
    seed: Option<u64>,
    diagnostics: &mut DiagnosticCollector<'_>,
) -> Result<Instances, ConfigError> {
    let parsed = match file.rsplit_once('.') {
        Some((_, "toml")) => toml::parse(text),
        Some((_, "json")) => json::parse(text),
        _ => {
            let file = Arc::clone(file);
            return Err(ConfigError::UnknownFormat { file });
        }
    };
    match parsed {
        Ok(root) => Ok(read_root(&root, seed, diagnostics)),
        Err(errors) => {
            for error in errors {
                diagnostics.report_at(error.offset, "", error.message);
            }
            Ok(Instances::new())
        }
    }
}

fn read_root(
    root: &Node,
    seed: Option<u64>,
    diagnostics: &mut DiagnosticCollector<'_>,
) -> Instances {
    let Some(entries) = expect_table(root, "", diagnostics) else {
        return Instances::new();
    };
    let (mut sets, mut instances) = (BTreeMap::new(), None);
    let mut seen = BTreeSet::new();
    for entry in entries {
        if !seen.insert(&entry.key) {
            diagnostics.report_at(entry.key_span.start, &entry.key, "duplicate key");
        }
        let mut section = || expect_table(&entry.node, &entry.key, diagnostics);
        match entry.key.as_str() {
            "defaults" => {
                let entries = section().unwrap_or(&[]);
                sets = read_sets(entries, diagnostics);
            }
            "instances" => instances = Some(section().unwrap_or(&[])),
            // Used only by editors.
            "$schema" => {}
            key => {
                let message = "unknown key; expected one of: defaults, instances";
                diagnostics.report_at(entry.key_span.start, key, message);
            }
        }
    }
    let Some(entries) = instances else {
        let message = "missing required table of pipelines";
        diagnostics.report_at(root.span.start, "instances", message);
        return Instances::new();
    };
    read_instances(entries, &sets, seed, diagnostics)
}

type DefaultSets = BTreeMap<String, SettingsMap>;

fn read_sets(entries: &[Entry], diagnostics: &mut DiagnosticCollector<'_>) -> DefaultSets {
    let mut sets = DefaultSets::new();
    for entry in entries {
        let section = join_path("defaults", &entry.key);
        if let Some(entries) = expect_table(&entry.node, &section, diagnostics) {
            let settings = SettingsMap::read(&section, entries, diagnostics);
            if sets.insert(entry.key.clone(), settings).is_some() {
                diagnostics.report_at(entry.key_span.start, &section, "duplicate key");
            }
        }
    }
    sets
}

fn read_instances(
    entries: &[Entry],
    sets: &DefaultSets,
    seed: Option<u64>,
    diagnostics: &mut DiagnosticCollector<'_>,
) -> Instances {
    let mut instances = Instances::new();
    for entry in entries {
        let (name, offset) = (entry.key.as_str(), entry.key_span.start);
        let section = join_path("instances", name);
        let Some(entries) = expect_table(&entry.node, &section, diagnostics) else {
            continue;
        };
        if name.is_empty() {
            diagnostics.report_at(offset, "instances", "pipeline name must not be empty");
        }
        let mut base = sets.get(DEFAULT_SET).cloned().unwrap_or_default();
        let (extends, own): (Vec<_>, Vec<_>) = entries
            .iter()
            .cloned()
            .partition(|entry| entry.key == "extends");
        for entry in &extends {
            if let Some(set) = resolve_extends(entry, &section, sets, diagnostics) {
                base = base.merged_with(set);
            }
        }
        let settings = base.merged_with(&SettingsMap::read(&section, &own, diagnostics));
        let builder = settings_to_builder::builder(name, offset, &settings, seed, diagnostics);
        let instance = Instance {
            settings,
            builder,
            offset,
        };
        if instances.insert(name.to_owned(), instance).is_some() {
            diagnostics.report_at(offset, &section, "duplicate key");
        }
    }
    instances
}

/// Returns the settings of the `defaults.<name>` table that an `extends` entry names, or reports an
/// error if there is no such table.
fn resolve_extends<'s>(
    entry: &Entry,
    section: &str,
    sets: &'s DefaultSets,
    diagnostics: &mut DiagnosticCollector<'_>,
) -> Option<&'s SettingsMap> {
    let set = match &entry.node.kind {
        NodeKind::String(name) => sets.get(name),
        _ => None,
    };
    if set.is_none() {
        let names: Vec<_> = sets.keys().map(|name| format!("{name:?}")).collect();
        let message = match names.as_slice() {
            [] => "expected the name of a set in defaults, but none is defined".to_owned(),
            names => format!(
                "expected the name of a set in defaults: {}",
                names.join(" or ")
            ),
        };
        let path = join_path(section, "extends");
        diagnostics.report_value(entry.node.span.clone(), &path, message);
    }
    set
}

fn expect_table<'n>(
    node: &'n Node,
    path: &str,
    diagnostics: &mut DiagnosticCollector<'_>,
) -> Option<&'n [Entry]> {
    match &node.kind {
        NodeKind::Table(entries) => Some(entries),
        _ => {
            diagnostics.report_value(node.span.clone(), path, "expected a table");
            None
        }
    }
}
