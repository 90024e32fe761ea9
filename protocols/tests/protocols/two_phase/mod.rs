//! Two-phase commit with real participants, whose nodes die.

mod bank;
mod edges;
#[cfg(feature = "redb")]
mod kills;
mod participants;
#[cfg(feature = "postgres")]
mod postgres;
mod replicated;
mod storm;
