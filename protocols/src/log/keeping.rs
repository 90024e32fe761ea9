//! How a [`Replica`] writes down what its application has come to, so that the log can be cut.

use std::sync::{Arc, Weak};

use greenroom::ActorResult;
use greenroom::codec;
use greenroom_protocols_core::raft::{Fetch, Input};

use super::application::Application;
use super::errors::OpenError;
use super::replica::{OwnContext, Replica};
use crate::driver::Drive;

/// After so many bytes of commands the application is written down, however few they are: entries
/// are in memory until then.
const BYTES: u64 = 32 << 20;

/// When the application was written down.
#[derive(Debug)]
pub(super) struct Kept {
    /// It is after so many entries.
    every: u64,
    /// The last one that was in it.
    last: u64,
    /// How many bytes it had.
    length: u64,
    /// How many the commands have that came since.
    pub(super) since: u64,
    /// The last entry at which a snapshot was attempted.
    attempted: u64,
    /// Is there while it is being written. A second one would take the first off the disk.
    writing: Weak<()>,
}

impl Kept {
    pub(super) fn new(every: u64, last: u64) -> Self {
        Self {
            every,
            last,
            length: 0,
            since: 0,
            attempted: last,
            writing: Weak::new(),
        }
    }

    /// Whether it is time to write it down again. A large one is not written for a few commands.
    pub(super) fn is_old(&self, applied: u64) -> bool {
        let is_old = applied - self.attempted >= self.every || self.since >= self.length.max(BYTES);
        is_old && self.writing.strong_count() == 0
    }
}

impl<A: Application> Replica<A> {
    /// Writes the application down.
    pub(super) fn keep(&mut self, ctx: &mut OwnContext<A>) -> ActorResult {
        let index = self.applied;
        let state = match codec::encode(A::STATE_VERSION, &self.application) {
            Ok(state) => state,
            Err(error) => {
                // Halting would stop every replica at the same entry. The entries still hold all data.
                tracing::error!(
                    replica = %ctx.myself().path(), index, %error,
                    "snapshot failed; the log is not compacted and grows until one succeeds"
                );
                (self.kept.attempted, self.kept.since) = (index, 0);
                return Ok(());
            }
        };
        let kept = Kept::new(self.kept.every, index);
        let before = std::mem::replace(&mut self.kept, kept);
        self.kept.length = state.len() as u64;
        let is_writing = Arc::new(());
        self.kept.writing = Arc::downgrade(&is_writing);
        let (content, writing) = self.journal.keep(index, before.last, state);
        ctx.pipe_to_self(writing, move |written| {
            drop(is_writing);
            Drive::Input(match written {
                Ok(Ok(())) => Input::Snapshot { index, content },
                _ => Input::PersistFailed(0),
            })
        })?;
        Ok(())
    }

    /// Reads a part of what was written, for another replica.
    pub(super) fn fetch(&self, fetch: Fetch, ctx: &mut OwnContext<A>) -> ActorResult {
        let part = self.journal.part(&fetch);
        ctx.pipe_to_self(part, move |part| {
            let part = part.map_err(|error| error.to_string());
            let part = part.and_then(|part| part.map_err(|error| error.to_string()));
            let part = part.unwrap_or_else(|error| {
                tracing::error!(error, "a snapshot of a log can't be read");
                None
            });
            Drive::Input(Input::Fetched(fetch, part))
        })?;
        Ok(())
    }

    /// Goes on from a snapshot that has come, whose last entry has this index.
    pub(super) async fn restore(&mut self, last: u64) -> ActorResult {
        self.application = match self.journal.application().await {
            Err(OpenError::Snapshot(error)) => return Err(self.halt(error)),
            other => other?,
        };
        self.applied = last;
        self.kept = Kept::new(self.kept.every, last);
        self.clients.applied(self.applied, &self.application);
        Ok(())
    }
}
