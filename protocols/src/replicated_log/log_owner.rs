//! [`LogOwner`]: the owner that the replica of a log records in its journal.

use std::fmt;

use greenroom_machine::NodeName;

/// The claim of a replica on its journal. The text is stored, and is how backups and dumps tell a
/// replica from other components, so its format must never change.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LogOwner {
    /// The name of the log, quoted and escaped.
    log: String,
    node: NodeName,
}

impl LogOwner {
    pub(super) fn new(log: &str, node: &NodeName) -> Self {
        Self {
            log: format!("{log:?}"),
            node: node.clone(),
        }
    }

    /// Returns `None` if `owner` is another kind of component.
    pub(crate) fn parse(owner: &str) -> Option<Self> {
        let (log, node) = owner.strip_prefix("log \"")?.rsplit_once("\" on node ")?;
        Some(Self {
            log: format!("\"{log}\""),
            node: node.parse().ok()?,
        })
    }
}

impl fmt::Display for LogOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "log {} on node {}", self.log, self.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_of_a_log_parses() {
        let node = "n1".parse().unwrap();
        let stored = LogOwner::new("kv", &node).to_string();
        assert_eq!(stored, "log \"kv\" on node n1");
        for log in ["kv", "", "a\" on node b"] {
            let owner = LogOwner::new(log, &node);
            assert_eq!(LogOwner::parse(&owner.to_string()), Some(owner));
        }
        assert_eq!(LogOwner::parse("saga \"kv\" on node n1"), None);
    }
}
