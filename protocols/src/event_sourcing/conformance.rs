//! The conformance suite for [`EventStore`] implementations.

use std::sync::Arc;

use futures::future::join_all;
use greenroom_protocols_core::{Epoch, Fenced};

use super::outbox::{OutboxBatch, OutboxMessage};
use super::store::{
    AppendRequest, EncodedRecord, EventError, EventStore, EventStream, OUTBOX_PAGE_SIZE,
};

/// Tests that a custom [`EventStore`] is suitable for sharded entities.
///
/// `open` is called twice, to simulate two nodes. Each call must return a handle to the same,
/// initially empty, storage for entities of type `entity_type`.
///
/// # Panics
///
/// Panics if the store violates the contract of [`EventStore`].
///
/// # Cancel safety
///
/// If the future is dropped, the data written so far stays in the store.
pub async fn run_conformance_suite<E: EventStore>(
    entity_type: &str,
    open: impl AsyncFn() -> Arc<E>,
) {
    let [store_a, store_b] = [open().await, open().await];
    let first_epoch = Epoch::new(1, 4);
    for entity in ["ann", UNUSUAL_KEY] {
        let stream = store_a.load(entity, first_epoch).await;
        assert_eq!(
            stream,
            Ok(EventStream::default()),
            "expected the store to be empty initially"
        );
    }
    appended_events_are_loaded(&*store_a, &*store_b, first_epoch).await;
    wrong_expected_seq_is_rejected(&*store_a, first_epoch).await;
    snapshot_replaces_events(&*store_a, first_epoch).await;
    stale_owner_is_fenced(&*store_a, &*store_b, first_epoch).await;
    concurrent_appends_are_all_stored(&*store_b, first_epoch.next()).await;
    outbox_message_is_consumed_once(&*store_b, entity_type, first_epoch.next()).await;
}

/// An entity key with special characters, to test that an event store accepts any string as a key.
const UNUSUAL_KEY: &str = "bea\0/%\u{1f98a}";

fn record(text: &str) -> EncodedRecord {
    EncodedRecord(text.as_bytes().to_vec())
}

fn request<const N: usize>(expected_seq: u64, events: [&str; N]) -> AppendRequest {
    AppendRequest {
        expected_seq,
        events: events.map(record).to_vec(),
        snapshot: None,
        outbox: OutboxBatch::default(),
    }
}

async fn append(
    store: &dyn EventStore,
    entity: &str,
    owner_epoch: Epoch<u32>,
    request: AppendRequest,
) -> Result<(), EventError> {
    store
        .append(entity, Fenced::new(owner_epoch, request))
        .await
}

async fn load_events(
    store: &dyn EventStore,
    entity: &str,
    owner_epoch: Epoch<u32>,
) -> Vec<EncodedRecord> {
    let stream = store.load(entity, owner_epoch).await;
    stream.expect("the shard owner can load the entity").events
}

async fn appended_events_are_loaded(
    store_a: &dyn EventStore,
    store_b: &dyn EventStore,
    owner_epoch: Epoch<u32>,
) {
    let result = append(store_a, "ann", owner_epoch, request(0, ["a", "\0"])).await;
    assert_eq!(result, Ok(()));
    let result = append(store_a, "ann", owner_epoch, request(2, [""])).await;
    assert_eq!(result, Ok(()));
    for store in [
        load_events(store_a, "ann", owner_epoch),
        load_events(store_b, "ann", owner_epoch),
    ] {
        assert_eq!(
            store.await,
            ["a", "\0", ""].map(record),
            "expected to load exactly the appended events"
        );
    }
    assert_eq!(
        load_events(store_a, UNUSUAL_KEY, owner_epoch).await,
        [],
        "expected no events for a different entity"
    );
}

async fn wrong_expected_seq_is_rejected(store: &dyn EventStore, owner_epoch: Epoch<u32>) {
    for expected_seq in [0, 2, 4] {
        let result = append(store, "ann", owner_epoch, request(expected_seq, ["b", "c"])).await;
        assert_eq!(
            result,
            Err(EventError::SequenceConflict),
            "expected a conflict because the stream has 3 events"
        );
    }
    assert_eq!(load_events(store, "ann", owner_epoch).await.len(), 3);
}

async fn snapshot_replaces_events(store: &dyn EventStore, owner_epoch: Epoch<u32>) {
    let with_snapshot = AppendRequest {
        snapshot: Some(record("abc")),
        ..request(3, ["b"])
    };
    assert_eq!(
        append(store, "ann", owner_epoch, with_snapshot).await,
        Ok(())
    );
    assert_eq!(
        append(store, "ann", owner_epoch, request(4, ["d"])).await,
        Ok(())
    );
    let expected = EventStream {
        snapshot_seq: 4,
        snapshot: Some(record("abc")),
        events: vec![record("d")],
    };
    assert_eq!(store.load("ann", owner_epoch).await, Ok(expected));
}

async fn stale_owner_is_fenced(
    store_a: &dyn EventStore,
    store_b: &dyn EventStore,
    first_epoch: Epoch<u32>,
) {
    let second_epoch = first_epoch.next();
    assert_eq!(
        load_events(store_b, "ann", second_epoch).await,
        [record("d")]
    );
    for entity in ["ann", UNUSUAL_KEY] {
        let result = append(store_a, entity, first_epoch, request(5, ["late"])).await;
        assert_eq!(
            result,
            Err(EventError::OwnershipLost),
            "expected the previous shard owner to be fenced"
        );
    }
    assert_eq!(
        append(store_b, "ann", second_epoch, request(5, ["e"])).await,
        Ok(())
    );
    // Fencing is per shard: the previous owner can still write to another shard.
    let other_shard = Epoch::first(2);
    assert_eq!(load_events(store_a, "cal", other_shard).await, []);
    assert_eq!(
        append(store_a, "cal", other_shard, request(0, ["a"])).await,
        Ok(())
    );
}

async fn concurrent_appends_are_all_stored(store: &dyn EventStore, owner_epoch: Epoch<u32>) {
    let append = async |number: u32| {
        let entity = format!("entity {number}");
        let stream = store.load(&entity, owner_epoch).await;
        assert_eq!(stream, Ok(EventStream::default()));
        for expected_seq in 0..5 {
            let text = format!("{number} {expected_seq}");
            let result = append(store, &entity, owner_epoch, request(expected_seq, [&text])).await;
            assert_eq!(result, Ok(()));
        }
        let expected =
            [0, 1, 2, 3, 4].map(|expected_seq| record(&format!("{number} {expected_seq}")));
        assert_eq!(load_events(store, &entity, owner_epoch).await, expected);
    };
    join_all((0..100).map(append)).await;
}

async fn all_pending_messages(store: &dyn EventStore) -> Vec<OutboxMessage> {
    let (mut messages, mut last) = (Vec::new(), None);
    loop {
        let page = store
            .pending_messages(last)
            .await
            .expect("pending outbox messages can be read");
        let is_last = page.len() < OUTBOX_PAGE_SIZE;
        last = page.last().map(|message| message.id.clone());
        messages.extend(page);
        if is_last {
            return messages;
        }
    }
}

async fn outbox_message_is_consumed_once(
    store: &dyn EventStore,
    entity_type: &str,
    owner_epoch: Epoch<u32>,
) {
    let with_outbox = |request, outbox| AppendRequest { outbox, ..request };
    let write = async |expected_seq, outbox| {
        let sending = with_outbox(request(expected_seq, ["told"]), outbox);
        append(store, "ann", owner_epoch, sending).await
    };
    let outbox = |count| {
        let send = |outbox: OutboxBatch, message| outbox.send(entity_type, UNUSUAL_KEY, &message);
        (0..count).fold(OutboxBatch::default().send("others", UNUSUAL_KEY, &0), send)
    };
    let message_count = 2_500;
    assert_eq!(
        write(7, outbox(message_count)).await,
        Err(EventError::SequenceConflict)
    );
    assert_eq!(
        all_pending_messages(store).await,
        [],
        "expected no outbox messages from a rejected append"
    );
    assert_eq!(write(6, outbox(message_count)).await, Ok(()));
    let written = all_pending_messages(store).await;
    let decoded = written.iter().map(OutboxMessage::decode::<i32>);
    assert!(
        decoded.eq((0..message_count).map(Ok)),
        "expected the pending messages to match those sent, in order"
    );

    let consume = async |expected_seq, message| {
        let consuming = with_outbox(
            request(expected_seq, ["taken"]),
            OutboxBatch::consuming(message),
        );
        append(store, UNUSUAL_KEY, owner_epoch, consuming).await
    };
    assert_eq!(
        store.load(UNUSUAL_KEY, owner_epoch).await,
        Ok(EventStream::default())
    );
    assert_eq!(consume(0, &written[0]).await, Ok(()));
    assert_eq!(
        consume(1, &written[0]).await,
        Err(EventError::AlreadyConsumed)
    );
    assert_eq!(consume(1, &written[2]).await, Ok(()));
    assert_eq!(load_events(store, UNUSUAL_KEY, owner_epoch).await.len(), 2);
    let remaining = all_pending_messages(store).await;
    assert!(
        remaining[0] == written[1] && remaining[1..] == written[3..],
        "expected only the consumed messages to be removed"
    );
}
