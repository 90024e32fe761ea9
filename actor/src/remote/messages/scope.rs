//! [`Scope`]: what a message finds while it is written or read, such as the line that it goes over.
//!
//! References and replies mean something only to the two ends of a line. serde hands a value
//! nothing but its writer, so the line is in a thread-local while one message is written.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt::Display;
use std::mem;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::ser::Error as _;
use serde::{Serialize, Serializer};

use super::references::Written;
use crate::codec::{self, CodecError};
use crate::failure::caught;
use crate::mailbox::{Attachment, Trace};
use crate::refs::AskError;
use crate::remote::line::Line;
use crate::remote::wire::Held;

thread_local! {
    static SCOPE: RefCell<Option<Box<Scope>>> = const { RefCell::new(None) };
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A buffer of at most so many bytes is used again: to copy a message out of it takes less than
/// another one.
const SHORT: usize = 4_096;

/// Bounds the search for references that are read out of order.
const MAX_REORDERED: usize = 256;

/// The bytes of a message or an answer, as the thread has written them.
pub(in crate::remote) struct Body(Vec<u8>);

impl Deref for Body {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl From<Body> for Bytes {
    fn from(mut body: Body) -> Self {
        match body.0.capacity() > SHORT {
            true => mem::take(&mut body.0).into(),
            false => Self::copy_from_slice(&body),
        }
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        if (1..=SHORT).contains(&self.0.capacity()) {
            BUFFER.set(mem::take(&mut self.0));
        }
    }
}

/// One message on its way to bytes, or back.
pub(in crate::remote) struct Scope {
    pub(in crate::remote) line: Arc<Line>,
    /// Written: what is in it, in order. Read: what of that was not found yet.
    pub(in crate::remote) held: VecDeque<Held>,
    /// Read: what was left out.
    pub(in crate::remote) unread: Vec<Held>,
    /// The number of the reply that its sender waits for.
    pub(in crate::remote) asked: Option<u64>,
    /// Read: how often its node had been lost when it came.
    pub(in crate::remote) losses: u64,
    /// Read: in which span it was sent.
    pub(in crate::remote) trace: Option<Trace>,
    /// What travels beside an ask; read, it is found with the reply.
    pub(in crate::remote) attachment: Option<Arc<dyn Attachment>>,
    /// Whether the message is being read. The codec then serializes it only to inspect it.
    is_reading: bool,
}

/// What anybody else is told who writes a reference: a log, a file.
const OUTSIDE: &str = "a reference or a reply can only be written into a message to another node";

/// What a message is refused for that was not written by this codec.
pub(in crate::remote) const UNLISTED: &str = "it is not among what the message says to hold";

impl Scope {
    /// In a box: each message moves it into the thread-local and out again, and to copy what was
    /// just written takes longer than to allocate it.
    pub(in crate::remote) fn new(line: &Arc<Line>) -> Box<Self> {
        Box::new(Self {
            line: Arc::clone(line),
            held: VecDeque::new(),
            unread: Vec::new(),
            asked: None,
            losses: line.askers.losses(),
            trace: None,
            attachment: None,
            is_reading: false,
        })
    }

    /// Writes a message or an answer, after a list of what is in it; unless that is longer than it
    /// may be.
    pub(in crate::remote) fn write<M: Serialize>(
        self: Box<Self>,
        message: &M,
    ) -> (Result<Body, CodecError>, Box<Self>) {
        self.write_with(&|body| codec::write(message, body))
    }

    fn write_with(
        self: Box<Self>,
        encode: &dyn Fn(&mut Vec<u8>) -> Result<(), CodecError>,
    ) -> (Result<Body, CodecError>, Box<Self>) {
        let mut body = Body(BUFFER.take());
        body.0.clear();
        // Most messages hold nothing, so theirs is the empty list.
        body.0.push(0);
        let write = || encode(&mut body.0);
        // How a message is written can be the user's code.
        let (written, scope) = self.run(|| caught(write));
        let written = written.map_err(invalid).flatten();
        let body = written.and_then(|()| {
            if !scope.held.is_empty() {
                body.0
                    .splice(..1, postcard::to_stdvec(&scope.held).map_err(invalid)?);
            }
            match body.len() as u64 > scope.line.terms.body() {
                true => Err(invalid(format_args!(
                    "the message has {} bytes, but the limit is {}",
                    body.len(),
                    scope.line.terms.body()
                ))),
                false => Ok(body),
            }
        });
        (body, scope)
    }

    /// Reads what was written so. What is in it and was not found, since it can't be read or is not
    /// read to its end, is given back.
    pub(in crate::remote) fn read<M: Serialize + DeserializeOwned>(
        self: Box<Self>,
        body: &[u8],
    ) -> (Result<M, CodecError>, Box<Self>) {
        let mut message = Err(CodecError::new(""));
        let (read, scope) = self.read_with(body, &mut |bytes| {
            message = Ok(codec::read(bytes)?);
            Ok(())
        });
        (read.and(message), scope)
    }

    /// The part of [`read`](Self::read) that does not depend on the message type.
    pub(in crate::remote) fn read_with(
        mut self: Box<Self>,
        body: &[u8],
        decode: &mut dyn FnMut(&[u8]) -> Result<(), CodecError>,
    ) -> (Result<(), CodecError>, Box<Self>) {
        let message = match self.read_held(body) {
            Ok(message) => message,
            Err(error) => return (Err(error), self),
        };
        self.is_reading = true;
        let (read, mut scope) = self.run(|| caught(|| decode(message)));
        let read = read.map_err(invalid).flatten();
        if !scope.held.is_empty() || !scope.unread.is_empty() {
            let error = match &read {
                Ok(()) => AskError::NoReply,
                Err(_) => AskError::Policy,
            };
            scope.unread.extend(scope.held.drain(..));
            scope.line.refuse(&scope.unread, &error);
        }
        (read, scope)
    }

    /// Reads the list of what is in a message, and gives the bytes after it.
    #[inline]
    fn read_held<'a>(&mut self, body: &'a [u8]) -> Result<&'a [u8], CodecError> {
        if let [0, message @ ..] = body {
            return Ok(message);
        }
        let (held, message) = postcard::take_from_bytes(body).map_err(invalid)?;
        self.held = held;
        if let Some(Held::Trace(trace)) = self.held.front() {
            self.trace = Some(*trace);
            self.held.pop_front();
        }
        Ok(message)
    }

    /// Whether the message was to hold that, as all that is read from one: in the order in which it
    /// was written. What is left out is not read.
    pub(in crate::remote) fn finds(&mut self, held: Held) -> bool {
        // Serde reads flattened fields last, so a reference may have been passed over.
        let mut skipped = self.unread.iter().enumerate().rev().take(MAX_REORDERED);
        if self.held.front() != Some(&held)
            && let Some((at, _)) = skipped.find(|(_, it)| **it == held)
        {
            self.unread.remove(at);
            return true;
        }
        while let Some(next) = self.held.pop_front() {
            if next == held {
                return true;
            }
            self.unread.push(next);
        }
        false
    }

    /// Runs `code` in this scope, which is over afterwards, also when it panics.
    fn run<T>(self: Box<Self>, code: impl FnOnce() -> T) -> (T, Box<Self>) {
        struct Outside(Option<Box<Scope>>);

        impl Drop for Outside {
            fn drop(&mut self) {
                SCOPE.replace(self.0.take());
            }
        }

        let outside = Outside(SCOPE.replace(Some(self)));
        let result = code();
        let inside = SCOPE
            .take()
            .expect("each scope puts back the one outside of it");
        drop(outside);
        (result, inside)
    }
}

/// What is in a message that is not read.
pub(in crate::remote) fn held(body: &[u8]) -> Vec<Held> {
    let held = postcard::take_from_bytes(body).map(|(held, _)| held);
    held.unwrap_or_default()
}

/// Writes a reference into the message that is written.
pub(in crate::remote) fn refer<S: Serializer>(
    to: S,
    write: impl Fn(&Arc<Line>) -> Result<Written, &'static str>,
) -> Result<S::Ok, S::Error> {
    with_side_effects(to, || {
        within(|scope| {
            let written = write(&scope.line)?;
            scope.held.push_back(Held::from(&written));
            Ok(written)
        })
    })
}

/// Serializes the result of `export`. It is not called when the codec only inspects a message.
pub(in crate::remote) fn with_side_effects<S: Serializer, T: Serialize>(
    to: S,
    export: impl Fn() -> Result<T, &'static str>,
) -> Result<S::Ok, S::Error> {
    struct Deferred<'a, T>(&'a dyn Fn() -> Result<T, &'static str>);

    impl<T: Serialize> Serialize for Deferred<'_, T> {
        fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            // Serde buffers some enum variants before the codec can skip them.
            if with(|scope| scope.is_reading) == Some(true) {
                return to.serialize_unit();
            }
            (self.0)().map_err(S::Error::custom)?.serialize(to)
        }
    }

    to.serialize_newtype_struct(codec::OPAQUE, &Deferred(&export))
}

/// Does something in the scope that this runs in, or says why not.
pub(in crate::remote) fn within<T>(
    run: impl FnOnce(&mut Scope) -> Result<T, &'static str>,
) -> Result<T, &'static str> {
    with(run).ok_or(OUTSIDE)?
}

fn invalid(cause: impl Display) -> CodecError {
    CodecError::new(cause.to_string())
}

/// Takes back the reply of the message being read, which the decoder has dropped. Its sender is then
/// told that the message was refused, not that its outcome is unknown. Returns `false` for any other.
pub(in crate::remote) fn take_back(line: &Arc<Line>, reply: u64) -> bool {
    let taken = SCOPE.try_with(|scope| match scope.try_borrow_mut().as_deref_mut() {
        Ok(Some(scope)) if Arc::ptr_eq(&scope.line, line) && scope.asked == Some(reply) => {
            scope.unread.push(Held::Reply(reply));
            true
        }
        _ => false,
    });
    taken.unwrap_or(false)
}

/// Looks at the scope that this runs in; `None` outside of any.
pub(in crate::remote) fn with<T>(look: impl FnOnce(&mut Scope) -> T) -> Option<T> {
    SCOPE.with_borrow_mut(|scope| scope.as_deref_mut().map(look))
}
