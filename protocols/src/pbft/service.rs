//! Runs a [`StateMachine`] as the service of a PBFT replica.
//!
//! # Design
//!
//! The state is encoded after every command. A check at the next checkpoint would come too late:
//! the command that made the state unencodable, and those that saw its effect, would already have
//! been acknowledged. The encoding also serves to undo the next command, and as the checkpoint.

use std::any::Any;
use std::mem::replace;
use std::sync::Arc;

use greenroom::codec::{self, CodecError};
use greenroom::panic::catch_panic;
use greenroom_protocols_core::pbft::Service;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;

use super::error::PbftError;
use super::host::{Counters, increment};
use crate::replicated_log::{
    StateMachine, canonical_record, catch_codec_panic, decode_command, decode_state,
    encode_canonical_state,
};

/// The first byte of a result. A failure has no text, which could differ between replicas.
const APPLIED: u8 = 0;
const INVALID_COMMAND: u8 = 1;
const RESPONSE_TOO_LARGE: u8 = 2;
const PANICKED: u8 = 3;
const UNENCODABLE: u8 = 4;

pub(super) struct Application<A> {
    state: A,
    /// The encoding of `state`.
    snapshot: Vec<u8>,
    max_response_size: usize,
    group: String,
    counters: Arc<Counters>,
    warnings: WarningLimiter<u8>,
}

impl<A: StateMachine> Application<A> {
    /// Creates the initial state, or fails if that cannot be encoded.
    pub(super) fn new(
        group: &str,
        max_response_size: usize,
        counters: &Arc<Counters>,
    ) -> Result<Self, CodecError> {
        let state = A::create(&std::env::temp_dir());
        Ok(Self {
            snapshot: verified_snapshot(&state)?,
            state,
            max_response_size,
            group: group.to_owned(),
            counters: Arc::clone(counters),
            warnings: WarningLimiter::default(),
        })
    }

    /// Undoes the current command, and returns the result `code`.
    fn roll_back(&mut self, code: u8, cause: &str) -> Result<Vec<u8>, String> {
        let earlier = decode_state(&self.snapshot, 0)
            .map_err(|error| format!("cannot undo a command: {error}"))?;
        let damaged = replace(&mut self.state, earlier);
        // Its destructor may rely on an invariant that the command has broken.
        let _ = catch_panic(|| drop(damaged));

        Ok(self.reject(code, cause))
    }

    fn reject(&mut self, code: u8, cause: &str) -> Vec<u8> {
        let total = increment(&self.counters.rejected_commands);
        // A faulty client must not be able to flood the log.
        if self.warnings.admit_key(code).is_some() {
            logging::warn!(
                group = self.group,
                cause,
                total,
                "rejected a PBFT command and kept the earlier state; a client is faulty, or the \
                 state machine has a bug"
            );
        }

        vec![code]
    }
}

/// Encodes `state`, and checks that a restart or a state transfer could decode it.
fn verified_snapshot<A: StateMachine>(state: &A) -> Result<Vec<u8>, CodecError> {
    catch_codec_panic(|| {
        let snapshot = encode_canonical_state(state)?;
        decode_state::<A>(&snapshot, 0)?;
        Ok(snapshot)
    })
}

impl<A: StateMachine> Service for Application<A> {
    fn execute(&mut self, operation: &[u8]) -> Result<Vec<u8>, String> {
        let command = match decode_command::<A>(operation) {
            Ok(command) => command,
            Err(error) => return Ok(self.reject(INVALID_COMMAND, &error.to_string())),
        };

        let response = match catch_panic(|| self.state.apply(command)) {
            Ok(response) => response,
            Err(panic) => return self.roll_back(PANICKED, &panic.to_string()),
        };

        let record = catch_codec_panic(move || canonical_record(A::STATE_VERSION, &response));
        let encoded = record.and_then(|record| Ok((record, verified_snapshot(&self.state)?)));

        // A failure of this replica's disk is not the fault of the command.
        self.state.check().map_err(|error| error.to_string())?;

        let (record, snapshot) = match encoded {
            Ok(encoded) => encoded,
            Err(error) => return self.roll_back(UNENCODABLE, &error.to_string()),
        };
        self.snapshot = snapshot;

        if record.len() > self.max_response_size {
            return Ok(vec![RESPONSE_TOO_LARGE]);
        }
        Ok([&[APPLIED], record.as_slice()].concat())
    }

    fn snapshot(&self) -> Result<Vec<u8>, String> {
        Ok(self.snapshot.clone())
    }

    fn restore(&mut self, seq: u64, snapshot: &[u8]) -> Result<(), String> {
        self.state = decode_state(snapshot, seq).map_err(|error| error.to_string())?;
        // Encoded again, because `snapshot` may have an earlier `STATE_VERSION`.
        self.snapshot = verified_snapshot(&self.state).map_err(|error| error.to_string())?;
        Ok(())
    }
}

/// Decodes a result on which f+1 replicas agree.
pub(super) fn decode_result<A: StateMachine>(result: &[u8]) -> Result<A::Response, PbftError> {
    match result {
        [APPLIED, record @ ..] => codec::decode(record, A::STATE_VERSION, A::migrate_response)
            .map_err(PbftError::ResponseUnavailable),
        [INVALID_COMMAND] => Err(PbftError::InvalidCommand(CodecError::new(
            "the replicas cannot decode it; use the same state machine and version on all nodes",
        ))),
        [PANICKED] => Err(PbftError::CommandPanicked),
        [UNENCODABLE] => Err(PbftError::InvalidCommand(CodecError::new(
            "its response or the resulting state cannot be encoded and decoded, so the state is \
             unchanged; the log of each replica has the cause",
        ))),
        _ => Err(PbftError::ResponseUnavailable(CodecError::new(
            "it exceeds `max_command_size`",
        ))),
    }
}

/// An [`Application`] without the type of its state, so that the replica is compiled once.
pub(super) struct AnyApplication(Box<dyn AnyService>);

trait AnyService: Service + Any + Send {}

impl<A: StateMachine> AnyService for Application<A> {}

impl AnyApplication {
    pub(super) fn new<A: StateMachine>(application: Application<A>) -> Self {
        Self(Box::new(application))
    }

    pub(super) fn state<A: StateMachine>(&self) -> &A {
        let service: &dyn Any = &*self.0;
        let application = service.downcast_ref::<Application<A>>();
        &application.expect("a group has one type of state").state
    }
}

impl Service for AnyApplication {
    fn execute(&mut self, operation: &[u8]) -> Result<Vec<u8>, String> {
        self.0.execute(operation)
    }

    fn snapshot(&self) -> Result<Vec<u8>, String> {
        self.0.snapshot()
    }

    fn restore(&mut self, seq: u64, snapshot: &[u8]) -> Result<(), String> {
        self.0.restore(seq, snapshot)
    }
}
