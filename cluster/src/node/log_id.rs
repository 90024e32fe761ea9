//! [`LogId`]: tells the built-in logs from each other and from those of the application.

/// A replicated log of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogId<'a> {
    /// The shard map. Every backup has it, so a recovered cluster must never create it anew.
    Shards,
    Events,
    /// The lock table. Its leader is the cluster's, and its members define the voters.
    Locks,
    Decisions,
    Timers,
    Sagas,
    /// The store of the durable entities. Unlike the others, it starts on first use.
    Entities,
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
            Self::Timers => "greenroom.timers",
            Self::Sagas => "greenroom.sagas",
            Self::Entities => "greenroom.entities",
            Self::Application(name) => name,
        }
    }
}
