//! [`CodecScope`]: the context in which one message is encoded or decoded.
//!
//! Actor references and replies are meaningful only within one association. Serde cannot pass
//! context to `Serialize` and `Deserialize` implementations, so the association is stored in a
//! thread-local while a message is encoded or decoded.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt::Display;
use std::mem;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::ser::Error as _;
use serde::{Serialize, Serializer};
use tokio::time::Instant;

use super::Association;
use super::forwarding::introductions::Introductions;
use super::ref_counting::WireRef;
use crate::codec::{self, CodecError};
use crate::failure::catch_panic;
use crate::mailbox::Attachment;
use crate::refs::AskError;
use crate::remote::wire::Descriptor;
use crate::trace::TraceParent;

thread_local! {
    static SCOPE: RefCell<Option<Box<CodecScope>>> = const { RefCell::new(None) };
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The largest encode buffer that is reused, in bytes. Up to this size, copying the message out is
/// cheaper than allocating a new buffer.
const MAX_REUSED_BUFFER_SIZE: usize = 4_096;

/// The limit on the search through a message's descriptor list for a reference or reply that is
/// decoded in a different order than it was encoded.
const MAX_REORDERED: usize = 256;

/// A value that can be sent to another node: any serde type, which may contain actor references and
/// replies.
pub(in crate::remote) trait Message:
    Serialize + DeserializeOwned + Send + 'static
{
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Message for T {}

/// An encoded message or reply. Dropping it returns a small buffer to the thread for reuse.
pub(in crate::remote) struct EncodedBody(Vec<u8>);

impl EncodedBody {
    /// Replaces the empty descriptor list at the start of the body, without a second buffer.
    fn set_descriptors(&mut self, scope: &mut CodecScope) -> Result<(), CodecError> {
        debug_assert_eq!(self.0[0], 0, "the body starts with an empty list");

        let end = self.0.len();
        let introductions = mem::take(&mut scope.introductions);
        if introductions.is_empty() {
            postcard::to_extend(&scope.descriptors, &mut self.0).map_err(codec_error)?;
        } else {
            scope.descriptors.push_back(Descriptor::Introductions);
            let prefix = (&scope.descriptors, introductions.to_wire());
            postcard::to_extend(&prefix, &mut self.0).map_err(codec_error)?;
            scope.descriptors.pop_back();
        }

        // The list's last byte takes the place of the empty list, and the others move before it.
        self.0.swap_remove(0);
        let rest = self.0.len() - end;
        self.0.rotate_right(rest);
        Ok(())
    }
}

impl Deref for EncodedBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl From<EncodedBody> for Bytes {
    fn from(mut body: EncodedBody) -> Self {
        if body.0.capacity() > MAX_REUSED_BUFFER_SIZE {
            mem::take(&mut body.0).into()
        } else {
            Self::copy_from_slice(&body)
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

/// The state of encoding or decoding one message.
pub(in crate::remote) struct CodecScope {
    pub(in crate::remote) association: Arc<Association>,
    /// The entries that list the message's actor references, replies and trace context. When
    /// encoding, those emitted so far, in order; when decoding, those not yet matched to a value.
    pub(in crate::remote) descriptors: VecDeque<Descriptor>,
    /// The listed references and replies of a received message that the decoder passed over or
    /// rejected. The peer is asked to roll them back.
    pub(in crate::remote) skipped: Vec<Descriptor>,
    /// The hosts and grants of the message's references.
    pub(in crate::remote) introductions: Introductions,
    /// The ID of the reply that the sender awaits, if the message is an ask.
    pub(in crate::remote) ask_reply_id: Option<u64>,
    /// When decoding, the time at which the sender stops waiting for that reply.
    pub(in crate::remote) ask_expires_at: Option<Instant>,
    /// When decoding, the number of times the peer had been declared lost when the message arrived.
    /// A later loss invalidates the message's replies.
    pub(in crate::remote) loss_count: u64,
    /// When decoding, the trace context in which the message was sent.
    pub(in crate::remote) trace: Option<TraceParent>,
    /// When decoding, the time that was left until the caller's deadline when the ask was sent.
    pub(in crate::remote) time_to_deadline: Option<Duration>,
    /// The metadata and callbacks that accompany the message through a mailbox. When decoding, it
    /// is set once the reply of an ask is decoded.
    pub(in crate::remote) attachment: Option<Arc<dyn Attachment>>,
    /// Whether the message is being decoded. Decoding may serialize the value again to inspect it,
    /// which must not have side effects such as exporting an actor.
    is_reading: bool,
    /// The reference or reply at which decoding has failed, for the schema test.
    #[cfg(feature = "testkit")]
    pub(in crate::remote) embedded: Option<codec::reflection::Embedded>,
}

/// The error for serializing an actor reference or reply outside a message to another node, such as
/// to a log or a file.
const OUTSIDE_SCOPE: &str =
    "an actor reference or reply can only be serialized in a message to another node";

/// The error for a malformed message whose descriptor list does not match its contents.
pub(in crate::remote) const UNLISTED_DESCRIPTOR: &str =
    "the message contains a reference or reply that is missing from its descriptor list";

impl CodecScope {
    /// Creates the context for encoding or decoding one message. It is boxed because it moves into
    /// and out of a thread-local, and copying the freshly written struct is slower than allocating.
    pub(in crate::remote) fn new(association: &Arc<Association>) -> Box<Self> {
        Box::new(Self {
            association: Arc::clone(association),
            descriptors: VecDeque::new(),
            skipped: Vec::new(),
            introductions: Introductions::default(),
            ask_reply_id: None,
            ask_expires_at: None,
            loss_count: association.inbound_asks.loss_count(),
            trace: None,
            time_to_deadline: None,
            attachment: None,
            is_reading: false,
            #[cfg(feature = "testkit")]
            embedded: None,
        })
    }

    /// Encodes a message or reply, preceded by its descriptor list. Fails if the result exceeds the
    /// channel's size limit.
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

        // Start with an empty descriptor list, which is correct for most messages.
        body.0.push(0);

        // `Serialize` implementations are user code and may panic.
        let (outcome, mut scope) = self.enter(|| catch_panic(|| encode(&mut body.0)));
        let encoded = outcome.map_err(codec_error).flatten();

        let body = encoded.and_then(|()| {
            if !scope.descriptors.is_empty() {
                body.set_descriptors(&mut scope)?;
            }

            let limit = scope.association.config.max_message_size();
            if body.len() as u64 > limit {
                return Err(codec_error(format_args!(
                    "the encoded message is {} bytes, which exceeds the limit of {limit} bytes",
                    body.len()
                )));
            }

            Ok(body)
        });

        (body, scope)
    }

    /// Lists a reference that is being encoded, with the introduction of its export.
    fn add_reference(&mut self, descriptor: Descriptor) {
        if let Descriptor::SenderHosted(export_id) = descriptor
            && let Some(introduction) = self.association.exports.lock().introduction(&export_id)
        {
            self.introductions.insert(export_id, introduction);
        }

        self.descriptors.push_back(descriptor);
    }

    /// Decodes a body produced by [`encode`](Self::encode). If decoding fails on or skips any of
    /// its actor references or replies, tells the peer to stop counting them as sent.
    pub(in crate::remote) fn decode<M: Serialize + DeserializeOwned>(
        self: Box<Self>,
        body: &[u8],
    ) -> (Result<M, CodecError>, Box<Self>) {
        // This placeholder is never returned: either the closure replaces it, or `decoded` is an
        // error.
        let mut message = Err(CodecError::new(""));
        let (decoded, scope) = self.decode_with(body, &mut |bytes| {
            message = Ok(codec::read(bytes)?);
            Ok(())
        });

        (decoded.and(message), scope)
    }

    /// Runs the part of [`decode`](Self::decode) that does not depend on the message type.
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
        let (outcome, mut scope) = self.enter(|| catch_panic(|| decode(message)));
        let decoded = outcome.map_err(codec_error).flatten();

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

    /// Decodes the descriptor list and returns the remaining bytes.
    #[inline]
    fn decode_descriptors<'a>(&mut self, body: &'a [u8]) -> Result<&'a [u8], CodecError> {
        if let [0, message @ ..] = body {
            return Ok(message);
        }

        let (descriptors, mut message) = postcard::take_from_bytes(body)
            .map_err(|error| codec_error(format_args!("invalid descriptor list: {error:?}")))?;
        self.descriptors = descriptors;

        if self.descriptors.back() == Some(&Descriptor::Introductions) {
            self.descriptors.pop_back();
            (self.introductions, message) = postcard::take_from_bytes(message)
                .ok()
                .and_then(|(wire, rest)| Some((Introductions::from_wire(wire)?, rest)))
                .ok_or_else(|| codec_error("invalid introductions"))?;
        }

        if let Some(Descriptor::Trace(trace)) = self.descriptors.front() {
            self.trace = Some(*trace);
            self.descriptors.pop_front();
        }

        if let Some(Descriptor::Deadline(micros)) = self.descriptors.front() {
            self.time_to_deadline = Some(Duration::from_micros(*micros));
            self.descriptors.pop_front();
        }

        Ok(message)
    }

    /// Matches a decoded reference or reply to its entry, `descriptor`, in the list that precedes
    /// the message. Returns `false` if it is not listed. Entries are expected in encoding order;
    /// those passed over move to `skipped`.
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

    /// Runs `decode` on a message that no peer has sent.
    #[cfg(feature = "testkit")]
    pub(in crate::remote) fn inspect(mut self: Box<Self>, decode: &mut dyn FnMut()) -> Box<Self> {
        self.is_reading = true;
        let ((), scope) = self.enter(decode);
        scope
    }

    /// Runs `f` with `self` as the thread's `CodecScope`, where serde implementations can reach it.
    /// Restores the previous one afterward, even if `f` panics.
    fn enter<T>(self: Box<Self>, f: impl FnOnce() -> T) -> (T, Box<Self>) {
        struct RestoreGuard(Option<Box<CodecScope>>);

        impl Drop for RestoreGuard {
            fn drop(&mut self) {
                SCOPE.replace(self.0.take());
            }
        }

        let guard = RestoreGuard(SCOPE.replace(Some(self)));
        let result = f();
        let scope = SCOPE.take().expect("nested scopes restore the outer scope");
        drop(guard);

        (result, scope)
    }
}

/// Returns the descriptors of an encoded message, which list its actor references and replies,
/// without decoding the message itself.
pub(in crate::remote) fn peek_descriptors(body: &[u8]) -> Vec<Descriptor> {
    postcard::take_from_bytes(body)
        .map(|(descriptors, _)| descriptors)
        .unwrap_or_default()
}

/// Serializes an actor reference and adds its descriptor to the message being encoded.
pub(in crate::remote) fn serialize_ref<S: Serializer>(
    serializer: S,
    encode_ref: impl Fn(&Arc<Association>) -> Result<WireRef, &'static str>,
) -> Result<S::Ok, S::Error> {
    with_side_effects(serializer, || {
        try_with_current(|scope| {
            let wire_ref = encode_ref(&scope.association)?;
            scope.add_reference(Descriptor::from(&wire_ref));
            Ok(wire_ref)
        })
    })
}

/// Serializes the result of `export`, a closure with side effects such as exporting an actor. The
/// closure is not called when the codec only inspects a message.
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

/// Calls `f` with the context of the message that this thread is encoding or decoding. Fails if
/// there is no such message.
pub(in crate::remote) fn try_with_current<T>(
    f: impl FnOnce(&mut CodecScope) -> Result<T, &'static str>,
) -> Result<T, &'static str> {
    with_current(f).ok_or(OUTSIDE_SCOPE)?
}

fn codec_error(cause: impl Display) -> CodecError {
    CodecError::new(cause.to_string())
}

/// Marks the reply `reply_id`, which a failing decoder has dropped, for rollback. The asking node
/// then learns that its message was refused, instead of getting an unknown outcome. Returns `false`
/// unless the reply belongs to the ask that is being decoded.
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

/// Calls `f` with the context of the message that this thread is encoding or decoding. Returns
/// `None` if there is no such message.
pub(in crate::remote) fn with_current<T>(f: impl FnOnce(&mut CodecScope) -> T) -> Option<T> {
    SCOPE.with_borrow_mut(|scope| scope.as_deref_mut().map(f))
}
