//! Reads settings from TOML, and single ones from text.

use std::iter::once;

use greenroom_resilience::unstable::parsing::{
    MAX_NESTING, excessive_nesting, explain_syntax_error, rename_types,
};
use serde::Deserialize;
use serde::de::value::MapDeserializer;
use toml::de::{DeTable, Deserializer};

use super::document::Document;
use super::origins::invalid;
use super::settings::Config;
use super::untyped::Untyped;
use crate::error::ClusterError;

impl Config {
    /// Applies the settings in `text`. `source` names the text in errors.
    pub(crate) fn apply_toml(&mut self, text: &str, source: &str) -> Result<(), ClusterError> {
        let line = |offset: usize| {
            let newlines = text.bytes().take(offset).filter(|byte| *byte == b'\n');
            newlines.count() + 1
        };
        let location = |offset| format!("{source}, line {}", line(offset));

        if let Some(offset) = excessive_nesting(text) {
            return Err(ClusterError::Read {
                location: location(offset),
                reason: format!("values are nested more than {MAX_NESTING} levels deep"),
            });
        }

        // The `Display` of a TOML error quotes the line, which may contain a secret.
        let root = DeTable::parse(text).map_err(|error| {
            let offset = error.span().map_or(text.len(), |span| span.start);
            ClusterError::Read {
                location: location(offset),
                reason: explain_syntax_error(error.message(), text, line(offset)),
            }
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
