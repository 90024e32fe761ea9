//! [`LogId`]: tells the built-in logs from each other and from those of the application.

/// A replicated log of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogId<'a> {
    /// The shard map. Every backup has it, so a recovered cluster must never create it anew. Its
    /// voters are the nodes that have the log of the events.
    Shards,
    /// The store of the durable entities and sagas, and the record of where the data is. With
    /// embedded Raft, only voters have it.
    Events,
    /// The lock table. Its leader is the cluster's, and bootstrap reads the voters from it.
    Locks,
    Decisions,
    Application(&'a str),
}

impl<'a> LogId<'a> {
    /// Returns the name under which the log is stored and reported.
    pub(crate) const fn name(self) -> &'a str {
        match self {
            Self::Shards => "greenroom.shards",
            Self::Events => "greenroom.events",
            Self::Locks => "greenroom.locks",
            Self::Decisions => "greenroom.decisions",
            Self::Application(name) => name,
        }
    }
}
