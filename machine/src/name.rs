//! Validated node names.

use std::error::Error;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The maximum lengths of a name and of one label, as permitted in a certificate's DNS name.
const MAX_NAME_LEN: usize = 253;
const MAX_LABEL_LEN: usize = 63;

/// The unique name of a node, which stays the same across restarts.
///
/// The node's certificate is issued for this name, so it must be a valid host name (RFC 1123):
/// dot-separated labels of lowercase ASCII letters, digits and hyphens. Cloning is cheap and does
/// not copy the string.
///
/// ```
/// use greenroom_machine::NodeName;
///
/// let name: NodeName = "shop-1.eu".parse()?;
/// assert_eq!(name.as_str(), "shop-1.eu");
///
/// let error = "Shop".parse::<NodeName>().unwrap_err().to_string();
/// assert!(error.ends_with("'S' is not a lowercase ASCII letter, digit or hyphen"));
/// # Ok::<(), greenroom_machine::InvalidNodeName>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(try_from = "String", into = "String")
)]
pub struct NodeName(Arc<str>);

impl NodeName {
    /// Returns the name as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<NodeName> for String {
    fn from(name: NodeName) -> Self {
        name.as_str().to_owned()
    }
}

impl TryFrom<String> for NodeName {
    type Error = InvalidNodeName;

    fn try_from(name: String) -> Result<Self, InvalidNodeName> {
        name.parse()
    }
}

impl FromStr for NodeName {
    type Err = InvalidNodeName;

    fn from_str(name: &str) -> Result<Self, InvalidNodeName> {
        match find_error(name) {
            None => Ok(Self(name.into())),
            Some(kind) => Err(InvalidNodeName {
                // Truncate, so that oversized input does not produce an oversized error.
                name: name.chars().take(MAX_NAME_LEN).collect(),
                kind,
            }),
        }
    }
}

/// The error returned when a string is not a valid [`NodeName`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidNodeName {
    name: String,
    kind: ErrorKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ErrorKind {
    TooLong(usize),
    EmptyLabel,
    LabelTooLong(usize),
    LeadingOrTrailingHyphen,
    InvalidCharacter(char),
}

fn find_error(name: &str) -> Option<ErrorKind> {
    if name.len() > MAX_NAME_LEN {
        return Some(ErrorKind::TooLong(name.len()));
    }

    name.split('.').find_map(find_label_error)
}

fn find_label_error(label: &str) -> Option<ErrorKind> {
    let is_allowed = |c: &char| matches!(c, 'a'..='z' | '0'..='9' | '-');

    if label.is_empty() {
        Some(ErrorKind::EmptyLabel)
    } else if let Some(invalid) = label.chars().find(|c| !is_allowed(c)) {
        Some(ErrorKind::InvalidCharacter(invalid))
    } else if label.starts_with('-') || label.ends_with('-') {
        Some(ErrorKind::LeadingOrTrailingHyphen)
    } else if label.len() > MAX_LABEL_LEN {
        Some(ErrorKind::LabelTooLong(label.len()))
    } else {
        None
    }
}

impl fmt::Display for InvalidNodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid node name {:?}: ", self.name)?;
        match self.kind {
            ErrorKind::TooLong(length) => {
                write!(f, "length is {length} bytes, limit {MAX_NAME_LEN}")
            }
            ErrorKind::EmptyLabel => {
                f.write_str("the name and each of its dot-separated labels must be non-empty")
            }
            ErrorKind::LabelTooLong(length) => write!(
                f,
                "a dot-separated label is {length} bytes long, limit {MAX_LABEL_LEN}"
            ),
            ErrorKind::LeadingOrTrailingHyphen => {
                f.write_str("a label must not start or end with a hyphen")
            }
            ErrorKind::InvalidCharacter(c) => {
                write!(f, "{c:?} is not a lowercase ASCII letter, digit or hyphen")
            }
        }
    }
}

impl Error for InvalidNodeName {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_host_names_are_accepted() {
        let long = format!("{}.b", "a".repeat(MAX_LABEL_LEN));
        for name in ["a", "7", "shop-1", "shop-1.eu.example", &long] {
            assert_eq!(
                name.parse::<NodeName>().map(|name| name.to_string()),
                Ok(name.to_owned())
            );
        }
    }

    #[test]
    fn invalid_names_are_rejected_with_the_reason() {
        let long_label = "a".repeat(MAX_LABEL_LEN + 1);
        let long_name = "a.".repeat(MAX_NAME_LEN);
        for (name, kind) in [
            ("", ErrorKind::EmptyLabel),
            ("a..b", ErrorKind::EmptyLabel),
            ("a.", ErrorKind::EmptyLabel),
            ("a_b", ErrorKind::InvalidCharacter('_')),
            ("grün", ErrorKind::InvalidCharacter('ü')),
            ("-a", ErrorKind::LeadingOrTrailingHyphen),
            ("b.a-", ErrorKind::LeadingOrTrailingHyphen),
            (&long_label, ErrorKind::LabelTooLong(MAX_LABEL_LEN + 1)),
            (&long_name, ErrorKind::TooLong(2 * MAX_NAME_LEN)),
        ] {
            let error = name.parse::<NodeName>().unwrap_err();
            assert_eq!(error.kind, kind, "{name}");
            assert!(error.to_string().len() < 400, "{error}");
        }
    }
}
