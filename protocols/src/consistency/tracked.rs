//! [`Tracked`]: a state machine that also replicates its position and causal dependencies.
//!
//! # Design
//!
//! The position is counted here and is not the index of a log entry. It is thus the same on every
//! backend, is read atomically with the state, and comes back with the response to a command.

use std::io;
use std::path::Path;

use greenroom::codec::{CodecError, RawValue, Stored};
use serde::{Deserialize, Serialize};

use super::frontier::{Frontier, Position, Positions, Rejection};
use crate::replicated_log::{SnapshotReader, SnapshotWriter, StateMachine};
use crate::statistics::Sample;

/// The state machine of a [`ConsistentLog`](super::ConsistentLog). It wraps `A`, and records how
/// many commands were applied and what they depend on in other logs.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Tracked<A> {
    pub(super) frontier: Frontier,
    pub(super) state_machine: A,
}

/// A command of [`Tracked`], created by [`ConsistentLog::propose`](super::ConsistentLog::propose).
#[derive(Debug, Serialize, Deserialize)]
pub struct TrackedCommand<C> {
    pub(super) session: SessionContext,
    pub(super) command: C,
}

/// What the proposer of a command has seen.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SessionContext {
    /// The ID of the log, if this turns out to be its first command.
    pub(super) new_log_id: u64,
    /// The position in this log, which is verified when the command is applied.
    pub(super) position: Position,
    /// The positions in other logs, which the proposing node has verified.
    pub(super) dependencies: Positions,
}

/// The response to a [`TrackedCommand`].
#[derive(Debug, Serialize, Deserialize)]
pub struct TrackedResponse<R>(pub(super) Result<(Frontier, R), Rejection>);

impl<A: StateMachine> StateMachine for Tracked<A> {
    type Command = TrackedCommand<A::Command>;
    type Response = TrackedResponse<A::Response>;

    const VERSION: u32 = A::VERSION;
    const STATE_VERSION: u32 = A::STATE_VERSION;

    fn apply(&mut self, TrackedCommand { session, command }: Self::Command) -> Self::Response {
        let frontier = &mut self.frontier;
        let accepted = frontier
            .check(session.position)
            .and_then(|()| frontier.append(session.new_log_id, session.dependencies));
        if let Err(rejection) = accepted {
            return TrackedResponse(Err(rejection));
        }

        let frontier = frontier.clone();
        let response = self.state_machine.apply(command);
        TrackedResponse(Ok((frontier, response)))
    }

    fn raise_tokens(&mut self, floor: u64) {
        self.frontier.restore(floor);
        self.state_machine.raise_tokens(floor);
    }

    fn create(scratch_directory: &Path) -> Self {
        Self {
            frontier: Frontier::default(),
            state_machine: A::create(scratch_directory),
        }
    }

    fn check(&self) -> io::Result<()> {
        self.state_machine.check()
    }

    fn samples(&self) -> Vec<Sample> {
        self.state_machine.samples()
    }

    fn fork(&self) -> Option<Self> {
        Some(Self {
            state_machine: self.state_machine.fork()?,
            frontier: self.frontier.clone(),
        })
    }

    fn write_snapshot(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        writer.write(A::STATE_VERSION, &self.frontier)?;
        self.state_machine.write_snapshot(writer)
    }

    fn read_snapshot(reader: &mut SnapshotReader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            // The format of the frontier does not depend on the version of the state.
            frontier: reader.read(A::STATE_VERSION, |stored| stored.decode())?,
            state_machine: A::read_snapshot(reader)?,
        })
    }

    fn migrate(stored: Stored<'_>) -> Result<Self::Command, CodecError> {
        let TrackedCommand::<RawValue> { session, command } = stored.decode()?;
        let command = A::migrate(command.as_stored(stored.version()))?;
        Ok(TrackedCommand { session, command })
    }

    fn migrate_response(stored: Stored<'_>) -> Result<Self::Response, CodecError> {
        let TrackedResponse::<RawValue>(raw) = stored.decode()?;
        Ok(TrackedResponse(match raw {
            Ok((frontier, response)) => {
                let response = A::migrate_response(response.as_stored(stored.version()))?;
                Ok((frontier, response))
            }
            Err(rejection) => Err(rejection),
        }))
    }
}
