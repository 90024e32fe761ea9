//! [`EventSourcedTestKit`]: unit testing of event-sourced entities without storage.

use std::fmt;
use std::marker::PhantomData;
use std::mem;
use std::sync::Arc;

use futures::future::{BoxFuture, ready};
use greenroom::codec;
use greenroom_protocols_core::{Epoch, FenceGuard, Fenced};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::journaled::EventSourced;
use super::outbox::{OutboxBatch, OutboxMessage, OutboxMessageId};
use super::store::{AppendRequest, EncodedRecord, EventError, EventStore, EventStream};

/// A recorder of the events and outbox messages appended to a state created by
/// [`Journaled::given`](super::Journaled::given).
#[doc(alias = "EventSourcedBehaviorTestKit")]
pub struct EventSourcedTestKit<S> {
    recording: Arc<Mutex<Recording>>,
    state: PhantomData<fn() -> S>,
}

impl<S: EventSourced> EventSourcedTestKit<S> {
    /// Removes and returns the events appended since the previous call, excluding the given events.
    ///
    /// # Panics
    ///
    /// Panics if a recorded event cannot be decoded.
    #[must_use]
    pub fn take_events(&self) -> Vec<S::Event> {
        let events = mem::take(&mut self.recording.lock().events);
        let decode = |record: EncodedRecord| {
            codec::decode(&record.0, S::VERSION, S::migrate).expect("a recorded event decodes")
        };
        events.into_iter().map(decode).collect()
    }

    /// Removes and returns the outbox messages sent since the previous call, each as the
    /// recipient's entity type, the recipient's key and the payload.
    ///
    /// # Panics
    ///
    /// Panics if a payload cannot be decoded as `T`.
    #[must_use]
    pub fn take_sent<T: Serialize + DeserializeOwned>(&self) -> Vec<(String, String, T)> {
        let sent = mem::take(&mut self.recording.lock().sent);
        let decode = |(entity_type, message): (String, OutboxMessage)| {
            let payload = message.decode().expect("the sent payload has type `T`");
            (entity_type, message.to, payload)
        };
        sent.into_iter().map(decode).collect()
    }

    /// Creates an outbox message with `payload`, to pass to the entity under test.
    ///
    /// # Panics
    ///
    /// Panics if `payload` cannot be encoded.
    pub fn message(&self, payload: &(impl Serialize + DeserializeOwned)) -> OutboxMessage {
        let outbox = OutboxBatch::default().send("", "", payload);
        outbox.validate().expect("cannot encode the payload");
        let mut messages = outbox.into_messages("", "", 0);
        messages.next().expect("the batch has one message").1
    }

    /// Returns a store that contains `events` and records later appends in this kit.
    pub(super) fn store(&self, events: Vec<EncodedRecord>) -> Arc<dyn EventStore> {
        self.recording.lock().stream.events = events;
        Arc::new(RecordingStore(Arc::clone(&self.recording)))
    }
}

#[derive(Debug, Default)]
struct Recording {
    stream: EventStream,
    events: Vec<EncodedRecord>,
    sent: Vec<(String, OutboxMessage)>,
}

impl<S> Default for EventSourcedTestKit<S> {
    fn default() -> Self {
        Self {
            recording: Arc::default(),
            state: PhantomData,
        }
    }
}

impl<S> fmt::Debug for EventSourcedTestKit<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("EventSourcedTestKit")
            .field(&self.recording)
            .finish()
    }
}

/// An in-memory store that records every append.
#[derive(Debug)]
struct RecordingStore(Arc<Mutex<Recording>>);

impl EventStore for RecordingStore {
    fn load(&self, _: &str, _: Epoch<u32>) -> BoxFuture<'_, Result<EventStream, EventError>> {
        Box::pin(ready(Ok(self.0.lock().stream.clone())))
    }

    fn append(
        &self,
        _: &str,
        request: Fenced<AppendRequest, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>> {
        let append = || {
            let mut request = FenceGuard::new(0, 0).admit(request)?;
            let mut recording = self.0.lock();
            recording.events.extend(request.events.clone());
            let outbox = mem::take(&mut request.outbox);
            recording
                .sent
                .extend(outbox.into_messages("", "", request.expected_seq));
            recording.stream.append(request)
        };
        Box::pin(ready(append()))
    }

    fn pending_messages(
        &self,
        _: Option<OutboxMessageId>,
    ) -> BoxFuture<'_, Result<Vec<OutboxMessage>, EventError>> {
        Box::pin(ready(Ok(Vec::new())))
    }
}
