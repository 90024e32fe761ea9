//! Reads settings from TOML and from environment variables.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::iter::once;

use greenroom_resilience::unstable::parsing::{MAX_NESTING, excessive_nesting, rename_types};
use serde::Deserialize;
use serde::de::value::MapDeserializer;
use toml::de::{DeTable, Deserializer};

use super::document::{Document, KEYS};
use super::settings::Config;
use super::untyped::Untyped;
use crate::error::ClusterError;

/// The prefix of the environment variables. Two underscores keep them apart from the variables
/// that Kubernetes sets for a service, such as `GREENROOM_CLUSTER_PORT`.
const ENV_PREFIX: &str = "GREENROOM__";

/// The place that set each key last, such as a line of a file.
#[derive(Debug, Default)]
pub(crate) struct Origins(BTreeMap<&'static str, String>);

impl Origins {
    /// Records the origin of `key`. A section, such as `raft`, replaces the origins of its keys.
    pub(crate) fn record(&mut self, key: &'static str, origin: String) {
        self.0.retain(|known, _| !is_within(known, key));
        self.0.insert(key, origin);
    }

    /// Returns whether a source has set `key` by itself, and not as part of its section.
    pub(super) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Adds to an error about a key or a section the places that set it. Such an error can only be
    /// found once all sources have been applied.
    pub(crate) fn explain(&self, error: ClusterError) -> ClusterError {
        let ClusterError::Config(refused) = &error else {
            return error;
        };

        let key = refused.key();
        let reason = refused.reason();

        // The timeouts of Raft limit each other, so any of them can be the one to correct.
        let scope = if is_within(key, "raft") { "raft" } else { key };
        let mut origins: Vec<_> = self
            .0
            .iter()
            .filter(|(known, _)| is_within(known, scope))
            .map(|(_, origin)| origin.as_str())
            .collect();
        if origins.is_empty() {
            let section = key.split('.').next().and_then(|name| self.0.get(name));
            origins.extend(section.map(String::as_str));
        }

        if origins.is_empty() {
            return error;
        }

        origins.dedup();
        invalid(key, reason, &origins.join(" and "))
    }
}

/// Returns whether `key` is `scope`, or is in the section `scope`.
fn is_within(key: &str, scope: &str) -> bool {
    key == scope || key.split('.').next() == Some(scope)
}

impl Config {
    /// Applies the settings in `text`. `source` names the text in errors.
    pub(crate) fn apply_toml(&mut self, text: &str, source: &str) -> Result<(), ClusterError> {
        let location = |offset: usize| {
            let newlines = text.bytes().take(offset).filter(|byte| *byte == b'\n');
            format!("{source}, line {}", newlines.count() + 1)
        };

        if let Some(offset) = excessive_nesting(text) {
            return Err(ClusterError::Read {
                location: location(offset),
                reason: format!("values are nested more than {MAX_NESTING} levels deep"),
            });
        }

        // The `Display` of a TOML error quotes the line, which may contain a secret.
        let root = DeTable::parse(text).map_err(|error| ClusterError::Read {
            location: location(error.span().map_or(text.len(), |span| span.start)),
            reason: error.message().to_owned(),
        })?;

        let sections = root.get_ref();
        let origin = |key: &str| {
            let mut parts = key.split(['.', '[']);
            let section = parts.next().and_then(|section| sections.get(section));
            let name = parts.next().unwrap_or_default();
            let value = section.map(|section| section.get_ref().get(name).unwrap_or(section));
            match value {
                Some(value) => location(value.span().start),
                None => source.to_owned(),
            }
        };
        let refuse = |key: &str, reason: &str| invalid(key, reason, &origin(key));

        // serde would quote the value, as in `postgres = "URL"`, and take an array for a section.
        if let Some((key, _)) = sections
            .iter()
            .find(|(_, value)| !value.get_ref().is_table())
        {
            let reason = "not a section; put each key in its section, such as `name` in `[node]`";
            return Err(refuse(key.get_ref(), reason));
        }

        let document: Document = serde_path_to_error::deserialize(Deserializer::from(root.clone()))
            .map_err(|error| {
                let key = error.path().to_string();
                let reason = error.inner().message();
                let example = match key.as_str() {
                    "cluster.voters" => r#" of NAME = "HOST:PORT""#,
                    _ => "",
                };
                refuse(&key, &(rename_types(reason) + example))
            })?;

        document
            .apply(self, &origin)
            .map_err(|(key, reason)| refuse(key, &reason))
    }

    /// Applies the environment variable `name`, unless it belongs to something else.
    pub(crate) fn apply_env(&mut self, name: &OsStr, value: &OsStr) -> Result<(), ClusterError> {
        let name = name.to_string_lossy();

        // Ignoring a misspelled `cluster.voters` would start a separate cluster.
        let collapse = |name: &str| name.replace("__", "_");
        let is_misspelled = |known: &String| *known != name && collapse(known) == collapse(&name);
        if let Some(variable) = KEYS.iter().copied().map(variable_of).find(is_misspelled) {
            let reason = format!("unknown environment variable; rename it to {variable}");
            return Err(ClusterError::config(&name, reason));
        }

        let Some(key) = name.strip_prefix(ENV_PREFIX) else {
            return Ok(());
        };

        let key = key.to_lowercase().replace("__", ".");
        let origin = format!("the environment variable {name}");
        match value.to_str() {
            Some(text) => self.set(&key, text, &origin),
            None => Err(invalid(&key, "expected UTF-8 text", &origin)),
        }
    }

    /// Sets `key` from `text`, in the syntax of a variable. `origin` names the source in errors.
    pub(crate) fn set(&mut self, key: &str, text: &str, origin: &str) -> Result<(), ClusterError> {
        let (section, name) = key.split_once('.').unwrap_or((key, ""));
        let entries = MapDeserializer::new(once((name, Untyped(text))));
        let document = Document::deserialize(MapDeserializer::new(once((section, entries))))
            .map_err(|error| invalid(key, &error.to_string(), origin))?;

        document
            .apply(self, &|_| origin.to_owned())
            .map_err(|(key, reason)| invalid(key, &reason, origin))
    }
}

fn invalid(key: &str, reason: &str, origin: &str) -> ClusterError {
    ClusterError::config(key, format!("{reason} (in {origin})"))
}

fn variable_of(key: &str) -> String {
    format!("{ENV_PREFIX}{}", key.to_uppercase().replace('.', "__"))
}
