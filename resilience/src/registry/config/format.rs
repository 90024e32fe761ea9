//! [`Format`]: deserialization of TOML and JSON, with the location and key of an error.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_path_to_error::{Deserializer, Track};

use super::diagnostic::Diagnostic;
use crate::parsing::{MAX_NESTING, excessive_nesting, explain_syntax_error, rename_types};

/// The syntax of a configuration file.
#[derive(Debug, Clone, Copy)]
pub(super) enum Format {
    Toml,
    Json,
}

impl Format {
    /// Returns the format given by the extension of `file`.
    pub(super) fn of(file: &str) -> Option<Self> {
        let (_, extension) = file.rsplit_once('.')?;
        match extension.to_ascii_lowercase().as_str() {
            "toml" => Some(Self::Toml),
            "json" => Some(Self::Json),
            _ => None,
        }
    }

    /// Deserializes `text`, the contents of `file`.
    pub(super) fn deserialize<T: DeserializeOwned>(
        self,
        file: &Arc<str>,
        text: &str,
    ) -> Result<T, Diagnostic> {
        let mut track = Track::new();
        let result = match self {
            Self::Toml => from_toml(text, &mut track),
            Self::Json => from_json(text, &mut track),
        };

        result.map_err(|ParseError { message, location }| {
            let path = track.path().to_string();
            // The root is displayed as `.`, and a key that could not be parsed as `?`.
            let path = path.trim_end_matches(['.', '?']);

            let mut message = rename_types(&message);
            if let Some((line, _)) = location {
                message = explain_syntax_error(&message, text, line);
            }

            Diagnostic {
                location,
                ..Diagnostic::new(file, path, &message)
            }
        })
    }
}

/// An error from the TOML or the JSON deserializer.
struct ParseError {
    message: String,
    /// The line and column, if they are known.
    location: Option<(usize, usize)>,
}

fn from_toml<T: DeserializeOwned>(text: &str, track: &mut Track) -> Result<T, ParseError> {
    if let Some(offset) = excessive_nesting(text) {
        return Err(ParseError {
            message: format!("values are nested more than {MAX_NESTING} levels deep"),
            location: locate(text, offset),
        });
    }

    toml::Deserializer::parse(text)
        .and_then(|toml| T::deserialize(Deserializer::new(toml, track)))
        .map_err(|error| ParseError {
            message: error.message().to_owned(),
            location: error.span().and_then(|span| locate(text, span.start)),
        })
}

fn from_json<T: DeserializeOwned>(text: &str, track: &mut Track) -> Result<T, ParseError> {
    let mut json = serde_json::Deserializer::from_str(text);
    let result = T::deserialize(Deserializer::new(&mut json, track))
        .and_then(|value| json.end().map(|()| value));

    result.map_err(|error| {
        let line = error.line();
        let column = error.column();

        // The diagnostic shows the location itself. serde_json reports line 0 if it has none.
        let suffix = format!(" at line {line} column {column}");
        ParseError {
            message: error.to_string().replace(&suffix, ""),
            location: (line > 0).then_some((line, column.max(1))),
        }
    })
}

/// Returns the line and column of the byte at `offset`.
fn locate(text: &str, offset: usize) -> Option<(usize, usize)> {
    let (index, line) = text.get(..offset)?.split('\n').enumerate().last()?;
    Some((index + 1, line.chars().count() + 1))
}
