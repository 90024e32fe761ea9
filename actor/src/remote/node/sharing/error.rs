//! [`ShareError`].

use crate::discovery::TopicError;
use crate::runtime::SpawnError;

/// The error of [`Node::share`](crate::remote::Node::share),
/// [`Node::share_topic`](crate::remote::Node::share_topic) and
/// [`Node::share_groups`](crate::remote::Node::share_groups).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShareError {
    /// The system is shutting down, and can no longer receive what peers send.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The system has reached its limit on topics and service keys.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The node already shares something else under this name, and peers could not tell the two
    /// apart. Rename one of them.
    #[error(
        "cannot share {0:?}: the node already shares that name with another message type or from \
         another system"
    )]
    NameTaken(String),
}
