//! [`PostgresConfig`]: the `postgres` section.

use std::fmt;

#[cfg(feature = "postgres")]
use greenroom_protocols::postgres::{Postgres, ShardRange};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::error::ClusterError;

/// Without the feature, the keys are known but have no valid value.
#[cfg(not(feature = "postgres"))]
type Postgres = std::convert::Infallible;
#[cfg(not(feature = "postgres"))]
type ShardRange = std::convert::Infallible;

#[cfg(not(feature = "postgres"))]
const NO_FEATURE: &str = "enable the `postgres` feature of greenroom";

const EXPECTED: &str = r#"expected an array such as [{ url = "URL", shards = "0-255" }]"#;

#[derive(Debug, Default)]
pub(crate) struct PostgresConfig {
    pub(super) url: Option<Postgres>,
    pub(super) databases: Option<Vec<(Postgres, ShardRange)>>,
    #[cfg(feature = "postgres")]
    pub(crate) adjustment: Option<Adjustment>,
}

/// Changes the settings of each database.
#[cfg(feature = "postgres")]
pub(crate) struct Adjustment(pub(crate) Box<dyn Fn(Postgres) -> Postgres + Send + Sync>);

#[cfg(feature = "postgres")]
impl fmt::Debug for Adjustment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Adjustment").finish_non_exhaustive()
    }
}

impl PostgresConfig {
    pub(crate) const fn is_enabled(&self) -> bool {
        self.url.is_some() || self.databases.is_some()
    }

    /// Returns the key that names the databases.
    #[cfg(feature = "postgres")]
    pub(crate) const fn key(&self) -> &'static str {
        match self.databases {
            Some(_) => "postgres.databases",
            None => "postgres.url",
        }
    }

    /// Returns each database with its shards.
    #[cfg(feature = "postgres")]
    pub(crate) fn list(&self, shard_count: u32) -> Vec<(Postgres, ShardRange)> {
        let all = ShardRange::new(0, shard_count.saturating_sub(1));
        let only = || self.url.clone().zip(all).into_iter().collect();
        let list = self.databases.clone().unwrap_or_else(only).into_iter();
        let adjust = |(postgres, shards)| match &self.adjustment {
            Some(adjustment) => (adjustment.0(postgres), shards),
            None => (postgres, shards),
        };
        list.map(adjust).collect()
    }

    /// Returns the first shard of each database after the first one.
    pub(crate) fn partition_starts(&self) -> Vec<u32> {
        let later = self.databases.iter().flatten().skip(1);
        #[cfg(feature = "postgres")]
        return later.map(|it| it.1.first()).collect();
        #[cfg(not(feature = "postgres"))]
        later.map(|it| match it.1 {}).collect()
    }

    pub(super) fn validate(&self, shard_count: u32) -> Result<(), ClusterError> {
        if self.url.is_some() && self.databases.is_some() {
            let reason = "both `postgres.url` and `postgres.databases` are set; remove one";
            return Err(ClusterError::config("postgres", reason));
        }

        #[cfg(feature = "postgres")]
        if let Some(databases) = &self.databases {
            ShardRange::check_list(databases.iter().map(|database| database.1), shard_count)
                .map_err(|error| ClusterError::config(self.key(), error.reason()))?;
        }

        #[cfg(not(feature = "postgres"))]
        let _ = shard_count;
        Ok(())
    }
}

#[cfg(feature = "postgres")]
pub(super) fn url(url: &str) -> Result<Postgres, String> {
    if url.is_empty() {
        return Err("expected a string that is not empty".to_owned());
    }
    Postgres::new(url).map_err(|error| error.to_string())
}

#[cfg(not(feature = "postgres"))]
pub(super) fn url(_: &str) -> Result<Postgres, String> {
    Err(NO_FEATURE.to_owned())
}

#[cfg(feature = "postgres")]
fn shards(text: &str) -> Result<ShardRange, String> {
    text.parse::<ShardRange>()
        .map_err(|error| error.reason().to_owned())
}

#[cfg(not(feature = "postgres"))]
fn shards(_: &str) -> Result<ShardRange, String> {
    Err(NO_FEATURE.to_owned())
}

/// The entries of `postgres.databases`. Their errors omit the values, unlike those of serde.
pub(super) struct DatabaseList(Vec<toml::Value>);

impl DatabaseList {
    pub(super) fn check(self) -> Result<Vec<(Postgres, ShardRange)>, String> {
        let parse = |entry: &toml::Value| {
            let entry = entry.as_table().filter(|it| it.len() == 2);
            let field = |name| {
                entry
                    .and_then(|entry| entry.get(name)?.as_str())
                    .ok_or(EXPECTED)
            };
            Ok::<_, String>((url(field("url")?)?, shards(field("shards")?)?))
        };

        let entries = (1..).zip(&self.0);
        let entries = entries.map(|(n, it)| parse(it).map_err(|why| format!("entry {n}: {why}")));
        entries.collect()
    }
}

impl<'de> Deserialize<'de> for DatabaseList {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Self, D::Error> {
        // A variable has the array as TOML text, because a URL can contain any separator.
        let list = value.deserialize_string(Self(Vec::new()));
        list.map_err(|_| Error::custom(EXPECTED))
    }
}

impl<'de> Visitor<'de> for DatabaseList {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self, E> {
        match text.trim().parse() {
            Ok(toml::Value::Array(entries)) => Ok(Self(entries)),
            _ => Err(E::custom(EXPECTED)),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(entry) = entries.next_element()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}
