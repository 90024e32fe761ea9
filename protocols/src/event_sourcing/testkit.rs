//! [`EventSourcedTestKit`]: what happens in a test.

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

/// Tells a test what has happened since the [given](super::Journaled::given) events.
#[doc(alias = "EventSourcedBehaviorTestKit")]
pub struct EventSourcedTestKit<S> {
    recording: Arc<Mutex<Recording>>,
    state: PhantomData<fn() -> S>,
}

impl<S: EventSourced> EventSourcedTestKit<S> {
    /// What has happened since then, or since this was called last.
    ///
    /// # Panics
    ///
    /// When an event can be written and not be read.
    #[must_use]
    pub fn take_events(&self) -> Vec<S::Event> {
        let events = mem::take(&mut self.recording.lock().events);
        let decode = |record: EncodedRecord| {
            codec::decode(&record.0, S::VERSION, S::migrate).expect("it was written")
        };
        events.into_iter().map(decode).collect()
    }

    /// What others were told since then, or since this was called last, with the kind and key of
    /// each.
    ///
    /// # Panics
    ///
    /// When something else was told.
    #[must_use]
    pub fn take_sent<T: Serialize + DeserializeOwned>(&self) -> Vec<(String, String, T)> {
        let sent = mem::take(&mut self.recording.lock().sent);
        let decode = |(entity_type, message): (String, OutboxMessage)| {
            let payload = message.decode().expect("it is what was told");
            (entity_type, message.to, payload)
        };
        sent.into_iter().map(decode).collect()
    }

    /// A letter that says this.
    ///
    /// # Panics
    ///
    /// When the content can't be written by serde.
    pub fn message(&self, payload: &(impl Serialize + DeserializeOwned)) -> OutboxMessage {
        let outbox = OutboxBatch::default().send("", "", payload);
        outbox.validate().expect("cannot encode the content");
        let mut messages = outbox.into_messages("", "", 0);
        messages.next().expect("there is one").1
    }

    /// A store in which these events are, and which tells this what comes to them.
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

/// Notes what happens, in memory.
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
