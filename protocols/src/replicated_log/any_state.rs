//! [`AnyState`] and [`StateType`]: a [`StateMachine`] without its type.
//!
//! # Design
//!
//! A replica is a large amount of code, and a program has several logs. Replicas therefore use only
//! the types in this file, so that they are compiled once instead of once per state machine. The
//! cost is one allocation for each response.

use std::any::Any;
use std::io;
use std::path::Path;

use bytes::Bytes;
use greenroom::codec::CodecError;

use super::error::ProposeError;
use super::snapshot::file::SnapshotFile;
use super::snapshot::format::{SnapshotReader, SnapshotWriter};
use super::state_machine::{
    StateMachine, apply_command, decode_command, decode_response, encode_response, read_state,
};

/// The response to a command, or the result of a query.
pub(super) type AnyValue = Box<dyn Any + Send>;

/// A closure that reads the state machine.
pub(super) type AnyRead = Box<dyn FnOnce(&dyn AnyState) + Send>;

/// Decodes a snapshot. The parameters are those of [`read_state`].
type ReadStateFn = fn(&mut SnapshotReader<'_>, u64) -> Result<Box<dyn AnyState>, CodecError>;

/// The methods of a [`StateMachine`].
pub(crate) trait AnyState: Any + Send {
    /// Decodes and applies a committed command, and returns its response if it `is_awaited`. After
    /// an error, the state must not be used.
    fn apply(&mut self, record: &[u8], is_awaited: bool) -> Result<Option<AnyValue>, CodecError>;

    fn raise_tokens(&mut self, floor: u64);

    fn check(&self) -> io::Result<()>;

    fn files(&self) -> Vec<SnapshotFile>;

    fn fork(&self) -> Option<Box<dyn AnyState>>;

    fn fork_for_backup(&self) -> Option<Box<dyn AnyState>>;

    /// Writes a snapshot of the state, and flushes `writer`.
    fn write(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError>;
}

impl<A: StateMachine> AnyState for A {
    fn apply(&mut self, record: &[u8], is_awaited: bool) -> Result<Option<AnyValue>, CodecError> {
        let response = apply_command(self, record)?;
        if !is_awaited {
            return Ok(None);
        }

        Ok(Some(Box::new(response)))
    }

    fn raise_tokens(&mut self, floor: u64) {
        StateMachine::raise_tokens(self, floor);
    }

    fn check(&self) -> io::Result<()> {
        StateMachine::check(self)
    }

    fn files(&self) -> Vec<SnapshotFile> {
        StateMachine::files(self)
    }

    fn fork(&self) -> Option<Box<dyn AnyState>> {
        Some(Box::new(StateMachine::fork(self)?))
    }

    fn fork_for_backup(&self) -> Option<Box<dyn AnyState>> {
        Some(Box::new(StateMachine::fork_for_backup(self)?))
    }

    fn write(&self, writer: &mut SnapshotWriter<'_>) -> Result<(), CodecError> {
        self.write_snapshot(writer)?;
        writer.flush()
    }
}

/// The functions of a [`StateMachine`] that need no instance.
#[derive(Clone, Copy)]
pub(crate) struct StateType {
    pub(super) create: fn(&Path) -> Box<dyn AnyState>,
    pub(super) read: ReadStateFn,
    /// Fails if the command does not decode.
    pub(super) check_command: fn(&[u8]) -> Result<(), CodecError>,
    pub(super) encode_response: fn(AnyValue) -> Result<Bytes, ProposeError>,
    pub(super) decode_response: fn(&[u8]) -> Result<AnyValue, ProposeError>,
    pub(super) has_backup_fork: bool,
}

impl StateType {
    pub(super) fn of<A: StateMachine>() -> Self {
        Self {
            create: |directory| Box::new(A::create(directory)),
            read: |reader, index| Ok(Box::new(read_state::<A>(reader, index)?)),
            check_command: |record| decode_command::<A>(record).map(drop),
            encode_response: |response| encode_response::<A>(&downcast(response)),
            decode_response: |record| Ok(Box::new(decode_response::<A>(record)?)),
            has_backup_fork: A::HAS_BACKUP_FORK,
        }
    }
}

pub(super) fn downcast<T: 'static>(value: AnyValue) -> T {
    let Ok(value) = value.downcast() else {
        unreachable!("a log returns values of the type that was requested");
    };
    *value
}

pub(super) fn downcast_state<A: StateMachine>(state: &dyn AnyState) -> &A {
    let state: &dyn Any = state;
    state
        .downcast_ref()
        .expect("a log has one type of state machine")
}
