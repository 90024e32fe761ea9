//! What each store of events has to do.

use std::sync::Arc;

use futures::future::join_all;
use greenroom_protocols_core::{Epoch, Fenced};

use super::letter::{Letter, Mail};
use super::store::{Entry, EventError, EventStore, Record, Story};

/// Tests a store of events for entities that move: for who writes one. `open` makes it as each of
/// two nodes does, for entities of this kind; at first it is empty.
///
/// # Panics
///
/// When the store does not keep to what [`EventStore`] says.
///
/// # Cancel safety
///
/// Dropped, it leaves what it has done by then.
pub async fn conforms<E: EventStore>(kind: &str, open: impl AsyncFn() -> Arc<E>) {
    let [one, other] = [open().await, open().await];
    let first = Epoch::of(1, 4);
    for entity in ["ann", ODD] {
        let story = one.load(entity, first).await;
        assert_eq!(story, Ok(Story::default()), "it is not empty at first");
    }
    what_is_appended_is_there(&*one, &*other, first).await;
    what_does_not_come_next_is_refused(&*one, first).await;
    a_state_takes_the_place_of_events(&*one, first).await;
    an_earlier_holder_is_refused(&*one, &*other, first).await;
    many_at_a_time_are_each_kept(&*other, first.next()).await;
    a_letter_is_taken_once(&*other, kind, first.next()).await;
}

/// A key can be any text.
const ODD: &str = "bea\0/%\u{1f98a}";

fn record(text: &str) -> Record {
    Record(text.as_bytes().to_vec())
}

fn entry<const N: usize>(after: u64, events: [&str; N]) -> Entry {
    Entry {
        after,
        events: events.map(record).to_vec(),
        state: None,
        mail: Mail::default(),
    }
}

async fn append(
    store: &dyn EventStore,
    entity: &str,
    holder: Epoch<u32>,
    entry: Entry,
) -> Result<(), EventError> {
    store.append(entity, Fenced::new(holder, entry)).await
}

async fn events(store: &dyn EventStore, entity: &str, holder: Epoch<u32>) -> Vec<Record> {
    let story = store.load(entity, holder).await;
    story.expect("the holder can read it").events
}

async fn what_is_appended_is_there(
    one: &dyn EventStore,
    other: &dyn EventStore,
    holder: Epoch<u32>,
) {
    let kept = append(one, "ann", holder, entry(0, ["a", "\0"])).await;
    assert_eq!(kept, Ok(()));
    let kept = append(one, "ann", holder, entry(2, [""])).await;
    assert_eq!(kept, Ok(()));
    for store in [events(one, "ann", holder), events(other, "ann", holder)] {
        assert_eq!(
            store.await,
            ["a", "\0", ""].map(record),
            "something differs"
        );
    }
    assert_eq!(events(one, ODD, holder).await, [], "it is somebody else's");
}

async fn what_does_not_come_next_is_refused(store: &dyn EventStore, holder: Epoch<u32>) {
    for after in [0, 2, 4] {
        let kept = append(store, "ann", holder, entry(after, ["b", "c"])).await;
        assert_eq!(kept, Err(EventError::Conflict), "there are 3 events");
    }
    assert_eq!(events(store, "ann", holder).await.len(), 3);
}

async fn a_state_takes_the_place_of_events(store: &dyn EventStore, holder: Epoch<u32>) {
    let whole = Entry {
        state: Some(record("abc")),
        ..entry(3, ["b"])
    };
    assert_eq!(append(store, "ann", holder, whole).await, Ok(()));
    assert_eq!(append(store, "ann", holder, entry(4, ["d"])).await, Ok(()));
    let expected = Story {
        before: 4,
        state: Some(record("abc")),
        events: vec![record("d")],
    };
    assert_eq!(store.load("ann", holder).await, Ok(expected));
}

async fn an_earlier_holder_is_refused(
    one: &dyn EventStore,
    other: &dyn EventStore,
    first: Epoch<u32>,
) {
    let second = first.next();
    assert_eq!(events(other, "ann", second).await, [record("d")]);
    for entity in ["ann", ODD] {
        let kept = append(one, entity, first, entry(5, ["late"])).await;
        assert_eq!(kept, Err(EventError::Moved), "its shard has moved");
    }
    assert_eq!(append(other, "ann", second, entry(5, ["e"])).await, Ok(()));
    // As one of another shard it is still there.
    let elsewhere = Epoch::first(2);
    assert_eq!(events(one, "cal", elsewhere).await, []);
    assert_eq!(append(one, "cal", elsewhere, entry(0, ["a"])).await, Ok(()));
}

async fn many_at_a_time_are_each_kept(store: &dyn EventStore, holder: Epoch<u32>) {
    let append = async |number: u32| {
        let entity = format!("entity {number}");
        let story = store.load(&entity, holder).await;
        assert_eq!(story, Ok(Story::default()));
        for after in 0..5 {
            let text = format!("{number} {after}");
            let kept = append(store, &entity, holder, entry(after, [&text])).await;
            assert_eq!(kept, Ok(()));
        }
        let expected = [0, 1, 2, 3, 4].map(|after| record(&format!("{number} {after}")));
        assert_eq!(events(store, &entity, holder).await, expected);
    };
    join_all((0..100).map(append)).await;
}

async fn letters(store: &dyn EventStore) -> Vec<Letter> {
    let (mut all, mut last) = (Vec::new(), None);
    loop {
        let some = store.letters(last).await.expect("they can be read");
        let Some(letter) = some.last() else {
            return all;
        };
        last = Some(letter.id.clone());
        all.extend(some);
    }
}

async fn a_letter_is_taken_once(store: &dyn EventStore, kind: &str, holder: Epoch<u32>) {
    let with = |entry, mail| Entry { mail, ..entry };
    let write = async |after, mail| {
        let told = with(entry(after, ["told"]), mail);
        append(store, "ann", holder, told).await
    };
    let mail = |letters| {
        let tell = |mail: Mail, letter| mail.tell(kind, ODD, &letter);
        (0..letters).fold(Mail::default().tell("others", ODD, &0), tell)
    };
    let many = 2_500;
    assert_eq!(write(7, mail(many)).await, Err(EventError::Conflict));
    assert_eq!(letters(store).await, [], "the event was refused");
    assert_eq!(write(6, mail(many)).await, Ok(()));
    let written = letters(store).await;
    let read = written.iter().map(Letter::read::<i32>);
    assert!(
        read.eq((0..many).map(Ok)),
        "they differ from what was written"
    );

    let take = async |after, letter| {
        let taken = with(entry(after, ["taken"]), Mail::taking(letter));
        append(store, ODD, holder, taken).await
    };
    assert_eq!(store.load(ODD, holder).await, Ok(Story::default()));
    assert_eq!(take(0, &written[0]).await, Ok(()));
    assert_eq!(take(1, &written[0]).await, Err(EventError::Taken));
    assert_eq!(take(1, &written[2]).await, Ok(()));
    assert_eq!(events(store, ODD, holder).await.len(), 2);
    let left = letters(store).await;
    assert!(
        left[0] == written[1] && left[1..] == written[3..],
        "others are gone"
    );
}
