//! [`KeyValue`]: values by their keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::state_machine::StateMachine;

/// Values by their keys, as an [`StateMachine`]: what many services need of a log.
///
/// ```no_run
/// # use greenroom_protocols::replicated_log::{KvCommand, KeyValue, ReplicatedLog, ProposeError, Sessions};
/// # async fn demo(log: ReplicatedLog<Sessions<KeyValue>>) -> Result<(), ProposeError> {
/// let mut session = log.session().await?;
/// session.propose(KvCommand::Put("price/apple".to_owned(), b"3".to_vec())).await?;
/// let price = log.read(|it| it.state_machine().get("price/apple").cloned()).await?;
/// assert_eq!(price.unwrap().value, b"3");
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    entries: BTreeMap<String, Versioned>,
    revision: u64,
}

/// A value, and which one it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned {
    /// The value.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// Rises with each change of any key: no two values have the same.
    pub version: u64,
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvCommand {
    /// The key has this value from now on.
    Put(String, #[serde(with = "serde_bytes")] Vec<u8>),
    /// The key has no value from now on.
    Delete(String),
    /// The key has this value from now on, or none, if its value is of this version still; 0 if it
    /// has to have none.
    CompareAndSwap(String, u64, #[serde(with = "serde_bytes")] Option<Vec<u8>>),
}

/// The key has a value of another version, or 0, if it has none: nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("the value has version {0}, and another one was expected")]
pub struct VersionConflict(pub u64);

impl KeyValue {
    /// The value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Versioned> {
        self.entries.get(key)
    }

    /// All keys that begin like this, in their order.
    pub fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Versioned)> {
        let entries = self.entries.range(prefix.to_owned()..);
        let entries = entries.map(|(key, value)| (key.as_str(), value));
        entries.take_while(move |(key, _)| key.starts_with(prefix))
    }
}

impl StateMachine for KeyValue {
    type Command = KvCommand;
    type Response = Result<u64, VersionConflict>;

    fn apply(&mut self, command: KvCommand) -> Self::Response {
        let (key, value) = match command {
            KvCommand::Put(key, value) => (key, Some(value)),
            KvCommand::Delete(key) => (key, None),
            KvCommand::CompareAndSwap(key, expected, value) => {
                let current = self.entries.get(&key).map_or(0, |entry| entry.version);
                if current != expected {
                    return Err(VersionConflict(current));
                }
                (key, value)
            }
        };
        self.revision += 1;
        let version = self.revision;
        match value {
            Some(value) => drop(self.entries.insert(key, Versioned { value, version })),
            None => drop(self.entries.remove(&key)),
        }
        Ok(version)
    }
}
