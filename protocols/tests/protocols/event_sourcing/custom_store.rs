//! Runs the conformance suite against an `EventStore` implemented outside the crate.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use futures::future::{BoxFuture, ready};
use greenroom::testkit;
use greenroom_protocols::event_sourcing::{
    AppendRequest, EventError, EventStore, EventStream, OutboxMessage, OutboxMessageId,
    run_conformance_suite,
};
use greenroom_protocols::{Epoch, FenceGuard, Fenced};
use parking_lot::Mutex;

/// An in-memory event store for a single entity type.
#[derive(Debug, Default)]
struct CustomStore(Mutex<StoreState>);

#[derive(Debug, Default)]
struct StoreState {
    epochs: BTreeMap<u32, u64>,
    streams: BTreeMap<String, EventStream>,
    outbox: BTreeMap<OutboxMessageId, OutboxMessage>,
}

impl StoreState {
    fn admit<T>(&mut self, fenced: Fenced<T, u32>) -> Result<T, EventError> {
        let shard = *fenced.epoch().scope();
        let highest = self.epochs.entry(shard).or_default();
        let mut guard = FenceGuard::new(shard, *highest);
        let value = guard.admit(fenced)?;
        *highest = guard.highest_epoch();
        Ok(value)
    }

    fn append(
        &mut self,
        entity: &str,
        request: Fenced<AppendRequest, u32>,
    ) -> Result<(), EventError> {
        let mut request = self.admit(request)?;
        let batch = std::mem::take(&mut request.outbox);
        let (consumes, expected_seq) = (batch.consumes.clone(), request.expected_seq);
        if consumes
            .as_ref()
            .is_some_and(|id| !self.outbox.contains_key(id))
        {
            return Err(EventError::AlreadyConsumed);
        }
        self.streams
            .entry(entity.to_owned())
            .or_default()
            .append(request)?;
        consumes.map(|id| self.outbox.remove(&id));
        let messages = batch.into_messages("texts", entity, expected_seq);
        let same_type = messages.filter(|(entity_type, _)| entity_type == "texts");
        self.outbox
            .extend(same_type.map(|(_, message)| (message.id.clone(), message)));
        Ok(())
    }
}

impl EventStore for CustomStore {
    fn load(
        &self,
        entity: &str,
        owner_epoch: Epoch<u32>,
    ) -> BoxFuture<'_, Result<EventStream, EventError>> {
        let mut state = self.0.lock();
        let admitted = state.admit(Fenced::new(owner_epoch, ()));
        let stream = admitted.map(|()| state.streams.get(entity).cloned().unwrap_or_default());
        Box::pin(ready(stream))
    }

    fn append(
        &self,
        entity: &str,
        request: Fenced<AppendRequest, u32>,
    ) -> BoxFuture<'_, Result<(), EventError>> {
        Box::pin(ready(self.0.lock().append(entity, request)))
    }

    fn pending_messages(
        &self,
        after: Option<OutboxMessageId>,
    ) -> BoxFuture<'_, Result<Vec<OutboxMessage>, EventError>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let state = self.0.lock();
        let page = state.outbox.range((from, Bound::Unbounded)).take(1_000);
        Box::pin(ready(Ok(page
            .map(|(_, message)| message.clone())
            .collect())))
    }
}

#[test]
fn custom_store_passes_conformance_suite() {
    testkit::run(1, async |_| {
        let store = Arc::new(CustomStore::default());
        run_conformance_suite("texts", async || Arc::clone(&store)).await;
    });
}
