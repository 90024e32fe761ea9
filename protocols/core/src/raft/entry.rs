//! [`Entry`]: what a log is made of.

use serde::{Deserialize, Serialize};

use super::membership::Configuration;

/// The place of an entry, and the term of the leader that has put it there.
///
/// A position that is greater than another one belongs to a log that is more up to date (Ongaro's
/// thesis, 3.6.1): the term counts first, then the index.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct EntryId {
    /// The term, from 1; 0 before the first entry.
    pub term: u64,
    /// The index, from 1; 0 before the first entry.
    pub index: u64,
}

/// One entry of a log. It is shared by all who handle it, and never copied.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry<C> {
    /// Where it stands.
    pub id: EntryId,
    /// How many bytes the command has, as who has proposed it said.
    pub command_size: u32,
    /// What it says.
    pub payload: Payload<C>,
}

/// What an entry says.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Payload<C> {
    /// Nothing. A leader begins its term with it, since it may commit what others have left only
    /// with an entry of its own (thesis, 3.6.2).
    Noop,
    /// A command for the application.
    Command(C),
    /// These keep the log from here on.
    Configuration(Configuration),
}

impl<C> Entry<C> {
    /// What an entry takes besides its command.
    const OVERHEAD: usize = 32;

    /// About how many bytes it takes in a message or a journal.
    pub(super) const fn size(&self) -> usize {
        self.command_size as usize + Self::OVERHEAD
    }
}
