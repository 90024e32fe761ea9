//! [`Frame`]: what travels over a connection.

use std::fmt;
use std::sync::Arc;

use greenroom_machine::{NodeEpoch, NodeName};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// What travels over a connection, whatever its bytes are.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) enum Frame<P> {
    /// The first frame of either side.
    Hello(Hello),
    /// In place of an answer to a hello; the last frame.
    Refused(Refusal),
    /// One of what the session is for. They are numbered from 1, in the order in which they travel.
    Parcel(P),
    /// The number of the last parcel that was taken.
    Taken(u64),
    /// Nothing, so that the other side hears something.
    Alive,
    /// The last frame of a node that leaves.
    Bye,
    /// It has nothing to say, and offers to close the connection until one of the two has.
    Rest,
}

/// What one node carries to another.
pub(in crate::remote) trait Parcel: Clone {
    /// Whether it is written again where a connection ended before it was taken. What is not is
    /// lost, and its sender knows that.
    fn is_kept(&self) -> bool;

    /// The bytes that it takes until it was taken.
    fn weight(&self) -> u64;

    /// What is remembered of it until it was taken: all of it where it is kept.
    fn memo(&self) -> Self {
        self.clone()
    }
}

/// Who is there, and what it knows of the other one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Hello {
    pub(in crate::remote) who: Identity,
    /// What this side calls the time in which neither has given up the other.
    pub(in crate::remote) association: u64,
    pub(in crate::remote) resume: Option<Resume>,
}

/// Who a node is.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Identity {
    pub(in crate::remote) versions: Versions,
    pub(in crate::remote) cluster: Arc<str>,
    pub(in crate::remote) name: NodeName,
    pub(in crate::remote) epoch: NodeEpoch,
}

impl Identity {
    /// Why not to talk to another one.
    pub(in crate::remote) fn refuses(&self, other: &Self) -> Option<Refusal> {
        if self.versions.common(other.versions).is_none() {
            return Some(Refusal::Versions(self.versions, other.versions));
        }
        if self.cluster != other.cluster {
            let clusters = [self, other].map(|it| Arc::clone(&it.cluster));
            return Some(Refusal::Clusters(clusters));
        }
        (self.name == other.name).then(|| Refusal::Name(self.name.clone()))
    }
}

/// Where the other side is to go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Resume {
    /// What the other side called it.
    pub(in crate::remote) association: u64,
    /// The number of the last parcel that was taken.
    pub(in crate::remote) taken: u64,
}

/// The versions of the protocol that a node speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::remote) struct Versions {
    pub(in crate::remote) oldest: u16,
    pub(in crate::remote) newest: u16,
}

impl Versions {
    /// The newest that both speak.
    pub(in crate::remote) fn common(self, other: Self) -> Option<u16> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

/// Why one node does not talk to another.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::remote) enum Refusal {
    /// They have no version of the protocol in common.
    Versions(Versions, Versions),
    /// They belong to different clusters.
    Clusters([Arc<str>; 2]),
    /// Both have the same name.
    Name(NodeName),
    /// Who says that name has not shown that it is the node's.
    Unproven(NodeName),
    /// It is connected to as many nodes as it may be.
    Full,
    /// Another running process has the caller's name.
    Duplicate(Box<Duplicate>),
}

/// Two running processes with one node name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Error)]
#[error(
    "duplicate node name {name}: the process at {refused} was refused because the one at {holder} \
     is running; give each process its own name"
)]
pub(in crate::remote) struct Duplicate {
    pub(in crate::remote) name: String,
    pub(in crate::remote) holder: String,
    pub(in crate::remote) refused: String,
    /// Whether the holder started later than the refused process.
    pub(in crate::remote) is_superseded: bool,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Versions(one, other) => write!(
                f,
                "one speaks protocol versions {} to {}, the other {} to {}: upgrade the older",
                one.oldest, one.newest, other.oldest, other.newest
            ),
            Self::Clusters([one, other]) => {
                write!(f, "one is of the cluster {one:?}, the other of {other:?}")
            }
            Self::Name(name) => write!(f, "both are named {name}: each node needs its own name"),
            Self::Unproven(name) => write!(f, "the certificate shown is not one of {name}"),
            Self::Duplicate(duplicate) => write!(f, "{duplicate}"),
            Self::Full => f.write_str("it is connected to as many nodes as it may be"),
        }
    }
}
