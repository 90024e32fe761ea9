//! [`Kit`]: what happens in a test.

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
use super::letter::{Letter, LetterId, Mail};
use super::store::{Entry, EventError, EventStore, Record, Story};

/// Tells a test what has happened since the [given](super::Journaled::given) events.
pub struct Kit<S> {
    notes: Arc<Mutex<Notes>>,
    state: PhantomData<fn() -> S>,
}

impl<S: EventSourced> Kit<S> {
    /// What has happened since then, or since this was called last.
    ///
    /// # Panics
    ///
    /// When an event can be written and not be read.
    #[must_use]
    pub fn happened(&self) -> Vec<S::Event> {
        let happened = mem::take(&mut self.notes.lock().happened);
        let read = |record: Record| {
            codec::decode(&record.0, S::VERSION, S::migrate).expect("it was written")
        };
        happened.into_iter().map(read).collect()
    }

    /// What others were told since then, or since this was called last, with the kind and key of
    /// each.
    ///
    /// # Panics
    ///
    /// When something else was told.
    #[must_use]
    pub fn told<T: Serialize + DeserializeOwned>(&self) -> Vec<(String, String, T)> {
        let told = mem::take(&mut self.notes.lock().told);
        let read = |(kind, letter): (String, Letter)| {
            let content = letter.read().expect("it is what was told");
            (kind, letter.to, content)
        };
        told.into_iter().map(read).collect()
    }

    /// A letter that says this.
    ///
    /// # Panics
    ///
    /// When the content can't be written by serde.
    pub fn letter(&self, content: &(impl Serialize + DeserializeOwned)) -> Letter {
        let mail = Mail::default().tell("", "", content);
        mail.check().expect("cannot encode the content");
        let mut letters = mail.letters("", "", 0);
        letters.next().expect("there is one").1
    }

    /// A store in which these events are, and which tells this what comes to them.
    pub(super) fn store(&self, events: Vec<Record>) -> Arc<dyn EventStore> {
        self.notes.lock().story.events = events;
        Arc::new(Noted(Arc::clone(&self.notes)))
    }
}

#[derive(Debug, Default)]
struct Notes {
    story: Story,
    happened: Vec<Record>,
    told: Vec<(String, Letter)>,
}

impl<S> Default for Kit<S> {
    fn default() -> Self {
        Self {
            notes: Arc::default(),
            state: PhantomData,
        }
    }
}

impl<S> fmt::Debug for Kit<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Kit").field(&self.notes).finish()
    }
}

/// Notes what happens, in memory.
#[derive(Debug)]
struct Noted(Arc<Mutex<Notes>>);

impl EventStore for Noted {
    fn load(&self, _: &str, _: Epoch<u32>) -> BoxFuture<'_, Result<Story, EventError>> {
        Box::pin(ready(Ok(self.0.lock().story.clone())))
    }

    fn append(&self, _: &str, entry: Fenced<Entry, u32>) -> BoxFuture<'_, Result<(), EventError>> {
        let append = || {
            let mut entry = FenceGuard::new(0, 0).admit(entry)?;
            let mut notes = self.0.lock();
            notes.happened.extend(entry.events.clone());
            let mail = mem::take(&mut entry.mail);
            notes.told.extend(mail.letters("", "", entry.after));
            notes.story.append(entry)
        };
        Box::pin(ready(append()))
    }

    fn letters(&self, _: Option<LetterId>) -> BoxFuture<'_, Result<Vec<Letter>, EventError>> {
        Box::pin(ready(Ok(Vec::new())))
    }
}
