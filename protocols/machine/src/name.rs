//! [`NodeName`]: which node is meant.

use std::error::Error;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The most characters of a name, and of one part between dots: what a certificate can hold.
const MAX_NAME_LEN: usize = 253;
const MAX_LABEL_LEN: usize = 63;

/// The name of a node: the same in each of its lives, and no other node's.
///
/// It has the form of a host name (RFC 1123), since the node's certificate is issued to it: parts
/// of `a` to `z`, digits and hyphens, with dots between them. Cloning it copies no text.
///
/// ```
/// use greenroom_machine::NodeName;
///
/// let name: NodeName = "shop-1.eu".parse()?;
/// assert_eq!(name.as_str(), "shop-1.eu");
///
/// let error = "Shop".parse::<NodeName>().unwrap_err().to_string();
/// assert!(error.ends_with("'S' is neither a to z, a digit nor a hyphen"));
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
    /// The name as text.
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
                // No more of it than could have been a name.
                name: name.chars().take(MAX_NAME_LEN).collect(),
                kind,
            }),
        }
    }
}

/// A text that can't be the name of a node, and why.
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
    let allowed = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-');
    if name.len() > MAX_NAME_LEN {
        return Some(ErrorKind::TooLong(name.len()));
    }
    name.split('.').find_map(|label| match label.len() {
        0 => Some(ErrorKind::EmptyLabel),
        _ if let Some(c) = label.chars().find(|c| !allowed(*c)) => {
            Some(ErrorKind::InvalidCharacter(c))
        }
        _ if label.starts_with('-') || label.ends_with('-') => {
            Some(ErrorKind::LeadingOrTrailingHyphen)
        }
        length => (length > MAX_LABEL_LEN).then_some(ErrorKind::LabelTooLong(length)),
    })
}

impl fmt::Display for InvalidNodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a node can't be named {:?}: ", self.name)?;
        match self.kind {
            ErrorKind::TooLong(length) => {
                write!(f, "it has {length} characters, {MAX_NAME_LEN} at most")
            }
            ErrorKind::EmptyLabel => {
                f.write_str("there has to be something before and after a dot")
            }
            ErrorKind::LabelTooLong(length) => write!(
                f,
                "a part between dots has {length} characters, {MAX_LABEL_LEN} at most"
            ),
            ErrorKind::LeadingOrTrailingHyphen => {
                f.write_str("no part begins or ends with a hyphen")
            }
            ErrorKind::InvalidCharacter(c) => {
                write!(f, "{c:?} is neither a to z, a digit nor a hyphen")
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
