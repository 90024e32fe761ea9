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
    /// Whether the value is from a variable that the program has not passed.
    is_by_default: bool,
    /// The text of the variable, if it had to be trimmed and selects where the data is.
    untrimmed: Option<String>,
}

/// A step by which a variable has got its effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    /// It was read although the program has not passed it.
    ByDefault,
    Trimmed,
}

/// The value that a key would have without one [`Reading`].
pub(crate) struct Alternative {
    pub(crate) value: String,
    pub(crate) reading: Reading,
}

impl Origins {
    /// Records the origin of `key`. A section, such as `raft`, replaces the origins of its keys.
    pub(crate) fn record(&mut self, key: &'static str, place: String) {
        self.0.retain(|known, _| !is_within(known, key));

        let origin = Origin {
            place,
            is_by_default: false,
            untrimmed: None,
        };
        self.0.insert(key, origin);
    }

    /// Records that the latest value of `key` is from a variable that the program has not passed.
    pub(super) fn mark_by_default(&mut self, key: &str) {
        if let Some(origin) = self.0.get_mut(key) {
            origin.is_by_default = true;
        }
    }

    /// Records that the latest value of `key` was `written` before it was trimmed.
    pub(super) fn mark_trimmed(&mut self, key: &str, written: &str) {
        if LOCATION_KEYS.contains(&key)
            && let Some(origin) = self.0.get_mut(key)
        {
            origin.untrimmed = Some(written.to_owned());
        }
    }

    pub(crate) fn is_by_default(&self, key: &str) -> bool {
        self.0.get(key).is_some_and(|origin| origin.is_by_default)
    }

    /// Returns the values that `key` would have if its variable were not trimmed, or not read.
    pub(crate) fn alternatives(&self, key: &str, default: &str) -> Vec<Alternative> {
        let untrimmed = self.0.get(key).and_then(|origin| origin.untrimmed.clone());
        let unread = self.is_by_default(key).then(|| default.to_owned());

        let values = [(untrimmed, Reading::Trimmed), (unread, Reading::ByDefault)];
        let present = |(value, reading): (Option<_>, _)| {
            Some(Alternative {
                value: value?,
                reading,
            })
        };
        values.into_iter().filter_map(present).collect()
    }

    /// Returns whether a source has set `key` by itself, and not as part of its section.
    pub(super) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Returns the place that has set `key`, by itself or as part of its section.
    pub(super) fn place_of(&self, key: &str) -> Option<&str> {
        let section = || self.0.iter().find(|(known, _)| is_within(key, known));
        let origin = self.0.get(key).or_else(|| Some(section()?.1))?;
        Some(&origin.place)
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
