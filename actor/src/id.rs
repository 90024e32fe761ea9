//! Actor identifiers: the unique id and the path in the supervision tree.
//!
//! # Design
//!
//! Ids come from a per-system counter instead of the seeded generator. A run that a seed reproduces
//! spawns its actors in the same order, and so assigns the same ids.

use std::fmt;
use std::sync::Arc;

/// The unique id of an actor or adapter within its system.
///
/// Ids are assigned in spawn order and never reused, so a later actor with the same name has a
/// different id. An actor keeps its id across restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ActorId(u64);

impl ActorId {
    pub(crate) const fn new(id: u64) -> Self {
        Self(id)
    }

    /// Returns the id as a number.
    #[must_use]
    pub const fn as_u64(self) -> u64 {
        self.0
    }
}

impl fmt::Display for ActorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// The position of an actor in the supervision tree, such as `/user/orders/worker-3`.
///
/// Paths are cheap to clone. Use them for display and lookup, and use [`ActorId`] for identity.
///
/// ```
/// use greenroom::ActorPath;
///
/// let path = ActorPath::root("user").child("orders").child("worker-3");
/// assert_eq!(path.to_string(), "/user/orders/worker-3");
/// assert_eq!(path.name(), "worker-3");
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ActorPath(Arc<str>);

impl ActorPath {
    /// Creates the path of a root actor called `name`.
    #[must_use]
    pub fn root(name: &str) -> Self {
        Self(["/", name].concat().into())
    }

    /// Returns the path of this actor's child called `name`.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        Self([&self.0, "/", name].concat().into())
    }

    /// Creates a path from `segments`, starting at the root.
    pub(crate) fn from_segments(segments: &[&str]) -> Self {
        let length = segments.iter().map(|name| name.len() + 1).sum();
        let mut path = String::with_capacity(length);
        for name in segments {
            path.push('/');
            path.push_str(name);
        }

        Self(path.into())
    }

    /// Returns the last segment of the path.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.rsplit('/').next().unwrap_or_default()
    }

    /// Returns the full path as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ActorPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for ActorPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
