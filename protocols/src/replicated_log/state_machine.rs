//! [`StateMachine`]: the application state that a log replicates.

use bytes::Bytes;
use greenroom::codec::{self, CodecError, Stored};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::ProposeError;

/// A replicated state machine: state, and the commands that change it. Every replica applies the
/// same commands in the same order, and so reaches the same state.
///
/// [`apply`](Self::apply) must be deterministic. It may depend only on the state and the command,
/// not on a clock, on randomness or on the iteration order of a hash map. Put timestamps and random
/// numbers into the command.
///
/// It also must not panic: every replica would fail on the same command, and fail again after each
/// restart. Report an invalid command in the response instead.
///
/// The state is periodically serialized with serde as a snapshot, which replaces the commands
/// before it. A new log starts from [`Default::default`].
pub trait StateMachine: Default + Serialize + DeserializeOwned + Send + 'static {
    /// The type of the commands that change the state.
    type Command: Serialize + DeserializeOwned + Send + 'static;

    /// The result of a command, which is returned to its proposer.
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// The schema version of commands. Raise it for an [incompatible change](codec), and implement
    /// [`migrate`](Self::migrate). Default: 1.
    const VERSION: u32 = 1;

    /// The schema version of the state and of responses, which sessions cache in it. Default: 1.
    const STATE_VERSION: u32 = 1;

    /// Applies a committed `command` and returns its response.
    fn apply(&mut self, command: Self::Command) -> Self::Response;

    /// Raises each counter that issues fencing tokens, versions or IDs to at least `floor`. It must
    /// be deterministic. Default: does nothing.
    ///
    /// After a [disaster recovery](crate::backup), every replica calls this between the last
    /// recovered command and the first new one. The lost commands may have issued numbers that
    /// clients and other systems remember. `floor` is higher than all of those, provided that the
    /// counter rose by less than 2^36 since the previous recovery. A state machine that wraps
    /// another one must forward this call.
    fn raise_tokens(&mut self, floor: u64) {
        let _ = floor;
    }

    /// Converts a command of another [`VERSION`](Self::VERSION). It must be deterministic.
    ///
    /// # Errors
    ///
    /// Fails by default. A replica that cannot decode a committed command halts.
    fn migrate(command: Stored<'_>) -> Result<Self::Command, CodecError> {
        command.unsupported()
    }

    /// Converts a snapshot of another [`STATE_VERSION`](Self::STATE_VERSION).
    ///
    /// # Errors
    ///
    /// Fails by default. The replica then does not start, or halts.
    fn migrate_state(state: Stored<'_>) -> Result<Self, CodecError> {
        state.unsupported()
    }

    /// Converts a response of another [`STATE_VERSION`](Self::STATE_VERSION).
    ///
    /// # Errors
    ///
    /// By default, fails if the response does not decode as the current type.
    fn migrate_response(response: Stored<'_>) -> Result<Self::Response, CodecError> {
        response.decode()
    }
}

pub(super) fn decode_command<A: StateMachine>(record: &[u8]) -> Result<A::Command, CodecError> {
    codec::decode(record, A::VERSION, A::migrate)
}

/// Decodes the snapshot taken at log index `index`.
pub(super) fn decode_state<A: StateMachine>(record: &[u8], index: u64) -> Result<A, CodecError> {
    codec::decode(record, A::STATE_VERSION, A::migrate_state)
        .map_err(|error| error.in_record(format_args!("snapshot at entry {index}")))
}

pub(super) fn encode_response<A: StateMachine>(
    response: &A::Response,
) -> Result<Bytes, ProposeError> {
    let record = codec::encode_unverified(A::STATE_VERSION, response);
    record
        .map(Bytes::from)
        .map_err(ProposeError::ResponseUnavailable)
}

pub(super) fn decode_response<A: StateMachine>(record: &[u8]) -> Result<A::Response, ProposeError> {
    codec::decode(record, A::STATE_VERSION, A::migrate_response)
        .map_err(ProposeError::ResponseUnavailable)
}
