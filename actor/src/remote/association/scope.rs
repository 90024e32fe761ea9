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

use super::Association;
use super::references::WireRef;
use crate::codec::{self, CodecError};
use crate::failure::catch_panic;
use crate::mailbox::{Attachment, TraceParent};
use crate::refs::AskError;
use crate::remote::wire::Descriptor;

thread_local! {
    static SCOPE: RefCell<Option<Box<CodecScope>>> = const { RefCell::new(None) };
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A buffer of at most so many bytes is used again: to copy a message out of it takes less than
/// another one.
const MAX_REUSED_BUFFER_SIZE: usize = 4_096;

/// Bounds the search for references that are read out of order.
const MAX_REORDERED: usize = 256;

/// What can go to another node: anything that serde can write and read, references and replies
/// among it.
pub(in crate::remote) trait Message:
    Serialize + DeserializeOwned + Send + 'static
{
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Message for T {}

/// The bytes of a message or an answer, as the thread has written them.
pub(in crate::remote) struct EncodedBody(Vec<u8>);

impl Deref for EncodedBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl From<EncodedBody> for Bytes {
    fn from(mut body: EncodedBody) -> Self {
        match body.0.capacity() > MAX_REUSED_BUFFER_SIZE {
            true => mem::take(&mut body.0).into(),
            false => Self::copy_from_slice(&body),
        }
    }
}

impl Drop for EncodedBody {
    fn drop(&mut self) {
        if (1..=MAX_REUSED_BUFFER_SIZE).contains(&self.0.capacity()) {
            BUFFER.set(mem::take(&mut self.0));
        }
    }
}

/// One message on its way to bytes, or back.
pub(in crate::remote) struct CodecScope {
    pub(in crate::remote) association: Arc<Association>,
    /// Written: what is in it, in order. Read: what of that was not found yet.
    pub(in crate::remote) descriptors: VecDeque<Descriptor>,
    /// Read: what was left out.
    pub(in crate::remote) skipped: Vec<Descriptor>,
    /// The number of the reply that its sender waits for.
    pub(in crate::remote) ask_reply_id: Option<u64>,
    /// Read: how often its node had been lost when it came.
    pub(in crate::remote) loss_count: u64,
    /// Read: in which span it was sent.
    pub(in crate::remote) trace: Option<TraceParent>,
    /// What travels beside an ask; read, it is found with the reply.
    pub(in crate::remote) attachment: Option<Arc<dyn Attachment>>,
    /// Whether the message is being read. The codec then serializes it only to inspect it.
    is_reading: bool,
}

/// What anybody else is told who writes a reference: a log, a file.
const OUTSIDE_SCOPE: &str =
    "a reference or a reply can only be written into a message to another node";

/// What a message is refused for that was not written by this codec.
pub(in crate::remote) const UNLISTED_DESCRIPTOR: &str =
    "it is not among what the message says to hold";

impl CodecScope {
    /// In a box: each message moves it into the thread-local and out again, and to copy what was
    /// just written takes longer than to allocate it.
    pub(in crate::remote) fn new(association: &Arc<Association>) -> Box<Self> {
        Box::new(Self {
            association: Arc::clone(association),
            descriptors: VecDeque::new(),
            skipped: Vec::new(),
            ask_reply_id: None,
            loss_count: association.inbound_asks.loss_count(),
            trace: None,
            attachment: None,
            is_reading: false,
        })
    }

    /// Writes a message or an answer, after a list of what is in it; unless that is longer than it
    /// may be.
    pub(in crate::remote) fn encode<M: Serialize>(
        self: Box<Self>,
        message: &M,
    ) -> (Result<EncodedBody, CodecError>, Box<Self>) {
        self.encode_with(&|body| codec::write(message, body))
    }

    fn encode_with(
        self: Box<Self>,
        encode: &dyn Fn(&mut Vec<u8>) -> Result<(), CodecError>,
    ) -> (Result<EncodedBody, CodecError>, Box<Self>) {
        let mut body = EncodedBody(BUFFER.take());
        body.0.clear();
        // Most messages hold nothing, so theirs is the empty list.
        body.0.push(0);
        let write = || encode(&mut body.0);
        // How a message is written can be the user's code.
        let (encoded, scope) = self.enter(|| catch_panic(write));
        let encoded = encoded.map_err(codec_error).flatten();
        let body = encoded.and_then(|()| {
            if !scope.descriptors.is_empty() {
                body.0.splice(
                    ..1,
                    postcard::to_stdvec(&scope.descriptors).map_err(codec_error)?,
                );
            }
            match body.len() as u64 > scope.association.config.max_message_size() {
                true => Err(codec_error(format_args!(
                    "the message has {} bytes, but the limit is {}",
                    body.len(),
                    scope.association.config.max_message_size()
                ))),
                false => Ok(body),
            }
        });
        (body, scope)
    }

    /// Reads what was written so. What is in it and was not found, since it can't be read or is not
    /// read to its end, is given back.
    pub(in crate::remote) fn decode<M: Serialize + DeserializeOwned>(
        self: Box<Self>,
        body: &[u8],
    ) -> (Result<M, CodecError>, Box<Self>) {
        let mut message = Err(CodecError::new(""));
        let (decoded, scope) = self.decode_with(body, &mut |bytes| {
            message = Ok(codec::read(bytes)?);
            Ok(())
        });
        (decoded.and(message), scope)
    }

    /// The part of [`read`](Self::read) that does not depend on the message type.
    pub(in crate::remote) fn decode_with(
        mut self: Box<Self>,
        body: &[u8],
        decode: &mut dyn FnMut(&[u8]) -> Result<(), CodecError>,
    ) -> (Result<(), CodecError>, Box<Self>) {
        let message = match self.decode_descriptors(body) {
            Ok(message) => message,
            Err(error) => return (Err(error), self),
        };
        self.is_reading = true;
        let (decoded, mut scope) = self.enter(|| catch_panic(|| decode(message)));
        let decoded = decoded.map_err(codec_error).flatten();
        if !scope.descriptors.is_empty() || !scope.skipped.is_empty() {
            let error = match &decoded {
                Ok(()) => AskError::NoReply,
                Err(_) => AskError::Unprocessable,
            };
            scope.skipped.extend(scope.descriptors.drain(..));
            scope.association.reject_descriptors(&scope.skipped, &error);
        }
        (decoded, scope)
    }

    /// Reads the list of what is in a message, and gives the bytes after it.
    #[inline]
    fn decode_descriptors<'a>(&mut self, body: &'a [u8]) -> Result<&'a [u8], CodecError> {
        if let [0, message @ ..] = body {
            return Ok(message);
        }
        let (descriptors, message) = postcard::take_from_bytes(body).map_err(codec_error)?;
        self.descriptors = descriptors;
        if let Some(Descriptor::Trace(trace)) = self.descriptors.front() {
            self.trace = Some(*trace);
            self.descriptors.pop_front();
        }
        Ok(message)
    }

    /// Whether the message was to hold that, as all that is read from one: in the order in which it
    /// was written. What is left out is not read.
    pub(in crate::remote) fn claim_descriptor(&mut self, descriptor: Descriptor) -> bool {
        // Serde reads flattened fields last, so a reference may have been passed over.
        let mut skipped = self.skipped.iter().enumerate().rev().take(MAX_REORDERED);
        if self.descriptors.front() != Some(&descriptor)
            && let Some((index, _)) = skipped.find(|(_, candidate)| **candidate == descriptor)
        {
            self.skipped.remove(index);
            return true;
        }
        while let Some(next) = self.descriptors.pop_front() {
            if next == descriptor {
                return true;
            }
            self.skipped.push(next);
        }
        false
    }

    /// Runs `code` in this scope, which is over afterwards, also when it panics.
    fn enter<T>(self: Box<Self>, f: impl FnOnce() -> T) -> (T, Box<Self>) {
        struct RestoreGuard(Option<Box<CodecScope>>);

        impl Drop for RestoreGuard {
            fn drop(&mut self) {
                SCOPE.replace(self.0.take());
            }
        }

        let guard = RestoreGuard(SCOPE.replace(Some(self)));
        let result = f();
        let scope = SCOPE
            .take()
            .expect("each scope puts back the one outside of it");
        drop(guard);
        (result, scope)
    }
}

/// What is in a message that is not read.
pub(in crate::remote) fn peek_descriptors(body: &[u8]) -> Vec<Descriptor> {
    let descriptors = postcard::take_from_bytes(body).map(|(descriptors, _)| descriptors);
    descriptors.unwrap_or_default()
}

/// Writes a reference into the message that is written.
pub(in crate::remote) fn serialize_ref<S: Serializer>(
    serializer: S,
    encode_ref: impl Fn(&Arc<Association>) -> Result<WireRef, &'static str>,
) -> Result<S::Ok, S::Error> {
    with_side_effects(serializer, || {
        try_with_current(|scope| {
            let wire_ref = encode_ref(&scope.association)?;
            scope.descriptors.push_back(Descriptor::from(&wire_ref));
            Ok(wire_ref)
        })
    })
}

/// Serializes the result of `export`. It is not called when the codec only inspects a message.
pub(in crate::remote) fn with_side_effects<S: Serializer, T: Serialize>(
    serializer: S,
    export: impl Fn() -> Result<T, &'static str>,
) -> Result<S::Ok, S::Error> {
    struct Deferred<'a, T>(&'a dyn Fn() -> Result<T, &'static str>);

    impl<T: Serialize> Serialize for Deferred<'_, T> {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            // Serde buffers some enum variants before the codec can skip them.
            if with_current(|scope| scope.is_reading) == Some(true) {
                return serializer.serialize_unit();
            }
            (self.0)().map_err(S::Error::custom)?.serialize(serializer)
        }
    }

    serializer.serialize_newtype_struct(codec::OPAQUE, &Deferred(&export))
}

/// Does something in the scope that this runs in, or says why not.
pub(in crate::remote) fn try_with_current<T>(
    f: impl FnOnce(&mut CodecScope) -> Result<T, &'static str>,
) -> Result<T, &'static str> {
    with_current(f).ok_or(OUTSIDE_SCOPE)?
}

fn codec_error(cause: impl Display) -> CodecError {
    CodecError::new(cause.to_string())
}

/// Takes back the reply of the message being read, which the decoder has dropped. Its sender is then
/// told that the message was refused, not that its outcome is unknown. Returns `false` for any other.
pub(in crate::remote) fn reclaim_reply(association: &Arc<Association>, reply_id: u64) -> bool {
    let reclaimed = SCOPE.try_with(|scope| match scope.try_borrow_mut().as_deref_mut() {
        Ok(Some(scope))
            if Arc::ptr_eq(&scope.association, association)
                && scope.ask_reply_id == Some(reply_id) =>
        {
            scope.skipped.push(Descriptor::Reply(reply_id));
            true
        }
        _ => false,
    });
    reclaimed.unwrap_or(false)
}

/// Looks at the scope that this runs in; `None` outside of any.
pub(in crate::remote) fn with_current<T>(f: impl FnOnce(&mut CodecScope) -> T) -> Option<T> {
    SCOPE.with_borrow_mut(|scope| scope.as_deref_mut().map(f))
}
