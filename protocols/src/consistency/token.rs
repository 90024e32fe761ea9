//! [`SessionToken`]: what a client has seen, and its text format.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::error::ConsistencyError;
use super::frontier::{Frontier, MAX_LOGS, Position, Positions};

/// The start of the text, with the version of its format.
const FORMAT_PREFIX: &str = "v1~";

/// The longest name of a log, as for the components of a cluster.
const MAX_NAME_LEN: usize = 30;

/// The writes that a client has made or seen, as one position per log. The default starts a new
/// session.
///
/// `Display`, `FromStr` and serde use one text of at most [`MAX_LEN`](Self::MAX_LEN) ASCII letters,
/// digits and `-._~`, which needs no escaping in an HTTP header, a cookie or a URL. Treat it as
/// opaque. It is neither secret nor signed, and grants no access.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionToken {
    pub(super) positions: Positions,
    /// The log of the latest write, sequential read or linearizable read.
    pub(super) last_log: Option<String>,
}

impl SessionToken {
    /// The maximum length of the text, in bytes.
    pub const MAX_LEN: usize = 1_200;

    pub(super) fn position(&self, log: &str) -> Position {
        self.positions.get(log).copied().unwrap_or_default()
    }

    /// Records that the session has seen `log` up to `frontier`, and so depends on all that the
    /// commands before it depend on.
    pub(super) fn observe(&mut self, log: &str, frontier: Frontier) {
        let own = (log.to_owned(), frontier.position);
        for (log, position) in frontier.dependencies.into_iter().chain([own]) {
            if position != Position::default() {
                let known = self.positions.entry(log).or_default();
                *known = known.join(position);
            }
        }
    }
}

pub(super) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    (1..=MAX_NAME_LEN).contains(&name.len()) && name.chars().all(is_allowed)
}

/// Writes `v1~LAST_LOG`, and then `~LOG.ID.SEQUENCE` for each position.
impl fmt::Display for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(FORMAT_PREFIX)?;
        f.write_str(self.last_log.as_deref().unwrap_or_default())?;

        for (log, Position { log_id, sequence }) in &self.positions {
            write!(f, "~{log}.{log_id:x}.{sequence:x}")?;
        }
        Ok(())
    }
}

impl FromStr for SessionToken {
    type Err = ConsistencyError;

    fn from_str(text: &str) -> Result<Self, ConsistencyError> {
        let malformed = ConsistencyError::MalformedToken;
        if text.len() > Self::MAX_LEN {
            return Err(malformed("it is too long"));
        }

        let Some(text) = text.strip_prefix(FORMAT_PREFIX) else {
            return Err(malformed("it does not start with `v1~`"));
        };

        let mut fields = text.split('~');
        let last_log = fields.next().filter(|name| !name.is_empty());
        if last_log.is_some_and(|name| !is_valid_name(name)) {
            return Err(malformed("the name of a log is invalid"));
        }

        let mut positions = Positions::new();
        for field in fields {
            let Some((log, position)) = parse_position(field) else {
                return Err(malformed("a position is invalid"));
            };

            let previous = positions.insert(log.to_owned(), position);
            if previous.is_some() {
                return Err(malformed("it has two positions in one log"));
            }
        }

        if positions.len() > MAX_LOGS {
            return Err(malformed("it has too many positions"));
        }

        Ok(Self {
            positions,
            last_log: last_log.map(str::to_owned),
        })
    }
}

fn parse_position(field: &str) -> Option<(&str, Position)> {
    // Split from the end, because the name of a log may contain dots.
    let mut parts = field.rsplitn(3, '.');
    let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
    let sequence = number()?;
    let log_id = number()?;
    let log = parts.next().filter(|name| is_valid_name(name))?;
    Some((log, Position { log_id, sequence }))
}

impl Serialize for SessionToken {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for SessionToken {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}
