//! [`Origins`]: the source of each key, for errors and for the rank of the variables.

use std::collections::BTreeMap;

use crate::error::ClusterError;

/// The keys whose text selects where the data is. None of them is a secret.
const LOCATION_KEYS: [&str; 3] = ["cluster.name", "etcd.prefix", "node.data_dir"];

/// The place that set each key last, such as a line of a file.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origins(BTreeMap<&'static str, Origin>);

#[derive(Debug, Clone)]
struct Origin {
    place: String,
    reading: Reading,
}

/// How the value of a key differs from what the program has passed to the builder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reading {
    Literal,
    /// The program has passed this text, which was trimmed.
    Trimmed(String),
    /// The program has passed nothing, and the value is from a variable of the process.
    ByDefault,
}

impl Origins {
    /// Records the origin of `key`. A section, such as `raft`, replaces the origins of its keys.
    pub(crate) fn record(&mut self, key: &'static str, place: String) {
        self.0.retain(|known, _| !is_within(known, key));

        let reading = Reading::Literal;
        self.0.insert(key, Origin { place, reading });
    }

    /// Records how the latest value of `key` was read.
    pub(super) fn mark(&mut self, key: &str, reading: Reading) {
        if let Some(origin) = self.0.get_mut(key) {
            origin.reading = reading;
        }
    }

    /// Records that the latest value of `key` was `written` before it was trimmed.
    pub(super) fn mark_trimmed(&mut self, key: &str, written: &str) {
        if LOCATION_KEYS.contains(&key) {
            self.mark(key, Reading::Trimmed(written.to_owned()));
        }
    }

    /// Returns how `key` was read, unless it has its default.
    pub(crate) fn reading(&self, key: &str) -> Option<&Reading> {
        self.0.get(key).map(|origin| &origin.reading)
    }

    /// Returns whether a source has set `key` by itself, and not as part of its section.
    pub(super) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Returns whether a source has set `key`, by itself or as part of its section.
    pub(super) fn covers(&self, key: &str) -> bool {
        self.0.keys().any(|known| is_within(key, known))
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
            .map(|(_, origin)| origin.place.as_str())
            .collect();
        if origins.is_empty() {
            let section = key.split('.').next().and_then(|name| self.0.get(name));
            origins.extend(section.map(|origin| origin.place.as_str()));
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
    // `ClusterBuilder::sharding` sets all keys of its section but this one.
    key == scope || (key.split('.').next() == Some(scope) && key != "sharding.weight")
}

/// Returns the error for a value of `key` that is from `origin`.
pub(super) fn invalid(key: &str, reason: &str, origin: &str) -> ClusterError {
    ClusterError::config(key, format!("{reason} (in {origin})"))
}
