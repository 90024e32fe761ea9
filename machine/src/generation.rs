//! Node generations, which distinguish successive runs of the same node.

use std::cmp::Ordering;
use std::fmt;

/// The identifier of one run of a node, from start to stop.
///
/// It prevents a reference from an earlier run from reaching an object with the same name in a
/// later one. The generations of a node are ordered by start time. Two distinct generations with
/// the same number, which can occur after a clock rollback or when a host is cloned, are unordered.
///
/// ```
/// use greenroom_machine::NodeGeneration;
///
/// let first = NodeGeneration::new(1_000, 0, 7);
/// // The clock jumped backward, but the node knows its previous generation.
/// let second = NodeGeneration::new(400, first.number(), 8);
/// assert!(second > first);
/// assert_eq!(second.number(), 1_001);
///
/// let cloned = NodeGeneration::new(1_000, 0, 9);
/// assert!(cloned != first && !(cloned > first) && !(cloned < first));
/// ```
#[doc(alias = "creation", alias = "uid")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct NodeGeneration {
    number: u64,
    nonce: u64,
}

impl NodeGeneration {
    /// Creates the generation for a node that is starting.
    ///
    /// `unix_millis` is the wall-clock time in milliseconds since the Unix epoch, `highest_known`
    /// is the highest earlier generation number that the node knows of (0 if none), and `nonce` is
    /// a random value. The new number is the greater of `unix_millis` and `highest_known + 1`.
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

    /// Returns the number by which generations are ordered: the start time in milliseconds since
    /// the Unix epoch, or a higher value if needed to exceed the previous generation.
    #[must_use]
    pub const fn number(self) -> u64 {
        self.number
    }

    /// Returns the random value that distinguishes generations with the same number.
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
