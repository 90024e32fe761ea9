//! A store of events as somebody else writes one.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use futures::future::{BoxFuture, ready};
use greenroom::testkit;
use greenroom_protocols::events::{
    Entry, EventError, EventStore, Letter, LetterId, Story, conforms,
};
use greenroom_protocols::{Epoch, FenceGuard, Fenced};
use parking_lot::Mutex;

/// Events of one kind, in memory.
#[derive(Debug, Default)]
struct Own(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    epochs: BTreeMap<u32, u64>,
    stories: BTreeMap<String, Story>,
    letters: BTreeMap<LetterId, Letter>,
}

impl Kept {
    fn admit<T>(&mut self, fenced: Fenced<T, u32>) -> Result<T, EventError> {
        let shard = *fenced.epoch().scope();
        let highest = self.epochs.entry(shard).or_default();
        let mut guard = FenceGuard::new(shard, *highest);
        let content = guard.admit(fenced)?;
        *highest = guard.highest();
        Ok(content)
    }

    fn append(&mut self, entity: &str, entry: Fenced<Entry, u32>) -> Result<(), EventError> {
        let mut entry = self.admit(entry)?;
        let mail = std::mem::take(&mut entry.mail);
        let (takes, after) = (mail.takes.clone(), entry.after);
        if takes
            .as_ref()
            .is_some_and(|it| !self.letters.contains_key(it))
        {
            return Err(EventError::Taken);
        }
        self.stories
            .entry(entity.to_owned())
            .or_default()
            .append(entry)?;
        takes.map(|it| self.letters.remove(&it));
        let written = mail.letters("texts", entity, after);
        let own = written.filter(|(kind, _)| kind == "texts");
        self.letters
            .extend(own.map(|(_, letter)| (letter.id.clone(), letter)));
        Ok(())
    }
}

impl EventStore for Own {
    fn load(&self, entity: &str, holder: Epoch<u32>) -> BoxFuture<'_, Result<Story, EventError>> {
        let mut kept = self.0.lock();
        let held = kept.admit(Fenced::new(holder, ()));
        let story = held.map(|()| kept.stories.get(entity).cloned().unwrap_or_default());
        Box::pin(ready(story))
    }

    fn append(
        &self,
        entity: &str,
        entry: Fenced<Entry, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>> {
        Box::pin(ready(self.0.lock().append(entity, entry)))
    }

    fn letters(&self, after: Option<LetterId>) -> BoxFuture<'_, Result<Vec<Letter>, EventError>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let kept = self.0.lock();
        let letters = kept.letters.range((from, Bound::Unbounded)).take(1_000);
        Box::pin(ready(Ok(letters.map(|(_, it)| it.clone()).collect())))
    }
}

#[test]
fn somebody_elses_store_conforms() {
    testkit::run(1, async |_| {
        let own = Arc::new(Own::default());
        conforms("texts", async || Arc::clone(&own)).await;
    });
}
