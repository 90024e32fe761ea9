//! [`AnyState`] and [`StateType`]: a [`StateMachine`] without its type.
//!
//! # Design
//!
//! A replica is a large amount of code, and a program has several logs. Replicas therefore use only
//! the types in this file, so that they are compiled once instead of once per state machine. The
//! cost is one allocation for each response.

use std::any::Any;
use std::io::{self, Read};
use std::path::Path;

use bytes::Bytes;
use greenroom::codec::CodecError;

use super::error::ProposeError;
use super::state_machine::{
    StateMachine, apply_command, decode_command, decode_response, encode_response, read_state,
    write_state,
};

/// The response to a command, or the result of a query.
pub(super) type AnyValue = Box<dyn Any + Send>;

/// A closure that reads the state machine.
pub(super) type AnyRead = Box<dyn FnOnce(&dyn AnyState) + Send>;

/// The destination of the blocks of a snapshot.
type BlockSink<'a> = dyn FnMut(Vec<u8>) -> Result<(), CodecError> + 'a;

/// Decodes a snapshot. The parameters are those of [`read_state`].
type ReadStateFn = fn(&mut dyn Read, u64, &Path, u64) -> Result<Box<dyn AnyState>, CodecError>;

/// The methods of a [`StateMachine`].
pub(super) trait AnyState: Any + Send {
    /// Decodes and applies a committed command, and returns its response if it `is_awaited`. After
    /// an error, the state must not be used.
    fn apply(&mut self, record: &[u8], is_awaited: bool) -> Result<Option<AnyValue>, CodecError>;

    fn raise_tokens(&mut self, floor: u64);

    fn check(&self) -> io::Result<()>;

    fn fork(&self) -> Option<Box<dyn AnyState>>;

    /// Passes a snapshot of the state to `sink`, block by block.
    fn write(&self, sink: &mut BlockSink<'_>) -> Result<(), CodecError>;
}

impl<A: StateMachine> AnyState for A {
    fn apply(&mut self, record: &[u8], is_awaited: bool) -> Result<Option<AnyValue>, CodecError> {
        let response = apply_command(self, record)?;
        Ok(match is_awaited {
            true => Some(Box::new(response)),
            false => None,
        })
    }

    fn raise_tokens(&mut self, floor: u64) {
        StateMachine::raise_tokens(self, floor);
    }

    fn check(&self) -> io::Result<()> {
        StateMachine::check(self)
    }

    fn fork(&self) -> Option<Box<dyn AnyState>> {
        Some(Box::new(StateMachine::fork(self)?))
    }

    fn write(&self, sink: &mut BlockSink<'_>) -> Result<(), CodecError> {
        write_state(self, sink)
    }
}

/// The functions of a [`StateMachine`] that need no instance.
#[derive(Clone, Copy)]
pub(super) struct StateType {
    pub(super) create: fn(&Path) -> Box<dyn AnyState>,
    pub(super) read: ReadStateFn,
    /// Fails if the command does not decode.
    pub(super) check_command: fn(&[u8]) -> Result<(), CodecError>,
    pub(super) encode_response: fn(AnyValue) -> Result<Bytes, ProposeError>,
    pub(super) decode_response: fn(&[u8]) -> Result<AnyValue, ProposeError>,
}

impl StateType {
    pub(super) fn of<A: StateMachine>() -> Self {
        Self {
            create: |directory| Box::new(A::create(directory)),
            read: |source, length, directory, index| {
                Ok(Box::new(read_state::<A>(source, length, directory, index)?))
            },
            check_command: |record| decode_command::<A>(record).map(drop),
            encode_response: |response| encode_response::<A>(&downcast(response)),
            decode_response: |record| Ok(Box::new(decode_response::<A>(record)?)),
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
    let state = state.downcast_ref();
    state.expect("a log has one type of state machine")
}
