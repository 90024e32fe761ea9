//! [`StateMachine`]: what a log is kept for.

use bytes::Bytes;
use greenroom::codec::{self, CodecError, Stored};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::ProposeError;

/// What a log is kept for: a state, and commands that change it. Each replica carries out the same
/// commands in the same order, and so comes to the same state.
///
/// For that to hold, a command may depend on nothing but the state and itself: no clock, no
/// chance, no iteration over a hash map. What needs a time or a random number gets it in the
/// command.
///
/// It must not panic either: each replica would end over the same command, and again when it is
/// started. What can't be done is an answer.
///
/// The state is written down as serde has it, now and then, in place of the commands that led
/// there. An empty log begins with the default.
pub trait StateMachine: Default + Serialize + DeserializeOwned + Send + 'static {
    /// What can be done.
    type Command: Serialize + DeserializeOwned + Send + 'static;

    /// What comes of it for who wanted it.
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// The schema version of commands. Raise it for an [incompatible change](codec), and implement
    /// [`migrate`](Self::migrate). Default: 1.
    const VERSION: u32 = 1;

    /// The schema version of the state and of answers, which sessions keep in it. Default: 1.
    const STATE_VERSION: u32 = 1;

    /// Carries out a command.
    fn apply(&mut self, command: Self::Command) -> Self::Response;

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

    /// Converts an answer of another [`STATE_VERSION`](Self::STATE_VERSION).
    ///
    /// # Errors
    ///
    /// By default, fails if the answer does not decode as the current type.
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
