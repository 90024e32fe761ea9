//! [`NodeGeneration`]: which life of a node is meant.

use std::cmp::Ordering;
use std::fmt;

/// One life of a node, from its start to its end.
///
/// Whoever has a reference into an earlier life must not reach what bears the same name in a later
/// one. Lives of one node are ordered by when they began. Two that claim the same beginning and are
/// not the same (a clock was set back, a machine was copied) are neither before nor after each
/// other.
///
/// ```
/// use greenroom_machine::NodeGeneration;
///
/// let first = NodeGeneration::new(1_000, 0, 7);
/// // The clock was set back meanwhile, but the node remembers.
/// let second = NodeGeneration::new(400, first.number(), 8);
/// assert!(second > first);
/// assert_eq!(second.number(), 1_001);
///
/// let copied = NodeGeneration::new(1_000, 0, 9);
/// assert!(copied != first && !(copied > first) && !(copied < first));
/// ```
#[doc(alias = "creation", alias = "uid")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct NodeGeneration {
    number: u64,
    nonce: u64,
}

impl NodeGeneration {
    /// The life that begins now: `millis` of the wall clock since 1970, later than `highest`, the
    /// latest life that the node knows of (0 if none), with a random `nonce`.
    #[must_use]
    pub const fn new(unix_millis: u64, highest_known: u64, nonce: u64) -> Self {
        let min_number = highest_known.saturating_add(1);
        Self {
            number: if unix_millis > min_number {
                unix_millis
            } else {
                min_number
            },
            nonce,
        }
    }

    /// By what lives are ordered: milliseconds since 1970, or more.
    #[must_use]
    pub const fn number(self) -> u64 {
        self.number
    }

    /// What tells two apart that claim the same beginning.
    #[must_use]
    pub const fn nonce(self) -> u64 {
        self.nonce
    }
}

impl PartialOrd for NodeGeneration {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        match self.number.cmp(&other.number) {
            Ordering::Equal if self.nonce != other.nonce => None,
            order => Some(order),
        }
    }
}

impl fmt::Display for NodeGeneration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}", self.number, self.nonce)
    }
}
