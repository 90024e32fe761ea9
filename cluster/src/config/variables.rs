//! Reads settings from environment variables.

use std::env::vars_os;
use std::ffi::OsStr;

use greenroom_resilience::logging;

use super::document::KEYS;
use super::origins::invalid;
use super::settings::Config;
use crate::error::ClusterError;

/// The prefix of the environment variables. Two underscores keep them apart from the variables
/// that Kubernetes sets for a service, such as `GREENROOM_CLUSTER_PORT`.
const PREFIX: &str = "GREENROOM__";

/// The keys whose values are chosen by another system, and can have any characters.
const FREE_TEXT: [&str; 1] = ["etcd.password"];

/// The keys in whose values a password can look like a comment.
const CAN_HAVE_PASSWORD: [&str; 2] = ["postgres.databases", "postgres.url"];

const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// A variable that is meant for Greenroom.
struct Variable<'a> {
    key: String,
    origin: String,
    value: &'a OsStr,
}

impl Config {
    /// Applies the environment variable `name`, unless it belongs to something else.
    pub(crate) fn apply_env(&mut self, name: &OsStr, value: &OsStr) -> Result<(), ClusterError> {
        match Variable::recognize(name, value)? {
            Some(variable) => variable.apply(self),
            None => Ok(()),
        }
    }

    /// Applies the variables of this process to the keys that no other source has set.
    pub(crate) fn fill_from_process_env(&mut self) -> Result<(), ClusterError> {
        for (name, value) in vars_os() {
            let Some(variable) = Variable::recognize(&name, &value)? else {
                continue;
            };

            match self.origins.place_of(&variable.key) {
                None => {
                    variable.apply(self)?;
                    self.origins.mark_by_default(&variable.key);
                }
                Some(place) if place != variable.origin => logging::warn!(
                    variable = %name.display(),
                    set_in = place,
                    "ignoring a variable, because the program sets its key"
                ),
                // The program has passed it.
                Some(_) => {}
            }
        }

        self.has_read_process_env = true;
        Ok(())
    }
}

impl<'a> Variable<'a> {
    /// Returns `None` for a variable of something else.
    fn recognize(name: &OsStr, value: &'a OsStr) -> Result<Option<Self>, ClusterError> {
        let name = name.to_string_lossy();
        if is_service_link(&name, &value.to_string_lossy()) {
            return Ok(None);
        }

        // Ignoring a misspelled `cluster.voters` would start a separate cluster.
        let collapse = |name: &str| trim(name).to_uppercase().replace("__", "_");
        let collapsed = collapse(&name);
        let mut known = KEYS.iter().copied().map(variable_of);
        if !is_spelled_like_a_key(&name)
            && let Some(variable) = known.find(|known| collapse(known) == collapsed)
        {
            let reason = format!("unknown environment variable; rename it to {variable}");
            return Err(ClusterError::config(
                &name.escape_debug().to_string(),
                reason,
            ));
        }

        Ok(name.strip_prefix(PREFIX).map(|key| Self {
            key: key.to_lowercase().replace("__", "."),
            origin: format!("the environment variable {}", name.escape_debug()),
            value,
        }))
    }

    fn apply(&self, config: &mut Config) -> Result<(), ClusterError> {
        let refuse = |reason| invalid(&self.key, reason, &self.origin);
        let written = self.value.to_str();
        let written = written.ok_or_else(|| refuse("expected UTF-8 text"))?;

        let text = clean(&self.key, written).map_err(refuse)?;
        config.set(&self.key, text, &self.origin)?;

        if text != written {
            config.origins.mark_trimmed(&self.key, written);
        }
        Ok(())
    }
}

/// Returns whether Kubernetes has set the variable for a Service. That of `greenroom-discovery`
/// looks like a misspelled `discovery.port`.
fn is_service_link(name: &str, value: &str) -> bool {
    let protocol = value.split_once("://").map(|(protocol, _)| protocol);
    name.ends_with("_PORT") && matches!(protocol, Some("tcp" | "udp" | "sctp"))
}

/// Returns whether `name` sets a known key. After the prefix, its case does not matter.
fn is_spelled_like_a_key(name: &str) -> bool {
    let is_of = |key: &&str| variable_of(key).eq_ignore_ascii_case(name);
    name.starts_with(PREFIX) && KEYS.iter().any(is_of)
}

fn variable_of(key: &str) -> String {
    format!("{PREFIX}{}", key.to_uppercase().replace('.', "__"))
}

/// Removes what a value gets from the file that it came from, such as a Kubernetes Secret.
fn trim(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

/// Returns the value of `key` that the author of `written` has meant, or why that is not clear.
fn clean<'a>(key: &str, written: &'a str) -> Result<&'a str, &'static str> {
    // Otherwise the other variables would be lost, and an error could quote a secret among them.
    if written.contains(PREFIX) {
        return Err("the value includes other variables; put each into an assignment of its own");
    }

    if FREE_TEXT.contains(&key) {
        let text = written.trim_start_matches('\u{feff}');
        return Ok(text.trim_end_matches(['\r', '\n']));
    }

    let text = trim(written);
    let is_quoted =
        |(open, close): &(char, char)| text.starts_with(*open) && text.ends_with(*close);

    if QUOTES.iter().any(is_quoted) {
        Err("the value is in quotes, which `docker --env-file` and others keep; remove them")
    } else if has_reference(text) {
        Err("the value refers to a variable that was not expanded; define that one first")
    } else if has_comment(text) && !CAN_HAVE_PASSWORD.contains(&key) {
        Err("the value includes a comment; move that to a line of its own")
    } else {
        Ok(text)
    }
}

/// Returns whether `text` has `$(NAME)` or `${NAME}`, or starts with `$NAME`. A random secret can
/// have a `$`, but hardly a whole reference.
fn has_reference(text: &str) -> bool {
    let is_name = |name: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        name.len() > 1 && name.bytes().all(is_allowed)
    };

    let is_enclosed = |(open, close): (&str, &[char])| {
        let mut names = text.split(open).skip(1);
        names.any(|rest| {
            rest.split_once(close)
                .is_some_and(|(name, _)| is_name(name))
        })
    };

    let bare = text
        .strip_prefix('$')
        .and_then(|rest| rest.split(['/', ':']).next());
    let is_bare = bare.is_some_and(|name| is_name(name) && name == name.to_uppercase());

    // A colon starts a default, as in `${PORT:-7000}`.
    is_bare || is_enclosed(("$(", &[')'])) || is_enclosed(("${", &['}', ':']))
}

fn has_comment(text: &str) -> bool {
    text.contains(" #") || text.contains("\t#")
}
